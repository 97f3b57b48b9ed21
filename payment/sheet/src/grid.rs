//! Reads a table row by row, from text or a workbook. The first bytes of a file tell which, not its name.
//!
//! Invariant: memory holds the file and one row, so a table may have millions of rows.

use crate::delimited::{Cleaning, Dialect, Rows};
use crate::encoding::{self, SAVE_AS_UTF8};
use crate::error::{Fault, Place, ReadError};
use crate::row::Row;
use crate::workbook::{self, Workbook};

/// Rows above a header.
pub const TITLE_ROWS_MAX: usize = 100;
pub const SHEET_COLUMNS_MAX: usize = 1024;
const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// Bytes of all parts of a workbook, unpacked: about three million rows.
const UNPACKED_BYTES_MAX: u64 = 2 << 30;

/// The content of a file.
pub enum Grid {
    /// Decoded text, with LF at the ends of lines.
    Text(String),
    Workbook(Vec<u8>),
}

impl Grid {
    /// Tells a workbook from text, and decodes text from UTF-8, UTF-16 or GB18030.
    pub fn open(bytes: Vec<u8>) -> Result<Grid, ReadError> {
        if workbook::is_workbook(&bytes) {
            return Ok(Grid::Workbook(bytes));
        }
        let decoded = encoding::decode(&bytes);
        // Users choose their names, and an odd one must not cast doubt on a file that a program wrote.
        let is_utf8 = !bytes.contains(&0) && str::from_utf8(&bytes).is_ok();
        match decoded.doubt.filter(|_| !is_utf8) {
            Some(doubt) => Err(Fault::new(doubt.message, SAVE_AS_UTF8).at(Place::line(doubt.line))),
            None => Ok(Grid::Text(decoded.text)),
        }
    }

    /// Calls `see` with each row that is not empty; in a workbook, of each visible sheet. The delimiter of
    /// text is the one with which a row near the top `is_header`.
    pub fn read(&self, is_header: &dyn Fn(&Row) -> bool, see: &mut dyn FnMut(&Row)) -> Result<(), ReadError> {
        let text = match self {
            Grid::Text(text) => text,
            Grid::Workbook(bytes) => return read_workbook(bytes, see),
        };
        let has_header = |delimiter: &u8| {
            let mut is_found = false;
            let top = read_text(text, *delimiter, TITLE_ROWS_MAX + 1, &mut |row| is_found |= is_header(row));
            top.is_ok() && is_found
        };
        let delimiter = DELIMITERS.into_iter().find(has_header).unwrap_or(b',');
        read_text(text, delimiter, usize::MAX, see)
    }
}

fn read_text(text: &str, delimiter: u8, rows_max: usize, see: &mut dyn FnMut(&Row)) -> Result<(), ReadError> {
    let dialect = Dialect { delimiter, cleaning: Cleaning::Typed, cells_max: SHEET_COLUMNS_MAX };
    for row in Rows::new(text, dialect).take(rows_max) {
        let mut row = row?;
        row.cells.retain(|cell| cell.column < SHEET_COLUMNS_MAX);
        flush(&mut row, see);
    }
    Ok(())
}

fn read_workbook(bytes: &[u8], see: &mut dyn FnMut(&Row)) -> Result<(), ReadError> {
    let mut workbook = Workbook::open(bytes, UNPACKED_BYTES_MAX)?;
    let epoch = Some(workbook.epoch());
    for tab in workbook.tabs().into_iter().filter(|tab| tab.has_cells && tab.is_visible) {
        let mut row = Row { sheet: Some(tab.name.as_str().into()), epoch, ..Row::default() };
        for stored in workbook.cells(&tab.name)? {
            let (number, cell) = stored?;
            if number != row.number {
                flush(&mut row, see);
                row.number = number;
                row.line = number;
            }
            if row.cells.len() < SHEET_COLUMNS_MAX {
                row.cells.push(cell);
            }
        }
        flush(&mut row, see);
    }
    Ok(())
}

/// Shows a row unless it is empty, and empties it.
fn flush(row: &mut Row, see: &mut dyn FnMut(&Row)) {
    if !row.cells.is_empty() {
        see(row);
    }
    row.cells.clear();
}
