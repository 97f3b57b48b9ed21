//! Reads the rows of a sheet (titles, header, batches, sums and remarks), and checks the batches against each
//! other.
//!
//! Invariant: a row that may be a batch is never skipped. It is either read or reported.

use std::collections::BTreeMap;

use sheet::error::{Fault, Place, quoted};
use sheet::row::{Cell, Form, Row};
use sheet::words::{self, Sum};
use ticket::money::{Fen, Tally};

use super::batch::{Fields, Id, Layout, RowReader};
use super::bounds::Order;
use super::column::Column;
use super::findings::Findings;
use super::header::Header;
use super::role::{Role, names_a_kind};
use super::worksheet::{Sheet, too_many_batches};
use super::{Budget, doubts, terms};
use crate::input_file::Origin;
use crate::limits::{BATCH_COUNT_MAX, PACKETS_MAX, TOTAL_FEN_MAX};

struct Table<'a> {
    layout: Layout<'a>,
    findings: &'a mut Findings,
    budget: Budget,
    lines_by_id: BTreeMap<String, usize>,
    names_by_sponsor: BTreeMap<u32, (String, usize)>,
    labels_by_sponsor: BTreeMap<u32, String>,
    sponsors_by_name: BTreeMap<String, Id<u32>>,
    batch_rows: usize,
    lacks_a_sponsor: bool,
    /// True if a finding concerns what the batches add up to. Rows of sums would then differ for that same
    /// cause, so they are not compared. Other findings, such as a rounded account, do not hide a wrong sum.
    has_doubtful_sums: bool,
    all: Tally,
    since_last_sum: Tally,
    /// Rows of sums, each with what the batches since the one before add up to.
    sums: Vec<(&'a Row, Sum, Tally)>,
}

pub(super) fn read(sheet: &Sheet, origin: Origin, findings: &mut Findings) -> Budget {
    let Some(header) = Header::read(sheet, findings) else { return Budget::default() };
    let (titles, rest) = sheet.rows.split_at(header.index);
    let (head, body) = rest.split_first().expect("the header is one of the rows");
    let mark = sheet.mark.shown_by(amounts(&header, body));
    let layout = Layout { sheet, header: &header, mark, origin };

    let roles: Vec<Role> = body.iter().map(|row| Role::of(layout, head, row)).collect();
    let mut batches = body.iter().zip(&roles).filter(|(_, role)| **role == Role::Batch);
    if let Some((row, _)) = batches.nth(BATCH_COUNT_MAX) {
        findings.refuse(Place::line(row.line), too_many_batches());
        return Budget::default();
    }
    let mut table = Table::new(layout, findings);
    table.budget.has_merchant_columns =
        header.cell(head, Column::SponsorId).is_some_and(|cell| cell.text == "merchant_id");
    table.budget.is_numbered_by_row = !header.has_batch_ids;
    doubts::of_name(sheet, table.findings);
    for row in titles {
        table.title(row);
    }
    for (row, role) in body.iter().zip(roles) {
        match role {
            Role::Batch => table.batch(head, row),
            Role::Fragment => table.fragment(row),
            Role::Sum(sum) => table.sums.push((row, sum, std::mem::take(&mut table.since_last_sum))),
            Role::Remark => table.remark(row),
            Role::Blank => {}
        }
    }
    table.finish(head)
}

/// Returns the texts of the amounts in these rows.
fn amounts<'a>(header: &'a Header, rows: &'a [Row]) -> impl Iterator<Item = &'a str> {
    let cells =
        move |row: &'a Row| Column::MONEY.into_iter().filter_map(move |column| header.cell(row, column));
    rows.iter().flat_map(cells).map(|cell| cell.text.as_str())
}

fn is_within_limits(tally: Tally) -> bool {
    tally.count <= PACKETS_MAX && tally.fen.get() <= TOTAL_FEN_MAX
}

