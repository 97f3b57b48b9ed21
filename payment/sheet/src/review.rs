//! Reviews the rows of a file from which values were read: rows that look left out, units in titles, and columns of
//! long numbers that a spreadsheet has rounded.
//!
//! Invariant: memory does not grow with the rows. Warnings with the same fix are counted at their first place.

use std::collections::BTreeMap;
use std::sync::Arc;

use world::text::{grouped, printable};

use crate::check::{self, Doubt, Meaning};
use crate::error::{Fault, Place, ReadError};
use crate::row::{Cell, Row, Trace};

/// Zeros beyond a spreadsheet's digits that are unlikely to be chance: 1 in 1,000 numbers ends so.
const TELLING_ZEROS: usize = 3;

/// The subject that a file decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Whom to pay or to hold. A row that looks left out is refused.
    Choice,
    /// Nothing by itself, because its rows are compared with the books. Such a row counts, with a warning.
    Record,
}

/// Notes for a person about a file that was read.
#[derive(Debug, Default)]
pub struct Review {
    /// The sheets from which values were read; empty for a text file.
    pub sheets: Vec<String>,
    /// The other visible sheets that hold something.
    pub skipped_sheets: Vec<String>,
    pub warnings: Vec<Warning>,
}

#[derive(Debug)]
pub struct Warning {
    pub place: Place,
    pub fault: Fault,
    /// Further cells with the same fix.
    pub further: u64,
}

pub(crate) struct Reviewer {
    purpose: Purpose,
    review: Review,
    refusal: Option<ReadError>,
    /// The sheet of the last row.
    sheet: Option<Arc<str>>,
    /// True once a value of that sheet was read.
    is_below_titles: bool,
    /// A unit in that sheet's name or titles. It matters once an amount is read.
    unit: Option<(Place, Doubt)>,
    /// The columns of that sheet whose header shows them as out of date.
    outdated_headers: BTreeMap<usize, (Place, Fault)>,
    /// The columns whose header is merged across others, each with the last of those.
    wide_headers: BTreeMap<usize, usize>,
    long_numbers: BTreeMap<usize, LongNumbers>,
}

/// The ids or accounts in one column that have more digits than a spreadsheet keeps.
#[derive(Default)]
struct LongNumbers {
    has_exact: bool,
    /// The first that ends in zeros.
    first: Option<(Place, Meaning)>,
    /// The first that ends in [`TELLING_ZEROS`].
    first_telling: Option<(Place, Meaning)>,
}

impl Warning {
    /// Returns the warning as one line.
    pub fn describe(&self, file: &str) -> String {
        let Warning { place, fault, further } = self;
        let cell = place.cell.as_ref().map(|cell| format!("cell {cell}: ")).unwrap_or_default();
        let likewise =
            if *further == 0 { String::new() } else { format!(" (likewise {} more)", grouped(*further)) };
        printable(&format!("{file}:{}: {cell}{}{likewise}; {}", place.line, fault.message, fault.hint))
    }
}

impl Reviewer {
    pub fn new(purpose: Purpose) -> Reviewer {
        Reviewer {
            purpose,
            review: Review::default(),
            refusal: None,
            sheet: None,
            is_below_titles: false,
            unit: None,
            outdated_headers: BTreeMap::new(),
            wide_headers: BTreeMap::new(),
            long_numbers: BTreeMap::new(),
        }
    }

    /// Reviews a row that its reader has seen.
    pub fn add(&mut self, row: &Row, is_header: &dyn Fn(&Row) -> bool) {
        if row.sheet != self.sheet {
            self.begin_sheet(row);
        }
        let trace = row.trace.take();
        if trace.read.is_empty() {
            return self.add_unread(row, is_header);
        }
        if let Some((place, fault)) =
            trace.read.iter().find_map(|(column, _)| self.outdated_headers.remove(column))
        {
            self.refusal.get_or_insert_with(|| fault.at(place));
        }
        if !std::mem::replace(&mut self.is_below_titles, true) {
            self.review.sheets.extend(row.sheet.as_deref().map(str::to_owned));
            if let Some(fault) = row.sheet.as_deref().and_then(check::cancelled_sheet) {
                self.report(Place::line(row.line), fault, self.purpose == Purpose::Choice);
            }
        }
        if let Some((place, doubt)) = self.unit.take_if(|_| trace.has_yuan) {
            let is_refusal = doubt.is_refusal();
            self.report(place, doubt.fault, is_refusal);
        }
        self.add_second_values(row, &trace);
        self.add_omissions(row, &trace);
        self.add_long_numbers(row, &trace);
        for (column, fault) in trace.warnings {
            self.warn(row.place(column), fault);
        }
    }

