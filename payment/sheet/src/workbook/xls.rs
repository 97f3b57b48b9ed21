//! Reads an `.xls` workbook. calamine gives the values, and `records` what calamine neither shows nor bounds.

mod records;

use std::io::{self, Cursor, Read};
use std::panic::catch_unwind;

use calamine::{Data, DataRef, Reader, Xls, XlsError, XlsOptions};
use cfb::CompoundFile;

use self::records::{Flaw, Looks};
use super::archive::PACKED_BYTES_MAX;
use super::merged::Range;
use super::meter::too_large;
use super::tab::{CELL_BYTES, LoadedTab, Tab, content};
use crate::date::Epoch;
use crate::error::{Fault, ReadError};
use crate::row::Cell;

pub(super) fn read(bytes: &[u8], memory_bytes_max: u64) -> Result<(Vec<LoadedTab>, Epoch), ReadError> {
    // calamine trusts some lengths in the file. The survey checks those that are known to make it panic.
    catch_unwind(|| read_tabs(bytes, memory_bytes_max)).unwrap_or_else(|_| Err(locked_or_damaged()))
}

fn read_tabs(bytes: &[u8], memory_bytes_max: u64) -> Result<(Vec<LoadedTab>, Epoch), ReadError> {
    let beyond_limit =
        || too_large(format!("the workbook's cells need more than {} MiB", memory_bytes_max >> 20));
    if bytes.len() > PACKED_BYTES_MAX {
        return Err(beyond_limit());
    }
    let refusal = |error: XlsError| match error {
        XlsError::CellLimitExceeded { .. } => beyond_limit(),
        error => locked_or_damaged().caused_by(error.into()),
    };
    let stream = stream(bytes).map_err(|error| refusal(XlsError::Io(error)))?;
    let looks = records::survey(&stream, memory_bytes_max).map_err(|flaw| match flaw {
        Flaw::TooLarge => beyond_limit(),
        Flaw::Damaged => locked_or_damaged(),
    })?;
    drop(stream);

    let mut options = XlsOptions::default();
    options.max_cells = (memory_bytes_max / CELL_BYTES) as usize;
    let mut xls = Xls::new_with_options(Cursor::new(bytes), options).map_err(refusal)?;
    let listed: Vec<Tab> = xls.sheets_metadata().iter().map(Tab::of).collect();
    let mut tabs: Vec<LoadedTab> = Vec::new();
    for (tab, looks) in listed.into_iter().zip(looks) {
        if tabs.iter().any(|earlier| earlier.tab.name == tab.name) {
            return Err(locked_or_damaged());
        }
        let cells = cells(&mut xls, &tab.name, &looks).map_err(refusal)?;
        let merged =
            xls.merge_cells_by_sheet_name(&tab.name).map_err(refusal)?.iter().map(Range::of).collect();
        tabs.push(LoadedTab { tab, cells, merged, ruled: looks.ruled });
    }
    let epoch = if xls.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 };
    Ok((tabs, epoch))
}

fn locked_or_damaged() -> ReadError {
    Fault::new("this workbook has a password, or is damaged", "save it as .xlsx without a password")
        .zh("工作簿有密码，或文件已损坏", "请去掉密码，另存为 .xlsx")
        .of_file()
}

/// Returns the stream that holds the records.
fn stream(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut file = CompoundFile::open(Cursor::new(bytes))?;
    let name = if file.is_stream("Workbook") { "Workbook" } else { "Book" };
    let mut stream = Vec::new();
    file.open_stream(name)?.take(bytes.len() as u64).read_to_end(&mut stream)?;
    Ok(stream)
}

fn cells(xls: &mut Xls<Cursor<&[u8]>>, name: &str, looks: &Looks) -> Result<Vec<(usize, Cell)>, XlsError> {
    let values = xls.worksheet_range(name)?;
    let formulas = xls.worksheet_formula(name)?;
    let (top, left) = values.start().unwrap_or_default();
    let mut cells = Vec::new();
    for (down, across, value) in values.used_cells() {
        let row = top + down as u32;
        let column = left + across as u32;
        let is_formula = formulas.get_value((row, column)).is_some_and(|formula| !formula.is_empty());
        if let Some((text, form)) = content(&borrowed(value), is_formula) {
            let number = row as usize + 1;
            let mut cell = Cell::new(column as usize, text, form);
            looks.apply(number, &mut cell);
            cells.push((number, cell));
        }
    }
    Ok(cells)
}

fn borrowed(value: &Data) -> DataRef<'_> {
    match value {
        Data::Empty => DataRef::Empty,
        Data::String(text) | Data::DateTimeIso(text) | Data::DurationIso(text) => DataRef::SharedString(text),
        Data::Int(number) => DataRef::Int(*number),
        Data::Float(number) => DataRef::Float(*number),
        Data::Bool(truth) => DataRef::Bool(*truth),
        Data::DateTime(time) => DataRef::DateTime(*time),
        Data::Error(error) => DataRef::Error(error.clone()),
    }
}
