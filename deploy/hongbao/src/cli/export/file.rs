//! Writes the file of winners in one of three formats, one winner at a time.
//!
//! Invariant: until [`WinnersFile::publish`] returns, an existing file at that path is untouched.

use std::io::{self, BufWriter, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, OpError, Result};
use rust_xlsxwriter::{Format, Workbook, Worksheet, XlsxError};
use serde::Serialize;
use world::disk::{Disk, Draft, RealDisk};

use super::csv_text::cell;

struct Column {
    name: &'static str,
    /// Width in a workbook, in characters.
    width: u8,
}

const COLUMNS: [Column; 7] = [
    Column { name: "packet_id", width: 28 },
    Column { name: "user", width: 38 },
    Column { name: "amount_fen", width: 12 },
    Column { name: "sponsor", width: 24 },
    Column { name: "slot", width: 16 },
    Column { name: "state", width: 10 },
    Column { name: "opened_at", width: 31 },
];
/// Mark by which Excel and WPS know that a CSV file is UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";
/// Rows that a sheet can have below its head.
const SHEET_WINNERS_MAX: u32 = 1_048_575;
/// Number format that keeps a cell text, also when somebody edits it.
const TEXT_FORMAT: &str = "@";

#[derive(Clone, Debug, Serialize)]
pub(super) struct Winner<'a> {
    pub packet_id: String,
    pub user: String,
    pub amount_fen: u64,
    pub sponsor: &'a str,
    pub slot: &'a str,
    pub state: &'static str,
    pub opened_at: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileKind {
    Csv,
    Xlsx,
    JsonLines,
}

