//! Reads the cells of an `.xlsx` workbook, one at a time.
//!
//! The archive is measured before calamine unpacks any of it into memory, and cells are streamed: calamine's ranges
//! would allocate the whole rectangle around them.
//!
//! Invariant: numbers leave this module as decimal digits. Nothing is calculated with floats.

mod archive;
mod meter;

use std::collections::BTreeMap;
use std::io::Cursor;

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx};

pub(crate) use self::archive::Limits;
use self::archive::{COMPOUND_FILE_MAGIC, ZIP_MAGIC, unreadable};
use crate::date::Epoch;
use crate::error::ReadError;
use crate::row::{Cell, Form};
use crate::words;

/// Memory for the shared texts and styles of a workbook whose reader keeps all cells too.
const HELD_BYTES_MAX: u64 = 96 << 20;

/// A workbook whose archive is within its limits.
pub struct Workbook<'a> {
    xlsx: Xlsx<Cursor<&'a [u8]>>,
    has_merged_cells: bool,
}

/// One sheet in the list of a workbook.
pub struct Tab {
    pub name: String,
    pub is_visible: bool,
    /// False for a chart, a dialogue or a macro.
    pub has_cells: bool,
}

pub fn is_workbook(bytes: &[u8]) -> bool {
    bytes.starts_with(ZIP_MAGIC) || bytes.starts_with(COMPOUND_FILE_MAGIC)
}

impl<'a> Workbook<'a> {
    pub fn open(bytes: &'a [u8], unpacked_bytes_max: u64) -> Result<Workbook<'a>, ReadError> {
        let limits =
            Limits { unpacked_bytes_max, held_bytes_max: HELD_BYTES_MAX, row_bytes: 0, rows_max: u64::MAX };
        Workbook::within(bytes, limits)
    }

    pub(crate) fn within(bytes: &'a [u8], limits: Limits) -> Result<Workbook<'a>, ReadError> {
        let has_merged_cells = archive::measure(bytes, limits)?.has_merged_cells;
        let xlsx = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
        Ok(Workbook { xlsx, has_merged_cells })
    }

    pub fn epoch(&self) -> Epoch {
        if self.xlsx.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 }
    }

    pub fn tabs(&self) -> Vec<Tab> {
        let tab = |sheet: &calamine::Sheet| Tab {
            name: sheet.name.clone(),
            is_visible: sheet.visible == SheetVisible::Visible,
            has_cells: sheet.typ == SheetType::WorkSheet,
        };
        self.xlsx.sheets_metadata().iter().map(tab).collect()
    }

    /// Returns the cells of a sheet that hold something, each with the number of its row.
    ///
    /// A workbook stores equal texts once, so a single row can be far larger than the file. A caller that gets
    /// single cells can stop within such a row.
    pub fn cells(
        &mut self,
        tab: &str,
    ) -> Result<impl Iterator<Item = Result<(usize, Cell), ReadError>>, ReadError> {
        let mut reader = self.xlsx.worksheet_cells_reader(tab).map_err(unreadable)?;
        let mut next = move || -> Result<Option<(usize, Cell)>, ReadError> {
            while let Some(stored) = reader.next_cell_with_formula_metadata().map_err(unreadable)? {
                let (row, column) = stored.pos;
                if let Some((text, form)) = content(&stored.value, stored.formula.is_some()) {
                    return Ok(Some((row as usize + 1, Cell { column: column as usize, text, form })));
                }
            }
            Ok(None)
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }

    /// Returns the last row of each range of merged cells, by its column and first row.
    pub fn merged(&mut self, tab: &str) -> Result<BTreeMap<(usize, usize), usize>, ReadError> {
        let mut merged = BTreeMap::new();
        if !self.has_merged_cells {
            return Ok(merged);
        }
        for range in self.xlsx.merge_cells_by_sheet_name(tab).map_err(unreadable)? {
            let (first_row, column) = range.start;
            let (last_row, _) = range.end;
            merged.insert((column as usize, first_row as usize + 1), last_row as usize + 1);
        }
        Ok(merged)
    }
}

/// Returns the text and the form of a cell; `None` if it is empty.
fn content(value: &DataRef<'_>, is_formula: bool) -> Option<(String, Form)> {
    let of_text = |text: &str| {
        let text = words::trimmed(text);
        let form = if words::is_error_value(text) { Form::Error } else { Form::Text };
        (!text.is_empty()).then(|| (text.to_owned(), form))
    };
    let (text, form) = match value {
        DataRef::Empty => return is_formula.then(|| (String::new(), Form::Uncalculated)),
        DataRef::SharedString(text) => return of_text(text),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            return of_text(text);
        }
        DataRef::Bool(truth) => (truth.to_string().to_uppercase(), Form::Text),
        DataRef::Error(error) => (error.to_string(), Form::Error),
        DataRef::Int(number) => (number.to_string(), Form::Number),
        // Rust writes the shortest digits that give the same float, and never an exponent.
        DataRef::Float(number) => (number.to_string(), Form::Number),
        DataRef::DateTime(number) => (number.as_f64().to_string(), Form::Date),
    };
    let is_placeholder = is_formula && text == "0";
    Some((text, if is_placeholder { Form::Uncalculated } else { form }))
}

#[cfg(test)]
mod tests;
