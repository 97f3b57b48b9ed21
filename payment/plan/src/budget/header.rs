//! The header of a budget: the row that names the columns, below any titles.
//!
//! Invariant: a header without findings has each required column exactly once, with amounts in yuan.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use sheet::error::{Fault, Place, quoted};
use sheet::row::{Cell, Row};
use sheet::words::{folded, key};

use super::column::Column;
use super::findings::Findings;
use super::worksheet::Sheet;
use crate::limits::{NAME_BYTES_MAX, TITLE_ROWS_MAX};

/// Known names that make a row the header for certain. A title such as `赞助商 | 青禾茶饮 | 总额 | 600` has fewer.
const NAMES_OF_A_HEADER: usize = 5;
/// Known names that make a row the header if no other row has more.
const NAMES_MIN: usize = 2;

static COLUMNS_BY_NAME: LazyLock<BTreeMap<String, Column>> = LazyLock::new(|| {
    let named = |column: Column| column.names().map(move |name| (key(name), column));
    Column::ALL.into_iter().flat_map(named).collect()
});

pub(super) struct Header {
    /// Position among the sheet's rows.
    pub index: usize,
    positions: BTreeMap<Column, usize>,
}

/// A row that may be the header.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub index: usize,
    /// Number of known names in it.
    pub names: usize,
}

/// A cell of the header: a name, and perhaps a remark in brackets, as in `总金额（元）`.
struct Title {
    name: String,
    remark: String,
}

impl Title {
    fn of(cell: &Cell) -> Title {
        let text = if cell.text.len() <= NAME_BYTES_MAX { folded(&cell.text) } else { String::new() };
        let (name, remark) = text.split_once(['(', '[', '【', '/']).unwrap_or((&text, ""));
        Title { name: key(name), remark: remark.trim_end_matches([')', ']', '】', '*', ' ']).to_owned() }
    }

    fn column(&self) -> Option<Column> {
        COLUMNS_BY_NAME.get(&self.name).copied()
    }
}

impl Candidate {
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

pub(super) fn not_found() -> Fault {
    let names = Column::required().map(Column::name).collect::<Vec<_>>().join(", ");
    Fault::new("no row names the columns of a budget", format!("begin the table with a row that has {names}"))
}

impl Header {
    /// Reads the header. `None` after a finding that makes the rows below it meaningless.
    pub fn read(sheet: &Sheet, findings: &mut Findings) -> Option<Header> {
        let Some(Candidate { index, .. }) = find(sheet) else {
            findings.refuse(Place::line(1), not_found());
            return None;
        };
        let row = &sheet.rows[index];
        let mut header = Header { index, positions: BTreeMap::new() };
        let mut unknown = Vec::new();
        for cell in &row.cells {
            match Title::of(cell).column() {
                Some(column) => header.add(column, sheet, cell, findings),
                None => unknown.push(cell),
            }
        }
        unknown.retain(|cell| !header.add_vague(sheet, cell, findings));
        header.check_complete(row, &unknown, findings);
        for cell in unknown {
            let name = quoted(&cell.text);
            let cure = format!("if {name} is a column of the budget, give it the name that the manual has");
            let fault = Fault::new(format!("the column {name} is not read"), cure);
            findings.warn(sheet.place(row, cell.column), fault);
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

    fn add(&mut self, column: Column, sheet: &Sheet, cell: &Cell, findings: &mut Findings) {
        let place = sheet.place(&sheet.rows[self.index], cell.column);
        let name = column.name();
        if self.positions.insert(column, cell.column).is_some() {
            let message = format!("the column {name:?} appears twice, this time as {}", quoted(&cell.text));
            findings.refuse(place, Fault::new(message, "remove one, or give it another name"));
        } else if !column.takes_remark(&Title::of(cell).remark) {
            let message = format!("the column {} has an unknown unit", quoted(&cell.text));
            let cure = "write amounts in yuan and counts in packets, and remove the remark from the name";
            findings.refuse(place, Fault::new(message, cure));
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
        let fault = Fault::new(message, format!("name it {} if that is right", column.name()));
        findings.warn(sheet.place(&sheet.rows[self.index], cell.column), fault);
        true
    }

    fn check_complete(&self, row: &Row, unknown: &[&Cell], findings: &mut Findings) {
        let missing = Column::required().filter(|column| self.position(*column).is_none());
        let missing: Vec<String> = missing.map(|column| quoted(column.name())).collect();
        let message = match missing.as_slice() {
            [] => return,
            [one] => format!("the column {one} is missing"),
            several => format!("the columns {} are missing", several.join(", ")),
        };
        let unknown: Vec<String> = unknown.iter().map(|cell| quoted(&cell.text)).collect();
        let cure = match unknown.is_empty() {
            true => "add what is missing to the header and to every row".to_owned(),
            false => format!("add what is missing, or rename an unknown column: {}", unknown.join(", ")),
        };
        findings.refuse(Place::line(row.line), Fault::new(message, cure));
    }
}