impl FileKind {
    /// Chooses the format by the extension of a path. Returns `Invalid` for an unknown one.
    pub fn of(path: &Path) -> Result<FileKind> {
        let ending = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
        match ending.as_str() {
            "csv" => Ok(FileKind::Csv),
            "xlsx" => Ok(FileKind::Xlsx),
            "jsonl" | "ndjson" => Ok(FileKind::JsonLines),
            _ => {
                let message = format!("--out {}: the name must end in .xlsx, .csv or .jsonl", path.display());
                Err(OpError::new(ErrorKind::Invalid, message))
            }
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
    JsonLines(BufWriter<Output>),
}

pub(super) struct WinnersFile {
    path: PathBuf,
    encoder: Encoder,
}

impl WinnersFile {
    pub fn create(path: &Path, kind: FileKind) -> Result<WinnersFile> {
        let encoder = Encoder::new(path, kind).context(ErrorKind::Other, writing(path))?;
        Ok(WinnersFile { path: path.to_owned(), encoder })
    }

    pub fn add(&mut self, winner: &Winner<'_>) -> Result<()> {
        self.encoder.add(winner).or_else(|error| Err(error).context(ErrorKind::Other, writing(&self.path)))
    }

    /// Puts the file in its place, durably.
    pub fn publish(self) -> Result<()> {
        self.encoder.publish().context(ErrorKind::Other, writing(&self.path))
    }
}

fn writing(path: &Path) -> String {
    format!("writing {}", path.display())
}

impl Encoder {
    fn new(path: &Path, kind: FileKind) -> io::Result<Encoder> {
        let mut output = BufWriter::new(Output(RealDisk.draft(path)?));
        Ok(match kind {
            FileKind::Csv => {
                write!(output, "{BYTE_ORDER_MARK}{}\r\n", COLUMNS.map(|column| column.name).join(","))?;
                let mut builder = csv::WriterBuilder::new();
                // All text is quoted: some spreadsheets also split at semicolons and tabs.
                builder.quote_style(csv::QuoteStyle::NonNumeric).terminator(csv::Terminator::CRLF);
                Encoder::Csv(Box::new(builder.from_writer(output)))
            }
            FileKind::Xlsx => {
                let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
                let sheets = guarded(|| Sheets::new(folder.unwrap_or(Path::new(".")), SHEET_WINNERS_MAX))?;
                Encoder::Xlsx(Box::new(sheets), output)
            }
            FileKind::JsonLines => Encoder::JsonLines(output),
        })
    }

    fn add(&mut self, winner: &Winner<'_>) -> io::Result<()> {
        match self {
            Encoder::Csv(writer) => Ok(writer.write_record([
                winner.packet_id.as_str(),
                &cell(&winner.user),
                &winner.amount_fen.to_string(),
                &cell(winner.sponsor),
                &cell(winner.slot),
                winner.state,
                &winner.opened_at,
            ])?),
            Encoder::Xlsx(sheets, _) => guarded(|| sheets.add(winner)),
            Encoder::JsonLines(output) => {
                serde_json::to_writer(&mut *output, winner)?;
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
            Encoder::JsonLines(output) => output,
        };
        let Output(draft) = output.into_inner().map_err(io::IntoInnerError::into_error)?;
        draft.publish()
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
    text: Format,
    winners_max: u32,
    /// Winners on the last sheet.
    winners: u32,
}

impl Sheets {
    /// Begins a workbook whose rows wait in `folder`: the system's temporary folder may be memory.
    fn new(folder: &Path, winners_max: u32) -> Result<Sheets, XlsxError> {
        let mut workbook = Workbook::new();
        workbook.set_tempdir(folder)?;
        let text = Format::new().set_num_format(TEXT_FORMAT);
        let mut sheets = Sheets { workbook, text, winners_max, winners: 0 };
        sheets.begin_sheet()?;
        Ok(sheets)
    }

    fn begin_sheet(&mut self) -> Result<(), XlsxError> {
        let name = match self.workbook.worksheets_mut().len() {
            0 => "winners".to_owned(),
            full => format!("winners {}", full + 1),
        };
        let sheet = self.workbook.add_worksheet_with_constant_memory()?;
        sheet.set_name(name)?;
        sheet.set_freeze_panes(1, 0)?;
        let bold = Format::new().set_bold();
        for (column, Column { name, width }) in (0..).zip(COLUMNS) {
            sheet.set_column_width(column, width)?;
            sheet.write_string_with_format(0, column, name, &bold)?;
        }
        self.winners = 0;
        Ok(())
    }

    fn add(&mut self, winner: &Winner<'_>) -> Result<(), XlsxError> {
        if self.winners == self.winners_max {
            self.begin_sheet()?;
        }
        self.winners += 1;
        let row = self.winners;
        let sheet: &mut Worksheet =
            self.workbook.worksheets_mut().last_mut().expect("it begins with a sheet");
        // A cell holds a float, and every u32 is one exactly. No planned packet is larger.
        let too_large =
            |_| XlsxError::ParameterError(format!("packet {} has an impossible amount", winner.packet_id));
        let amount_fen = u32::try_from(winner.amount_fen).map_err(too_large)?;
        sheet.write_string_with_format(row, 0, &winner.packet_id, &self.text)?;
        sheet.write_string_with_format(row, 1, &winner.user, &self.text)?;
        sheet.write_number(row, 2, amount_fen)?;
        sheet.write_string_with_format(row, 3, winner.sponsor, &self.text)?;
        sheet.write_string_with_format(row, 4, winner.slot, &self.text)?;
        sheet.write_string_with_format(row, 5, winner.state, &self.text)?;
        sheet.write_string_with_format(row, 6, &winner.opened_at, &self.text)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use calamine::{Data, Reader, Xlsx, open_workbook};
    use serde_json::Value;

    use super::*;

    const USERS: [&str; 8] =
        ["7", "1873459921034567681", "007", "=1+1", "'quoted", "张三", "a,\"b\";c\nd", " <spaced> & "];

    fn winner(user: &str) -> Winner<'static> {
        Winner {
            packet_id: "0a1b2c3d-1-00000000002a".to_owned(),
            user: user.to_owned(),
            amount_fen: 188,
            sponsor: "极光汽水",
            slot: "1-2",
            state: "credited",
            opened_at: "2016-02-07T20:00:00.000+08:00".to_owned(),
        }
    }

    fn begin(path: &Path, users: &[&str]) -> WinnersFile {
        let mut file = WinnersFile::create(path, FileKind::of(path).expect("a format")).expect("created");
        for user in users {
            file.add(&winner(user)).expect("written");
        }
        file
    }

    fn export(name: &str, users: &[&str]) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join(name);
        begin(&path, users).publish().expect("published");
        (dir, path)
    }

    #[test]
    fn a_csv_file_is_marked_as_utf8_and_guards_its_text() {
        let (_dir, path) = export("w.csv", &["1873459921034567681"]);
        let expected = "\u{feff}packet_id,user,amount_fen,sponsor,slot,state,opened_at\r\n\
            \"0a1b2c3d-1-00000000002a\",\"'1873459921034567681\",188,\"极光汽水\",\"'1-2\",\"credited\",\
            \"2016-02-07T20:00:00.000+08:00\"\r\n";
        assert_eq!(fs::read_to_string(path).expect("read"), expected);
    }

    #[test]
    fn ids_come_back_from_csv_without_one_leading_apostrophe() {
        let (_dir, path) = export("w.csv", &USERS);
        let records = csv::Reader::from_path(path).expect("opened").into_records();
        let cells: Vec<String> = records.map(|record| record.expect("a record")[1].to_owned()).collect();
        let users: Vec<&str> = cells.iter().map(|cell| cell.strip_prefix('\'').unwrap_or(cell)).collect();
        assert_eq!(users, USERS);
    }

    #[test]
    fn ids_are_strings_in_json_lines() {
        let (_dir, path) = export("w.jsonl", &USERS);
        let text = fs::read_to_string(path).expect("read");
        let user = |line| serde_json::from_str::<Value>(line).expect("JSON")["user"].take();
        assert_eq!(text.lines().map(user).collect::<Vec<_>>(), USERS);
    }

    #[test]
    fn ids_are_text_cells_in_a_workbook_and_amounts_are_numbers() {
        let (_dir, path) = export("w.XLSX", &USERS);
        let mut workbook: Xlsx<_> = open_workbook(path).expect("a workbook");
        let sheet = workbook.worksheet_range("winners").expect("its sheet");
        let users: Vec<Data> = sheet.rows().skip(1).map(|row| row[1].clone()).collect();
        assert_eq!(users, USERS.map(|user| Data::String(user.to_owned())));
        assert_eq!(sheet[(1, 2)], Data::Float(188.0));
        assert_eq!(sheet[(1, 3)], Data::String("极光汽水".to_owned()));
        assert!(workbook.worksheet_formula("winners").expect("its sheet").is_empty());
    }

    #[test]
    fn a_full_sheet_is_followed_by_another_with_the_same_head() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut sheets = Sheets::new(dir.path(), 2).expect("begun");
        for user in ["a", "b", "c", "d"] {
            sheets.add(&winner(user)).expect("written");
        }
        let bytes = sheets.workbook.save_to_buffer().expect("saved");
        let mut workbook = Xlsx::new(io::Cursor::new(bytes)).expect("a workbook");
        assert_eq!(workbook.sheet_names(), ["winners", "winners 2"]);
        let sheets = workbook.worksheets();
        let users: Vec<String> =
            sheets.iter().flat_map(|(_, sheet)| sheet.rows()).map(|row| row[1].to_string()).collect();
        assert_eq!(users, ["user", "a", "b", "user", "c", "d"]);
    }

    #[test]
    fn an_export_that_is_given_up_leaves_the_earlier_file_and_nothing_else() {
        for name in ["w.csv", "w.xlsx", "w.jsonl"] {
            let (dir, path) = export(name, &["earlier"]);
            let earlier = fs::read(&path).expect("read");
            drop(begin(&path, &USERS));
            assert_eq!(fs::read(&path).expect("read"), earlier);
            assert_eq!(RealDisk.list(dir.path()).expect("listed"), [name]);
        }
    }

    #[test]
    fn another_ending_is_refused() {
        for name in ["w.xls", "w.json", "w"] {
            assert_eq!(FileKind::of(Path::new(name)).expect_err(name).kind, ErrorKind::Invalid);
        }
    }
}
