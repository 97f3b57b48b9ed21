//! Reads the cells of an `.xlsx` workbook, one at a time.
//!
//! The archive is measured before calamine unpacks any of it into memory, and cells are streamed: calamine's ranges
//! would allocate the whole rectangle around them.
//!
//! Invariant: numbers leave this module as decimal digits. Nothing is calculated with floats.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Cursor, Read};

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx};
use zip::ZipArchive;

use crate::date::Epoch;
use crate::error::{Fault, ReadError, quoted};
use crate::row::{Cell, Form};
use crate::words;

/// Bytes of a workbook's styles, unpacked. In memory they take many times as much.
const STYLES_BYTES_MAX: u64 = 16 << 20;
const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
/// First bytes of `.xls`, of WPS's `.et`, and of any workbook with a password.
const COMPOUND_FILE_MAGIC: &[u8] = b"\xd0\xcf\x11\xe0";

/// A workbook whose archive is within its limits.
pub struct Workbook<'a>(Xlsx<Cursor<&'a [u8]>>);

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
        check_archive(bytes, unpacked_bytes_max)?;
        Xlsx::new(Cursor::new(bytes)).map(Workbook).map_err(unreadable)
    }

    pub fn epoch(&self) -> Epoch {
        if self.0.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 }
    }

    pub fn tabs(&self) -> Vec<Tab> {
        let tab = |sheet: &calamine::Sheet| Tab {
            name: sheet.name.clone(),
            is_visible: sheet.visible == SheetVisible::Visible,
            has_cells: sheet.typ == SheetType::WorkSheet,
        };
        self.0.sheets_metadata().iter().map(tab).collect()
    }

    /// Returns the cells of a sheet that hold something, each with the number of its row.
    ///
    /// A workbook stores equal texts once, so a single row can be far larger than the file. A caller that gets
    /// single cells can stop within such a row.
    pub fn cells(
        &mut self,
        tab: &str,
    ) -> Result<impl Iterator<Item = Result<(usize, Cell), ReadError>>, ReadError> {
        let mut reader = self.0.worksheet_cells_reader(tab).map_err(unreadable)?;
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
        for range in self.0.merge_cells_by_sheet_name(tab).map_err(unreadable)? {
            let (first_row, column) = range.start;
            let (last_row, _) = range.end;
            merged.insert((column as usize, first_row as usize + 1), last_row as usize + 1);
        }
        Ok(merged)
    }
}

fn unreadable(cause: impl Into<Box<dyn Error + Send + Sync>>) -> ReadError {
    let cause = cause.into();
    let message = format!("this is not an .xlsx workbook, or it is damaged: {}", quoted(&cause.to_string()));
    Fault::new(message, "open it in a spreadsheet and save it as .xlsx").of_file().caused_by(cause)
}

/// Refuses older formats, and an archive that unpacks to more than the limit, whatever sizes it declares.
fn check_archive(bytes: &[u8], unpacked_max: u64) -> Result<(), ReadError> {
    if bytes.starts_with(COMPOUND_FILE_MAGIC) {
        let message = "this workbook is in an older format (.xls, .et) or has a password";
        return Err(Fault::new(message, "save it as .xlsx without a password").of_file());
    }
    let too_large = |what: &str, limit: u64| {
        let message = format!("{what} to more than {} MiB", limit >> 20);
        Fault::new(message, "copy the table alone into a new workbook").of_file()
    };
    let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)?;
    let mut unpacked: u64 = 0;
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(unreadable)?;
        let declared = part.size();
        unpacked = unpacked.saturating_add(declared);
        if unpacked > unpacked_max {
            return Err(too_large("the workbook unpacks", unpacked_max));
        }
        let is_styles = part.name().is_ok_and(|name| name.to_ascii_lowercase().ends_with("styles.xml"));
        if is_styles && declared > STYLES_BYTES_MAX {
            return Err(too_large("the workbook's styles unpack", STYLES_BYTES_MAX));
        }
        let found = io::copy(&mut part.take(declared + 1), &mut io::sink()).map_err(unreadable)?;
        if found != declared {
            return Err(unreadable("a part has another size than it declares"));
        }
    }
    Ok(())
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
