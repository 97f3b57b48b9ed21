//! Writes a table for finance in one of three formats, one row at a time.
//!
//! Invariant: until [`TableFile::publish`] returns, an existing file at that path is untouched.

mod csv_text;

use std::borrow::Cow;
use std::io::{self, BufWriter, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use rust_xlsxwriter::{Format, Workbook, Worksheet, XlsxError};
use serde::{Serialize, Serializer};
use ticket::money::{Fen, plain_yuan};
use world::disk::{Disk, Draft, RealDisk};

use self::csv_text::cell;
use crate::error::WriteError;

pub struct Column<'a> {
    pub name: &'a str,
    /// Width in a workbook, in characters.
    pub width: u8,
}

/// The columns of a table, and the name of its sheet in a workbook.
#[derive(Clone, Copy)]
pub struct Layout<'a> {
    pub sheet: &'static str,
    pub columns: &'a [Column<'a>],
}

#[derive(Clone, Copy, Debug)]
pub enum Cell<'a> {
    /// Text that a user, a sponsor or a back end chose. In CSV it is marked if a spreadsheet would change it.
    Text(&'a str),
    /// Text of our own, such as an id or a time, which is written as it is.
    Own(&'a str),
    Number(u64),
    /// Money, shown in yuan with two decimals.
    Yuan(Fen),
    /// Fen that may be negative, shown as a whole number.
    SignedFen(i64),
    /// Fen that may be negative, shown in yuan with two decimals.
    SignedYuan(i64),
}

/// Mark by which Excel and WPS know that a CSV file is UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";
/// Rows that a sheet can have below its head.
const SHEET_ROWS_MAX: u32 = 1_048_575;
/// Number format that keeps a cell text, also when somebody edits it.
const TEXT_FORMAT: &str = "@";
const YUAN_FORMAT: &str = "0.00";
const FEN_PER_YUAN: f64 = 100.0;
/// The largest number of 15 digits, which is what a spreadsheet keeps.
const EXACT_MAX: u64 = 999_999_999_999_999;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Csv,
    Xlsx,
    JsonLines,
}

impl FileKind {
    /// Chooses the format by the extension of a path.
    pub fn of(path: &Path) -> Result<FileKind, WriteError> {
        let ending = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        match ending.as_str() {
            "csv" => Ok(FileKind::Csv),
            "xlsx" => Ok(FileKind::Xlsx),
            "jsonl" | "ndjson" => Ok(FileKind::JsonLines),
            _ => Err(WriteError::UnknownExtension { path: path.to_owned(), known: ".xlsx, .csv or .jsonl" }),
        }
    }
}

impl<'a> Cell<'a> {
    fn to_csv(self) -> Cow<'a, [u8]> {
        let text = match self {
            Cell::Text(text) => cell(text),
            Cell::Own(text) => text.into(),
            Cell::Number(number) => number.to_string().into(),
            Cell::Yuan(fen) => fen.to_string().into(),
            Cell::SignedFen(fen) => fen.to_string().into(),
            Cell::SignedYuan(fen) => plain_yuan(fen).into(),
        };
        match text {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        }
    }
}

impl Serialize for Cell<'_> {
    /// Writes yuan as text, which no reader rounds.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Cell::Text(text) | Cell::Own(text) => serializer.serialize_str(text),
            Cell::Number(number) => serializer.serialize_u64(*number),
            Cell::Yuan(fen) => serializer.collect_str(fen),
            Cell::SignedFen(fen) => serializer.serialize_i64(*fen),
            Cell::SignedYuan(fen) => serializer.serialize_str(&plain_yuan(*fen)),
        }
    }
}

