//! Reads the rows of decoded CSV text, one at a time.
//!
//! Invariant: a row has the line that an editor shows, and the number that a spreadsheet shows.

use crate::error::{Fault, Place, ReadError};
use crate::number::DecimalMark;
use crate::row::{Cell, Form, Row};
use crate::words;

/// The treatment of a field before it becomes a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleaning {
    /// For people's files: removes spaces, invisible characters and `="…"`, and recognises error values.
    Typed,
    /// For programs' files: removes only the spaces at both ends.
    Spaces,
}

#[derive(Clone, Copy, Debug)]
pub struct Dialect {
    pub delimiter: u8,
    pub cleaning: Cleaning,
    /// Cells of a row that are kept. Empty ones do not count.
    pub cells_max: usize,
}

impl Dialect {
    /// Returns the decimal mark that holds unless the amounts show another.
    pub fn mark(self) -> DecimalMark {
        // Spreadsheets write semicolons where the comma is the decimal mark, but people do so anywhere.
        if self.delimiter == b';' { DecimalMark::Unknown } else { DecimalMark::Point }
    }
}

/// The rows of a text. An empty line gives no row, and a line of delimiters gives one without cells.
pub struct Rows<'a> {
    text: &'a [u8],
    dialect: Dialect,
    reader: csv::Reader<&'a [u8]>,
    record: csv::StringRecord,
    breaks_in_cells: usize,
}

impl<'a> Rows<'a> {
    pub fn new(text: &'a str, dialect: Dialect) -> Rows<'a> {
        let text = text.as_bytes();
        let mut builder = csv::ReaderBuilder::new();
        let reader = builder.has_headers(false).flexible(true).delimiter(dialect.delimiter).from_reader(text);
        Rows { text, dialect, reader, record: csv::StringRecord::new(), breaks_in_cells: 0 }
    }

    fn read(&mut self) -> Result<Option<Row>, ReadError> {
        let line = self.next_line();
        let unreadable = |error: csv::Error| {
            let fault = Fault::new(format!("cannot be read as CSV: {error}"), "check the quotes")
                .zh("无法按 CSV 格式读取", "请检查引号");
            fault.at(Place::line(line)).caused_by(error.into())
        };
        if !self.reader.read_record(&mut self.record).map_err(unreadable)? {
            return Ok(None);
        }
        let number = line.saturating_sub(self.breaks_in_cells);
        self.breaks_in_cells += self.record.as_slice().matches('\n').count();
        let fields = self.record.iter().enumerate();
        let cells = fields.filter_map(|(column, field)| cell(column, field, self.dialect.cleaning));
        Ok(Some(Row {
            number,
            line,
            fields: Some(self.record.len()),
            cells: cells.take(self.dialect.cells_max).collect(),
            mark: self.dialect.mark(),
            ..Row::default()
        }))
    }

    /// Returns the line at which the next record begins: the reader passes over empty lines before it.
    fn next_line(&self) -> usize {
        let position = self.reader.position();
        let rest = self.text.get(position.byte() as usize..).unwrap_or_default();
        let skipped = rest.iter().take_while(|byte| matches!(byte, b'\r' | b'\n'));
        position.line() as usize + skipped.filter(|byte| **byte == b'\n').count()
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

fn cell(column: usize, field: &str, cleaning: Cleaning) -> Option<Cell> {
    let text = match cleaning {
        Cleaning::Typed => words::trimmed(without_text_formula(words::trimmed(field))),
        Cleaning::Spaces => field.trim(),
    };
    let is_error = cleaning == Cleaning::Typed && words::is_error_value(text);
    let form = if is_error { Form::Error } else { Form::Text };
    (!text.is_empty()).then(|| Cell::new(column, text.to_owned(), form))
}

/// Returns the text in `="0123"`, which banks write so that spreadsheets leave a number alone.
fn without_text_formula(field: &str) -> &str {
    let inner = field.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('"')).unwrap_or(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &str, cleaning: Cleaning) -> Vec<Row> {
        let dialect = Dialect { delimiter: b',', cleaning, cells_max: 2 };
        Rows::new(text, dialect).map(|row| row.expect("a row")).collect()
    }

    #[test]
    fn a_break_within_a_cell_counts_as_a_line_but_not_as_a_row() {
        for end in ["\n", "\r\n"] {
            let rows = rows(&"a\n\n\"b\nc\"\nd\n".replace('\n', end), Cleaning::Typed);
            let places: Vec<_> = rows.iter().map(|row| (row.line, row.number)).collect();
            assert_eq!(places, [(1, 1), (3, 3), (5, 4)], "{end:?}");
        }
    }

    #[test]
    fn a_programs_text_loses_only_its_spaces() {
        assert_eq!(rows(" =\"007\" ", Cleaning::Spaces)[0].text(0), Ok(Some("=\"007\"")));
        assert_eq!(rows(" =\"007\" ", Cleaning::Typed)[0].text(0), Ok(Some("007")));
    }

    #[test]
    fn empty_fields_do_not_count_towards_the_limit_of_a_row() {
        let rows = rows(",a,,b,c", Cleaning::Typed);
        assert_eq!(rows[0].texts().collect::<Vec<_>>(), [(1, "a"), (3, "b")]);
    }
}
