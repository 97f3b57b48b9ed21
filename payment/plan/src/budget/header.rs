//! The header of a budget: the row that names the columns, below any titles.
//!
//! Invariant: a header without findings has each required column exactly once, with amounts in yuan.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use sheet::check;
use sheet::error::{Fault, Place, quoted};
use sheet::remarks::key;
use sheet::row::{Cell, Row};
use sheet::words::folded;

use super::column::Column;
use super::findings::Findings;
use super::terms;
use super::worksheet::Sheet;
use crate::limits::{NAME_BYTES_MAX, TITLE_ROWS_MAX};

/// Known names that make a row the header for certain. A title such as `赞助商 | 青禾茶饮 | 总额 | 600` has fewer.
const NAMES_OF_A_HEADER: usize = 5;
/// Known names that make a row the header if no other row has more.
const NAMES_MIN: usize = 2;
/// The columns of the smallest budget.
const SMALLEST: [Column; 3] = [Column::Count, Column::Total, Column::Split];

/// Names of the template's column of notes, in English and in Chinese.
pub(crate) const NOTE: [&str; 2] = ["note", "说明"];

static COLUMNS_BY_NAME: LazyLock<BTreeMap<String, Column>> = LazyLock::new(|| {
    let named = |column: Column| column.names().map(move |name| (key(name), column));
    Column::ALL.into_iter().flat_map(named).collect()
});

pub(super) struct Header {
    /// Position among the sheet's rows.
    pub index: usize,
    positions: BTreeMap<Column, usize>,
    /// True if no row has a sponsor's id. Most columns then have a default.
    pub is_own_money: bool,
    /// False if the rows are to be numbered.
    pub has_batch_ids: bool,
    pub has_sponsor_names: bool,
    /// Position of the column of notes for people, which is not read.
    pub note: Option<usize>,
}

/// A row that may be the header.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub index: usize,
    /// Number of known names in it.
    pub names: usize,
}

/// A cell of the header: a name, and perhaps a remark in brackets, as in `总金额（元）`.
pub(super) struct Title {
    pub name: String,
    pub remark: String,
}

impl Title {
    pub fn of(cell: &Cell) -> Title {
        let text = if cell.text.len() <= NAME_BYTES_MAX { folded(&cell.text) } else { String::new() };
        let (name, remark) = text.split_once(['(', '[', '【', '/']).unwrap_or((&text, ""));
        Title { name: key(name), remark: remark.trim_end_matches([')', ']', '】', '*', ' ']).to_owned() }
    }

    pub fn column(&self) -> Option<Column> {
        COLUMNS_BY_NAME.get(&self.name).copied()
    }
}

impl Candidate {
    /// Returns true if the row has enough names for the smallest budget.
    pub fn is_likely(self) -> bool {
        self.names >= SMALLEST.len()
    }

    pub fn is_certain(self) -> bool {
        self.names >= NAMES_OF_A_HEADER
    }
}

/// Returns the first row that is a header for certain, or else the one that comes closest.
pub(super) fn find(sheet: &Sheet) -> Option<Candidate> {
    let mut best: Option<Candidate> = None;
    for (index, row) in sheet.rows.iter().enumerate().take(TITLE_ROWS_MAX + 1) {
        let names = row.cells.iter().filter(|cell| Title::of(cell).column().is_some()).count();
        let candidate = Candidate { index, names };
        if candidate.is_certain() {
            return Some(candidate);
        }
        if names >= NAMES_MIN && best.is_none_or(|best| names > best.names) {
            best = Some(candidate);
        }
    }
    best
}

/// Returns true if the header names a column in Chinese.
pub(super) fn is_chinese(sheet: &Sheet) -> bool {
    let mut titles = find(sheet).into_iter().flat_map(|found| &sheet.rows[found.index].cells).map(Title::of);
    titles.any(|title| !title.name.is_ascii() && title.column().is_some())
}

pub(super) fn not_found() -> Fault {
    Fault::new(
        "no row names the columns of a budget",
        "begin the table with a row that has count, total_yuan and split",
    )
    .zh("找不到预算的表头", "表格的第一行至少要有红包个数、总金额和拆分方式三列")
}

/// Returns the warning about a column with an unknown name.
pub(super) fn unread(cell: &Cell) -> Fault {
    let name = quoted(&cell.text);
    let hint = format!("if {name} is a column of the budget, give it the name that the manual has");
    Fault::new(format!("the column {name} is not read"), hint)
        .zh(format!("{name} 这一列不会被读取"), "如需读取，请改用模板中的列名")
}

fn is_note(cell: &Cell) -> bool {
    NOTE.contains(&Title::of(cell).name.as_str())
}