impl<'a> Table<'a> {
    fn new(layout: Layout<'a>, findings: &'a mut Findings) -> Table<'a> {
        Table {
            layout,
            findings,
            budget: Budget::default(),
            lines_by_id: BTreeMap::new(),
            names_by_sponsor: BTreeMap::new(),
            labels_by_sponsor: BTreeMap::new(),
            sponsors_by_name: BTreeMap::new(),
            batch_rows: 0,
            lacks_a_sponsor: false,
            has_doubtful_sums: false,
            all: Tally::default(),
            since_last_sum: Tally::default(),
            sums: Vec::new(),
        }
    }

    fn title(&mut self, row: &Row) {
        self.check_unit(row);
        let header = self.layout.header;
        let has_split =
            header.cell(row, Column::Split).is_some_and(|cell| terms::split(&cell.text).is_some());
        if names_a_kind(self.layout, row) || header.is_own_money && has_split {
            let fault =
                Fault::new("this batch is above the header", "move the header to the top of the table")
                    .zh("这个批次在表头的上方", "请把表头移到最上面");
            self.refuse_row(row, fault);
        }
    }

    /// Rejects a whole row that may be a batch. Its sponsor and its amounts stay unknown.
    fn refuse_row(&mut self, row: &Row, fault: Fault) {
        self.lacks_a_sponsor = true;
        self.has_doubtful_sums = true;
        self.findings.refuse(Place::line(row.line), fault);
    }

    fn remark(&mut self, row: &Row) {
        self.check_unit(row);
        let note = self.layout.header.note;
        let Some(cell) = row.cells.iter().find(|cell| Some(cell.column) != note) else { return };
        let message = format!("the row that begins with {} is not read", quoted(&cell.text));
        let fault = Fault::new(message, "if it is a batch, fill in its columns")
            .zh(format!("以 {} 开头的这一行不会被读取", quoted(&cell.text)), "如果它是一个批次，请填全各列");
        self.findings.warn(self.layout.sheet.place(row, cell.column), fault);
    }

    fn check_unit(&mut self, row: &Row) {
        self.has_doubtful_sums |= doubts::of_title(self.layout.sheet, row, self.findings);
    }

    fn fragment(&mut self, row: &Row) {
        let hint = "complete the row, with the same delimiter as the header, or delete it";
        let fault = Fault::new("this row looks like a batch, but most of its columns are empty", hint)
            .zh("这一行像是一个批次，但多数列是空的", "请填全，或删除这一行");
        self.refuse_row(row, fault);
    }

    fn batch(&mut self, head: &Row, row: &'a Row) {
        let mut reader = RowReader::new(self.layout, row);
        self.batch_rows += 1;
        let fields = reader.fields(self.batch_rows);
        if let Some(fault) = shifted(head, row, !reader.faults.is_empty()) {
            self.refuse_row(row, fault);
            return;
        }
        self.check_id(&fields, row, &mut reader);
        self.check_sponsor(&fields, row, &mut reader);
        self.add_to_sums(&fields, &mut reader);
        self.report(reader);
        if self.layout.origin == Origin::Person {
            doubts::of_batch(self.layout, row, self.findings);
        }
        if let Some(cell) = row.cells.iter().find(|cell| head.cell(cell.column).is_none()) {
            let message = format!("{} is in a column without a name and is not read", quoted(&cell.text));
            let fault = Fault::new(message, "if it belongs to the budget, name the column")
                .zh(format!("{} 所在的列没有列名，不会被读取", quoted(&cell.text)), "如需读取，请加上列名");
            self.findings.warn(self.layout.sheet.place(row, cell.column), fault);
        }
        self.lacks_a_sponsor |= fields.sponsor_id.is_none();
        self.budget.sponsors.extend(fields.sponsor_id.as_ref().map(|id| id.number));
        self.budget.kinds.extend(fields.kind);
        self.budget.batches.extend(fields.into_batch(row.line));
    }

    fn report(&mut self, reader: RowReader<'_>) {
        for (place, fault) in reader.faults {
            self.findings.refuse(place, fault);
        }
        for (place, fault) in reader.warnings {
            self.findings.warn(place, fault);
        }
    }

    fn check_id(&mut self, fields: &Fields, row: &Row, reader: &mut RowReader<'_>) {
        let Some(id) = fields.id.as_ref().map(Id::label) else { return };
        let Some(earlier) = self.lines_by_id.insert(id.clone(), row.line) else { return };
        let fault = Fault::new(
            format!("batch_id {id} is already used on line {earlier}"),
            "give each batch its own id",
        )
        .zh(format!("批次号 {id} 已在第 {earlier} 行用过"), "每个批次请用不同的批次号");
        reader.note(Column::BatchId, fault);
        // The row may have been pasted twice.
        self.has_doubtful_sums = true;
    }

    fn check_sponsor(&mut self, fields: &Fields, row: &Row, reader: &mut RowReader<'_>) {
        let (Some(id), Some(name)) = (&fields.sponsor_id, &fields.sponsor_name) else { return };
        let label = id.label();
        let other = self.labels_by_sponsor.entry(id.number).or_insert_with(|| label.clone());
        if *other != label {
            let fault = Fault::new(
                format!("sponsors {label} and {other} would get the same internal number"),
                "change one of the codes",
            )
            .zh(format!("赞助商编号 {label} 和 {other} 对应同一个内部编号"), "请修改其中一个");
            reader.note(Column::SponsorId, fault);
            return;
        }
        let (first, line) =
            self.names_by_sponsor.entry(id.number).or_insert_with(|| (name.clone(), row.line));
        if first != name {
            let message = format!("sponsor {label} is called {name:?} here and {first:?} on line {line}");
            let fault = Fault::new(message, "use one name per sponsor_id").zh(
                format!("赞助商 {label} 在这里叫 {name:?}，在第 {line} 行叫 {first:?}"),
                "同一个编号请用同一个名称",
            );
            reader.note(Column::SponsorName, fault);
        }
        // Any text is a code, so only this shows a mistyped one.
        let namesake = self.sponsors_by_name.entry(name.clone()).or_insert_with(|| id.clone());
        if namesake.code != id.code {
            let other = namesake.label();
            let fault = Fault::new(
                format!("{name:?} counts as two sponsors, {other} and {label}"),
                "use one sponsor_id per sponsor",
            )
            .zh(format!("{name:?} 会被当作 {other} 和 {label} 两个赞助商"), "同一个赞助商请用同一个编号");
            reader.warn(Column::SponsorId, fault);
        }
    }

    fn add_to_sums(&mut self, fields: &Fields, reader: &mut RowReader<'_>) {
        let Some((count, total)) = fields.count.zip(fields.total) else {
            self.has_doubtful_sums = true;
            return;
        };
        self.has_doubtful_sums |= fields.order.as_ref().is_some_and(Order::has_doubtful_total);
        let was_within = is_within_limits(self.all);
        self.all.accumulate(Tally::new(count, total));
        self.since_last_sum.accumulate(Tally::new(count, total));
        if was_within && !is_within_limits(self.all) {
            let Tally { count: packets, fen } = self.all;
            let message = format!("up to this line the budget has {packets} packets and {fen} yuan");
            let hint =
                format!("an event holds at most {PACKETS_MAX} packets and {} yuan", Fen::new(TOTAL_FEN_MAX));
            reader.note(
                Column::Total,
                Fault::new(message, hint).zh("到这一行为止，预算已超过一场活动的上限", "请减少个数或金额"),
            );
            self.has_doubtful_sums = true;
        }
    }

    /// Compares a row of sums with what its batches add up to.
    fn check_sum(&mut self, row: &'a Row, expected: Tally) {
        const HINT: &str = "correct the sum, or the batches that it covers";
        const HINT_IN_CHINESE: &str = "请改正合计，或它所含的批次";
        let header = self.layout.header;
        let is_stated = |column| header.cell(row, column).is_some_and(states_a_sum);
        let mut reader = RowReader::of_sum(self.layout, row);
        let packets = is_stated(Column::Count).then(|| reader.count()).flatten();
        let total = is_stated(Column::Total).then(|| reader.money(Column::Total)).flatten();
        if let Some(packets) = packets.filter(|packets| *packets != expected.count) {
            let message = format!("this sum says {packets} packets, but the batches have {}", expected.count);
            let chinese = format!("合计是 {packets} 个，而各批次共 {} 个", expected.count);
            reader.note(Column::Count, Fault::new(message, HINT).zh(chinese, HINT_IN_CHINESE));
        }
        if let Some(total) = total.filter(|total| *total != expected.fen) {
            let message = format!("this sum says {total} yuan, but the batches hold {}", expected.fen);
            let chinese = format!("合计是 {total} 元，而各批次共 {} 元", expected.fen);
            reader.note(Column::Total, Fault::new(message, HINT).zh(chinese, HINT_IN_CHINESE));
        }
        if header.is_own_money && row.cells.iter().all(|cell| words::sum(&cell.text).is_none()) {
            let fault = Fault::new(
                "this row has no split, so it is read as the sum of the others",
                "fill in its split, or label it Total",
            )
            .zh("这一行没有拆分方式，所以被当作合计行", "请填写拆分方式，或注明“合计”");
            if reader.faults.is_empty() {
                reader.warn(Column::Split, fault);
            } else {
                reader.note(Column::Split, fault);
            }
        }
        self.report(reader);
        if !is_stated(Column::Total) {
            let message =
                "this row of sums has no calculated amount, so the batches' money is not compared with it";
            let fault = Fault::new(message, "put the sum below total_yuan")
                .zh("合计行没有算出金额，无法与各批次核对", "请在总金额一列填上合计");
            self.findings.warn(self.layout.place(row, Column::Total), fault);
        }
    }

    fn finish(mut self, head: &Row) -> Budget {
        if !self.has_doubtful_sums {
            for (row, sum, part) in std::mem::take(&mut self.sums) {
                self.check_sum(row, if sum == Sum::Total { self.all } else { part });
            }
        }
        if self.budget.batches.is_empty() && !self.findings.has_errors() {
            let fault = Fault::new("there is no batch below the header", "add a line per batch")
                .zh("表头下面没有批次", "每个批次请填一行");
            self.findings.refuse(Place::line(head.line), fault);
        }
        if self.lacks_a_sponsor {
            self.budget.sponsors.clear();
        }
        self.budget.numbered(&[]).expect("there are as many numbers as rows may be")
    }
}

/// Returns false for a cell in a row of sums that holds its label, a dash, or a formula without a result.
fn states_a_sum(cell: &Cell) -> bool {
    cell.form != Form::Uncalculated && !words::is_placeholder(&cell.text) && words::sum(&cell.text).is_none()
}

/// Returns one fault for a line whose values have shifted into other columns, as after an unquoted
/// `1,200.00`. A line that only has fewer or more empty fields at its end is valid.
fn shifted(head: &Row, row: &Row, has_faults: bool) -> Option<Fault> {
    let expected = head.fields?;
    let found = row.fields.filter(|found| *found != expected)?;
    let overflows = row.cells.iter().any(|cell| cell.column >= expected);
    (overflows || has_faults).then(|| {
        let message = format!("this line has {found} fields, the header has {expected}");
        Fault::new(message, "give every column one field, and put values that hold the delimiter in quotes")
            .zh(format!("这一行有 {found} 列，而表头有 {expected} 列"), "含分隔符的值请加引号，或改用 .xlsx")
    })
}
