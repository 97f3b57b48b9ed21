//! Reads the rows of a sheet (titles, header, batches, sums and remarks), and checks the batches against each
//! other.
//!
//! Invariant: a row that may be a batch is never skipped. It is either read or reported.

use std::collections::BTreeMap;

use sheet::error::{Fault, Place, quoted};
use sheet::row::{Cell, Form, Row};
use sheet::words::{self, Sum};
use ticket::money::Fen;

use super::batch::{Fields, Layout, RowReader};
use super::bounds::Order;
use super::column::Column;
use super::findings::Findings;
use super::header::Header;
use super::role::{Role, names_a_kind};
use super::worksheet::{Sheet, too_many_batches};
use super::{Budget, terms};
use crate::input_file::Origin;
use crate::limits::{BATCH_COUNT_MAX, PACKETS_MAX, TOTAL_FEN_MAX};
use crate::tally::Tally;

struct Table<'a> {
    layout: Layout<'a>,
    findings: &'a mut Findings,
    budget: Budget,
    lines_by_id: BTreeMap<u16, usize>,
    names_by_sponsor: BTreeMap<u32, (String, usize)>,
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
    tally.packets <= PACKETS_MAX && tally.fen <= TOTAL_FEN_MAX
}

impl<'a> Table<'a> {
    fn new(layout: Layout<'a>, findings: &'a mut Findings) -> Table<'a> {
        Table {
            layout,
            findings,
            budget: Budget::default(),
            lines_by_id: BTreeMap::new(),
            names_by_sponsor: BTreeMap::new(),
            lacks_a_sponsor: false,
            has_doubtful_sums: false,
            all: Tally::default(),
            since_last_sum: Tally::default(),
            sums: Vec::new(),
        }
    }

    fn title(&mut self, row: &Row) {
        self.check_unit(row);
        if names_a_kind(self.layout, row) {
            let fault =
                Fault::new("this batch is above the header", "move the header to the top of the table");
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
        let Some(cell) = row.cells.first() else { return };
        let message = format!("the row that begins with {} is not read", quoted(&cell.text));
        let fault = Fault::new(message, "if it is a batch, fill in its columns");
        self.findings.warn(self.layout.sheet.place(row, cell.column), fault);
    }

    fn check_unit(&mut self, row: &Row) {
        let Some(cell) = row.cells.iter().find(|cell| terms::names_other_unit(&cell.text)) else { return };
        let message = format!("{} says that amounts are not in yuan", quoted(&cell.text));
        let fault = Fault::new(message, "write all amounts in yuan, and remove this remark");
        self.has_doubtful_sums = true;
        self.findings.refuse(self.layout.sheet.place(row, cell.column), fault);
    }

    fn fragment(&mut self, row: &Row) {
        let cure = "complete the row, with the same delimiter as the header, or delete it";
        let fault = Fault::new("this row looks like a batch, but most of its columns are empty", cure);
        self.refuse_row(row, fault);
    }

    fn batch(&mut self, head: &Row, row: &'a Row) {
        let mut reader = RowReader::new(self.layout, row);
        let fields = reader.fields();
        if let Some(fault) = shifted(head, row, !reader.faults.is_empty()) {
            self.refuse_row(row, fault);
            return;
        }
        self.check_against_others(&fields, row, &mut reader);
        self.add_to_sums(&fields, &mut reader);
        self.report(reader);
        if let Some(cell) = row.cells.iter().find(|cell| head.cell(cell.column).is_none()) {
            let message = format!("{} is in a column without a name and is not read", quoted(&cell.text));
            let fault = Fault::new(message, "if it belongs to the budget, name the column");
            self.findings.warn(self.layout.sheet.place(row, cell.column), fault);
        }
        self.lacks_a_sponsor |= fields.sponsor_id.is_none();
        self.budget.sponsors.extend(fields.sponsor_id);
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

    fn check_against_others(&mut self, fields: &Fields, row: &Row, reader: &mut RowReader<'_>) {
        if let Some(id) = fields.id
            && let Some(earlier) = self.lines_by_id.insert(id, row.line)
        {
            let message = format!("batch_id {id} is already used on line {earlier}");
            reader.note(Column::BatchId, message, "give each batch its own id");
            // The row may have been pasted twice.
            self.has_doubtful_sums = true;
        }
        if let (Some(id), Some(name)) = (fields.sponsor_id, &fields.sponsor_name) {
            let (first, line) = self.names_by_sponsor.entry(id).or_insert_with(|| (name.clone(), row.line));
            if first != name {
                let message = format!("sponsor {id} is called {name:?} here and {first:?} on line {line}");
                reader.note(Column::SponsorName, message, "use one name per sponsor_id");
            }
        }
    }

    fn add_to_sums(&mut self, fields: &Fields, reader: &mut RowReader<'_>) {
        let Some((count, total)) = fields.count.zip(fields.total) else {
            self.has_doubtful_sums = true;
            return;
        };
        self.has_doubtful_sums |= fields.order.as_ref().is_some_and(Order::has_doubtful_total);
        let was_within = is_within_limits(self.all);
        self.all.add(Tally::new(count, total));
        self.since_last_sum.add(Tally::new(count, total));
        if was_within && !is_within_limits(self.all) {
            let Tally { packets, fen } = self.all;
            let message =
                format!("up to this line the budget has {packets} packets and {} yuan", Fen::new(fen));
            let cure =
                format!("an event holds at most {PACKETS_MAX} packets and {} yuan", Fen::new(TOTAL_FEN_MAX));
            reader.note(Column::Total, message, cure);
            self.has_doubtful_sums = true;
        }
    }

    /// Compares a row of sums with what its batches add up to.
    fn check_sum(&mut self, row: &'a Row, expected: Tally) {
        const CURE: &str = "correct the sum, or the batches that it covers";
        let header = self.layout.header;
        let is_stated = |column| header.cell(row, column).is_some_and(states_a_sum);
        let mut reader = RowReader::new(self.layout, row);
        let packets = is_stated(Column::Count).then(|| reader.count()).flatten();
        let total = is_stated(Column::Total).then(|| reader.money(Column::Total)).flatten();
        if let Some(packets) = packets.filter(|packets| *packets != expected.packets) {
            let message =
                format!("this sum says {packets} packets, but the batches have {}", expected.packets);
            reader.note(Column::Count, message, CURE);
        }
        if let Some(total) = total.filter(|total| total.get() != expected.fen) {
            let message =
                format!("this sum says {total} yuan, but the batches hold {}", Fen::new(expected.fen));
            reader.note(Column::Total, message, CURE);
        }
        self.report(reader);
        if !is_stated(Column::Total) {
            let message =
                "this row of sums has no calculated amount, so the batches' money is not compared with it";
            let fault = Fault::new(message, "put the sum below total_yuan");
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
            let fault = Fault::new("there is no batch below the header", "add a line per batch");
            self.findings.refuse(Place::line(head.line), fault);
        }
        if self.lacks_a_sponsor {
            self.budget.sponsors.clear();
        }
        self.budget.batches.sort_by_key(|batch| batch.id);
        self.budget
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
    })
}