impl Header {
    /// Reads the header. `None` after a finding that makes the rows below it meaningless.
    pub fn read(sheet: &Sheet, findings: &mut Findings) -> Option<Header> {
        let Some(Candidate { index, .. }) = find(sheet) else {
            findings.refuse(Place::line(1), not_found());
            return None;
        };
        let row = &sheet.rows[index];
        let mut header = Header {
            index,
            positions: BTreeMap::new(),
            is_own_money: false,
            has_batch_ids: true,
            has_sponsor_names: true,
            note: None,
        };
        let mut unknown = Vec::new();
        for cell in &row.cells {
            match Title::of(cell).column() {
                Some(column) => header.add(column, sheet, cell, findings),
                None => unknown.push(cell),
            }
        }
        unknown.retain(|cell| !header.add_vague(sheet, cell, findings));
        header.is_own_money = !header.has_values(sheet, Column::SponsorId);
        header.has_batch_ids = !header.is_own_money || header.has_values(sheet, Column::BatchId);
        header.has_sponsor_names = header.has_values(sheet, Column::SponsorName);
        header.check_complete(row, &unknown, findings);
        header.note = unknown.iter().find(|cell| is_note(cell)).map(|cell| cell.column);
        for cell in unknown.into_iter().filter(|cell| header.note != Some(cell.column)) {
            findings.warn(sheet.place(row, cell.column), unread(cell));
        }
        (!findings.has_errors()).then_some(header)
    }

    pub fn position(&self, column: Column) -> Option<usize> {
        self.positions.get(&column).copied()
    }

    /// Returns the cell of a row in this column.
    pub fn cell<'a>(&self, row: &'a Row, column: Column) -> Option<&'a Cell> {
        row.cell(self.position(column)?)
    }

    /// Returns true if a row that may be a batch has a value in this column.
    fn has_values(&self, sheet: &Sheet, column: Column) -> bool {
        let is_order = |row: &&Row| {
            let has_kind = self.cell(row, Column::Kind).is_some_and(|cell| terms::kind(&cell.text).is_some());
            has_kind || !row.is_sum() && SMALLEST.iter().any(|column| self.cell(row, *column).is_some())
        };
        let orders = sheet.rows[self.index + 1..].iter().filter(is_order);
        orders.filter_map(|row| self.cell(row, column)).any(|cell| Title::of(cell).column() != Some(column))
    }

    /// Returns the columns that the header must have.
    fn needed(&self, has_unknown: bool) -> Vec<Column> {
        if !self.is_own_money {
            return Column::required().collect();
        }
        // Some text must tell batches from sums, and an unknown column may be the split under another name.
        let has_text =
            [Column::SponsorName, Column::Kind].iter().any(|column| self.positions.contains_key(column));
        let needs_split = has_unknown || !has_text;
        SMALLEST.into_iter().filter(|column| *column != Column::Split || needs_split).collect()
    }

    fn add(&mut self, column: Column, sheet: &Sheet, cell: &Cell, findings: &mut Findings) {
        let place = sheet.place(&sheet.rows[self.index], cell.column);
        let name = column.name();
        if let Some(fault) = check::header(cell, &sheet.rows[self.index].cells) {
            findings.refuse(place.clone(), fault);
        }
        if self.positions.insert(column, cell.column).is_some() {
            let message = format!("the column {name:?} appears twice, this time as {}", quoted(&cell.text));
            findings.refuse(
                place,
                Fault::new(message, "remove one, or give it another name")
                    .zh(format!("“{}”这一列出现了两次", column.chinese()), "请删除其中一列，或改名"),
            );
        } else if !column.takes_remark(&Title::of(cell).remark) {
            let message = format!("the column {} has an unknown unit", quoted(&cell.text));
            let hint = "write amounts in yuan and counts in packets, and remove the remark from the name";
            findings.refuse(
                place,
                Fault::new(message, hint).zh(
                    format!("无法识别 {} 的单位", quoted(&cell.text)),
                    "金额请以元为单位，个数以个为单位，并删去列名后的括注",
                ),
            );
        }
    }

    /// Takes a cell with a vague name for a column that is missing. Returns false if it stays unknown.
    fn add_vague(&mut self, sheet: &Sheet, cell: &Cell, findings: &mut Findings) -> bool {
        let title = Title::of(cell);
        let fits = |column: &Column| column.vague_names().contains(&title.name.as_str());
        let Some(column) = Column::ALL.into_iter().find(fits) else { return false };
        if self.positions.contains_key(&column) {
            return false;
        }
        self.add(column, sheet, cell, findings);
        let message = format!("the column {} is read as {}", quoted(&cell.text), column.name());
        let fault = Fault::new(message, format!("name it {} if that is right", column.name())).zh(
            format!("{} 这一列按“{}”读取", quoted(&cell.text), column.chinese()),
            "如无误，请改用这个列名",
        );
        findings.warn(sheet.place(&sheet.rows[self.index], cell.column), fault);
        true
    }

    fn check_complete(&self, row: &Row, unknown: &[&Cell], findings: &mut Findings) {
        let mut missing = self.needed(!unknown.is_empty());
        missing.retain(|column| self.position(*column).is_none());
        let chinese: Vec<&str> = missing.iter().map(|column| column.chinese()).collect();
        let missing: Vec<String> = missing.iter().map(|column| quoted(column.name())).collect();
        let message = match missing.as_slice() {
            [] => return,
            [one] => format!("the column {one} is missing"),
            several => format!("the columns {} are missing", several.join(", ")),
        };
        let unknown: Vec<String> = unknown.iter().map(|cell| quoted(&cell.text)).collect();
        let hint = match unknown.is_empty() {
            true => "add what is missing to the header and to every row".to_owned(),
            false => format!("add what is missing, or rename an unknown column: {}", unknown.join(", ")),
        };
        let fault = Fault::new(message, hint)
            .zh(format!("缺少这些列：{}", chinese.join("、")), "请补上，或把相应的列改成这个名称");
        findings.refuse(Place::line(row.line), fault);
    }
}