    /// Looks at a title or a header.
    fn add_unread(&mut self, row: &Row, is_header: &dyn Fn(&Row) -> bool) {
        if is_header(row) {
            let outdated =
                |cell: &Cell| Some((cell.column, (row.place(cell.column), check::header(cell, &row.cells)?)));
            self.outdated_headers = row.cells.iter().filter_map(outdated).collect();
            let wide = row.cells.iter().filter(|cell| cell.look.columns_right > 0);
            self.wide_headers =
                wide.map(|cell| (cell.column, cell.column + usize::from(cell.look.columns_right))).collect();
        } else if !self.is_below_titles {
            let unit_in = |cell: &Cell| Some((row.place(cell.column), check::unit(&cell.text)?));
            let units = self.unit.take().into_iter().chain(row.cells.iter().filter_map(unit_in));
            // The first refusal, or else the first warning.
            self.unit = units.min_by_key(|(_, doubt)| !doubt.is_refusal());
        }
    }

    /// Refuses an id or an account that goes on in the next column, below the same header.
    fn add_second_values(&mut self, row: &Row, trace: &Trace) {
        for (column, _) in trace.read.iter().filter(|(_, meaning)| meaning.is_identifying()) {
            let Some(&last) = self.wide_headers.get(column) else { continue };
            if let Some(second) = row.cells.iter().find(|cell| (column + 1..=last).contains(&cell.column)) {
                self.report(row.place(second.column), check::second_value(), true);
            }
        }
    }

    fn begin_sheet(&mut self, row: &Row) {
        self.sheet.clone_from(&row.sheet);
        self.is_below_titles = false;
        self.outdated_headers.clear();
        self.wide_headers.clear();
        let doubt = row.sheet.as_deref().and_then(check::unit_of_sheet);
        self.unit = doubt.map(|doubt| (Place::line(1), doubt));
    }

    fn add_omissions(&mut self, row: &Row, trace: &Trace) {
        let is_remark = |cell: &Cell| trace.read.iter().all(|(column, _)| *column != cell.column);
        for omission in check::omissions(&row.cells, is_remark) {
            let is_refusal = omission.is_grave && self.purpose == Purpose::Choice;
            self.report(row.place(omission.column), omission.fault, is_refusal);
        }
    }

    fn add_long_numbers(&mut self, row: &Row, trace: &Trace) {
        let exact = trace.read.iter().filter(|(_, meaning)| meaning.is_identifying());
        for &(column, meaning) in exact {
            let Some(Cell { text, .. }) = row.cell(column) else { continue };
            let Some(tail) = check::long_tail(text) else { continue };
            let numbers = self.long_numbers.entry(column).or_default();
            if !check::ends_in_zeros(text) {
                numbers.has_exact = true;
                continue;
            }
            numbers.first.get_or_insert_with(|| (row.place(column), meaning));
            if tail.len() >= TELLING_ZEROS {
                numbers.first_telling.get_or_insert_with(|| (row.place(column), meaning));
            }
        }
    }

    fn report(&mut self, place: Place, fault: Fault, is_refusal: bool) {
        if is_refusal {
            self.refusal.get_or_insert_with(|| fault.at(place));
        } else {
            self.warn(place, fault);
        }
    }

    fn warn(&mut self, place: Place, fault: Fault) {
        match self.review.warnings.iter_mut().find(|known| known.fault.hint == fault.hint) {
            Some(known) => known.further += 1,
            None => self.review.warnings.push(Warning { place, fault, further: 0 }),
        }
    }

    /// Takes the names of the visible sheets that hold something.
    pub fn finish(mut self, mut sheets: Vec<String>) -> Result<Review, ReadError> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        let is_text_file = sheets.is_empty();
        // A spreadsheet rounds all numbers of a column, and chance only a few.
        for LongNumbers { has_exact, first, first_telling } in
            std::mem::take(&mut self.long_numbers).into_values()
        {
            let is_rounded = !has_exact && first_telling.is_some();
            let Some((place, meaning)) = first_telling.or(first.filter(|_| !has_exact)) else { continue };
            let fault = check::rounded_to_zeros().about(meaning.subject(), "这个单元格");
            if is_rounded && is_text_file && self.purpose == Purpose::Choice {
                let hint = "export the list again from its source; if the number is right, put ' before it in a .csv";
                return Err(Fault::new(fault.message, hint).at(place));
            }
            self.warn(place, fault);
        }
        sheets.retain(|sheet| !self.review.sheets.contains(sheet));
        Ok(Review { skipped_sheets: sheets, ..self.review })
    }
}