/// Adapter that lets the libraries write to a draft.
struct Output(Box<dyn Draft>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.append(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Encoder {
    Csv(Box<csv::Writer<BufWriter<Output>>>),
    Xlsx(Box<Sheets>, BufWriter<Output>),
    JsonLines(Vec<String>, BufWriter<Output>),
}

pub struct TableFile {
    path: PathBuf,
    encoder: Encoder,
}

impl TableFile {
    pub fn create(path: &Path, kind: FileKind, layout: Layout) -> Result<TableFile, WriteError> {
        let encoder = Encoder::new(path, kind, layout).map_err(WriteError::at(path))?;
        Ok(TableFile { path: path.to_owned(), encoder })
    }

    /// Adds a row, with one cell for each column.
    pub fn add(&mut self, cells: &[Cell<'_>]) -> Result<(), WriteError> {
        self.encoder.add(cells).map_err(WriteError::at(&self.path))
    }

    /// Puts the file in its place, durably.
    pub fn publish(self) -> Result<(), WriteError> {
        self.encoder.publish().map_err(WriteError::at(&self.path))
    }
}

/// A text file in a format of the caller's own, which appears whole as a table does.
pub struct TextFile {
    path: PathBuf,
    output: BufWriter<Output>,
}

impl TextFile {
    pub fn create(path: &Path) -> Result<TextFile, WriteError> {
        let draft = RealDisk.draft(path).map_err(WriteError::at(path))?;
        Ok(TextFile { path: path.to_owned(), output: BufWriter::new(Output(draft)) })
    }

    pub fn add(&mut self, text: &str) -> Result<(), WriteError> {
        self.output.write_all(text.as_bytes()).map_err(WriteError::at(&self.path))
    }

    /// Puts the file in its place, durably.
    pub fn publish(self) -> Result<(), WriteError> {
        publish(self.output).map_err(WriteError::at(&self.path))
    }
}

fn publish(output: BufWriter<Output>) -> io::Result<()> {
    let Output(draft) = output.into_inner().map_err(io::IntoInnerError::into_error)?;
    draft.publish()
}

impl Encoder {
    fn new(path: &Path, kind: FileKind, layout: Layout) -> io::Result<Encoder> {
        let mut output = BufWriter::new(Output(RealDisk.draft(path)?));
        Ok(match kind {
            FileKind::Csv => {
                let names: Vec<String> = layout.columns.iter().map(|column| heading(column.name)).collect();
                write!(output, "{BYTE_ORDER_MARK}{}\r\n", names.join(","))?;
                let mut builder = csv::WriterBuilder::new();
                // All text is quoted: some spreadsheets also split at semicolons and tabs.
                builder.quote_style(csv::QuoteStyle::NonNumeric).terminator(csv::Terminator::CRLF);
                Encoder::Csv(Box::new(builder.from_writer(output)))
            }
            FileKind::Xlsx => {
                let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
                let sheets =
                    guarded(|| Sheets::new(folder.unwrap_or(Path::new(".")), layout, SHEET_ROWS_MAX))?;
                Encoder::Xlsx(Box::new(sheets), output)
            }
            FileKind::JsonLines => Encoder::JsonLines(
                layout.columns.iter().map(|column| column.name.to_owned()).collect(),
                output,
            ),
        })
    }

    fn add(&mut self, cells: &[Cell<'_>]) -> io::Result<()> {
        match self {
            Encoder::Csv(writer) => Ok(writer.write_record(cells.iter().map(|value| value.to_csv()))?),
            Encoder::Xlsx(sheets, _) => guarded(|| sheets.add(cells)),
            Encoder::JsonLines(columns, output) => {
                let fields = columns.iter().zip(cells);
                serde_json::Serializer::new(&mut *output).collect_map(fields)?;
                output.write_all(b"\n")
            }
        }
    }

    fn publish(self) -> io::Result<()> {
        let output = match self {
            Encoder::Csv(writer) => writer.into_inner().map_err(csv::IntoInnerError::into_error)?,
            Encoder::Xlsx(mut sheets, mut output) => {
                guarded(|| sheets.workbook.save_to_writer(&mut output))?;
                output
            }
            Encoder::JsonLines(_, output) => output,
        };
        publish(output)
    }
}

/// Returns a column's name as a field of CSV.
fn heading(name: &str) -> String {
    let name = cell(name);
    if name.contains([',', ';', '"', '\t', '\r', '\n']) {
        format!("\"{}\"", name.replace('"', "\"\""))
    } else {
        name.into_owned()
    }
}

/// Runs a call of the workbook's library, which panics when it cannot write its temporary file.
fn guarded<T>(call: impl FnOnce() -> Result<T, XlsxError>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| io::Error::other(error.to_string())),
        Err(_) => Err(io::Error::other(
            "cannot write a temporary file in the same folder: check the free space of that disk",
        )),
    }
}

/// A workbook that begins another sheet whenever one is full. Its rows wait in unnamed files, not in memory.
struct Sheets {
    workbook: Workbook,
    name: &'static str,
    /// Names and widths.
    columns: Vec<(String, u8)>,
    text: Format,
    yuan: Format,
    rows_max: u32,
    /// Rows on the last sheet.
    rows: u32,
}

impl Sheets {
    /// Begins a workbook whose rows wait in `folder`: the system's temporary folder may be memory.
    fn new(folder: &Path, layout: Layout, rows_max: u32) -> Result<Sheets, XlsxError> {
        let mut workbook = Workbook::new();
        workbook.set_tempdir(folder)?;
        let text = Format::new().set_num_format(TEXT_FORMAT);
        let yuan = Format::new().set_num_format(YUAN_FORMAT);
        let columns = layout.columns.iter().map(|column| (column.name.to_owned(), column.width)).collect();
        let mut sheets = Sheets { workbook, name: layout.sheet, columns, text, yuan, rows_max, rows: 0 };
        sheets.begin_sheet()?;
        Ok(sheets)
    }

    fn begin_sheet(&mut self) -> Result<(), XlsxError> {
        let name = match self.workbook.worksheets_mut().len() {
            0 => self.name.to_owned(),
            full => format!("{} {}", self.name, full + 1),
        };
        let sheet = self.workbook.add_worksheet_with_constant_memory()?;
        sheet.set_name(name)?;
        sheet.set_freeze_panes(1, 0)?;
        let bold = Format::new().set_bold();
        for (column, (name, width)) in (0..).zip(&self.columns) {
            sheet.set_column_width(column, *width)?;
            sheet.write_string_with_format(0, column, name.as_str(), &bold)?;
        }
        self.rows = 0;
        Ok(())
    }

    fn add(&mut self, cells: &[Cell<'_>]) -> Result<(), XlsxError> {
        if self.rows == self.rows_max {
            self.begin_sheet()?;
        }
        self.rows += 1;
        let row = self.rows;
        let sheet: &mut Worksheet =
            self.workbook.worksheets_mut().last_mut().expect("it begins with a sheet");
        for (column, cell) in (0..).zip(cells) {
            match *cell {
                Cell::Text(text) | Cell::Own(text) => {
                    sheet.write_string_with_format(row, column, text, &self.text)?
                }
                Cell::Number(number) => sheet.write_number(row, column, exact(number)?)?,
                Cell::SignedFen(fen) => sheet.write_number(row, column, signed(fen)?)?,
                Cell::SignedYuan(fen) => {
                    sheet.write_number_with_format(row, column, signed(fen)? / FEN_PER_YUAN, &self.yuan)?
                }
                Cell::Yuan(fen) => sheet.write_number_with_format(
                    row,
                    column,
                    exact(fen.get())? / FEN_PER_YUAN,
                    &self.yuan,
                )?,
            };
        }
        Ok(())
    }
}

/// Returns a number as the float that a cell holds, unless a spreadsheet would round it.
fn exact(number: u64) -> Result<f64, XlsxError> {
    if number > EXACT_MAX {
        return Err(XlsxError::ParameterError(format!("{number} has too many digits for a spreadsheet")));
    }
    Ok(number as f64)
}

fn signed(number: i64) -> Result<f64, XlsxError> {
    exact(number.unsigned_abs()).map(|size| if number < 0 { -size } else { size })
}

#[cfg(test)]
mod tests {
    use calamine::{Data, Reader, Xlsx, open_workbook};

    use super::*;

    const LAYOUT: Layout = Layout { sheet: "orders", columns: &[Column { name: "yuan", width: 9 }] };

    #[test]
    fn rows_beyond_a_full_sheet_go_to_the_next() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("orders.xlsx");
        let mut sheets = Sheets::new(dir.path(), LAYOUT, 2).expect("begun");
        (1..=5).for_each(|fen| sheets.add(&[Cell::Yuan(Fen::new(fen))]).expect("added"));
        sheets.workbook.save(&path).expect("saved");
        let mut workbook: Xlsx<_> = open_workbook(&path).expect("a workbook");
        assert_eq!(workbook.sheet_names(), ["orders", "orders 2", "orders 3"]);
        let sheets = workbook.worksheets().into_iter();
        let cells: Vec<String> = sheets
            .flat_map(|(_, range)| range.rows().flatten().map(Data::to_string).collect::<Vec<_>>())
            .collect();
        assert_eq!(cells, ["yuan", "0.01", "0.02", "yuan", "0.03", "0.04", "yuan", "0.05"]);
    }
}
