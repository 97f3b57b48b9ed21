//! Reads a table of payments as people save it: a bank's result, an export with its status filled in, or a
//! wallet's statement. The header names the columns, in English or Chinese and in any order.
//!
//! Invariant: a row with an order id is given to the caller or complained about, never skipped.

mod words;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;
use payment::payout::purse::OrderState;
use payment::reconcile::statement::Reference;
use sheet::grid::Grid;
use sheet::row::{Row, cell_name};
use world::UnixMs;
use world::disk::{Disk, RealDisk};
use world::text::{grouped, printable};

pub use self::words::Field;
use crate::error::{FinanceError, NO_HEADER, Result};

const COMPLAINTS_SHOWN_MAX: usize = 100;

/// The columns of a table. A bank may add its own column for a field that the export has.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Header(Vec<(usize, Field)>);

impl Header {
    fn of(row: &Row) -> Option<Header> {
        let header = Header(row.texts().filter_map(|(at, text)| Some((at, words::field(text)?))).collect());
        let has_content = [Field::Fen, Field::Yuan, Field::Status].into_iter().any(|field| header.has(field));
        (header.has(Field::Order) && has_content).then_some(header)
    }

    fn columns(&self, field: Field) -> impl Iterator<Item = usize> {
        self.0.iter().filter(move |(_, own)| *own == field).map(|(column, _)| *column)
    }

    fn has(&self, field: Field) -> bool {
        self.columns(field).next().is_some()
    }
}

/// A row of a file. Rows are ordered by sheet and line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowPlace {
    pub sheet: Option<Arc<str>>,
    pub line: usize,
    number: usize,
    header: Option<Arc<Header>>,
}

impl RowPlace {
    fn of(row: &Row, header: Option<&Arc<Header>>) -> RowPlace {
        RowPlace { sheet: row.sheet.clone(), line: row.line, number: row.number, header: header.cloned() }
    }

    /// Returns a complaint about the cell of the first of these fields that the table has.
    pub fn complaint(&self, fields: &[Field], message: impl Into<String>) -> Complaint {
        let column = fields.iter().find_map(|field| self.header.as_ref()?.columns(*field).next());
        self.at(column.unwrap_or(0), message)
    }

    fn at(&self, column: usize, message: impl Into<String>) -> Complaint {
        Complaint { place: self.clone(), column, message: message.into() }
    }
}

impl fmt::Display for RowPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {}", self.number)?;
        self.sheet.iter().try_for_each(|sheet| write!(f, " of the sheet {sheet:?}"))
    }
}

/// Something that is wrong with a cell, and what to do about it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Complaint {
    place: RowPlace,
    column: usize,
    message: String,
}

/// Fails with the first complaints, one a line, if there are any.
pub fn refuse(file: &str, mut complaints: Vec<Complaint>) -> Result<()> {
    if complaints.is_empty() {
        return Ok(());
    }
    complaints.sort();
    let show = |Complaint { place, column, message }: &Complaint| {
        let cell = cell_name(place.sheet.as_deref(), *column, place.number);
        printable(&format!("{file}:{}: cell {cell}: {message}", place.line))
    };
    let mut lines: Vec<String> = complaints.iter().take(COMPLAINTS_SHOWN_MAX).map(show).collect();
    if lines.len() < complaints.len() {
        lines.push(format!("{file}: and {} more", grouped((complaints.len() - lines.len()) as u64)));
    }
    Err(FinanceError::WrongCells(lines))
}

/// A row below a header. Its readers return `None` for a cell that is empty or has no column.
pub struct PaymentRow<'r> {
    row: &'r Row,
    header: &'r Header,
    pub place: RowPlace,
}

impl PaymentRow<'_> {
    /// Returns the order id or, if no column has one, the text that stands in its place.
    pub fn reference(&self) -> Reference {
        let columns = self.header.columns(Field::Order);
        let texts = columns.filter_map(|at| self.row.texts().find(|(column, _)| *column == at));
        let references = texts.map(|(_, text)| reference(text));
        references
            .min_by_key(|it| matches!(it, Reference::Other(_)))
            .unwrap_or(Reference::Other(String::new()))
    }

    /// Returns the status, which is `Open` if the cell is empty; `None` if the table has no such column.
    pub fn status(&self) -> Result<Option<OrderState>, Complaint> {
        let read = |column| self.row.text(column)?.map(words::status).transpose();
        let status = self.agreed(self.header.columns(Field::Status).map(|column| (column, read(column))))?;
        Ok(status.or(self.header.has(Field::Status).then_some(OrderState::Open)))
    }

    pub fn fen(&self) -> Result<Option<i64>, Complaint> {
        let in_fen = self.header.columns(Field::Fen).map(|column| (column, self.row.fen(column)));
        let in_yuan = self.header.columns(Field::Yuan).map(|column| (column, self.row.yuan(column)));
        self.agreed(in_fen.chain(in_yuan))
    }

    pub fn time(&self, zone: &TimeZone) -> Result<Option<UnixMs>, Complaint> {
        let read = |column| self.row.time(column, zone).map_err(|why| self.place.at(column, why)).transpose();
        self.header.columns(Field::Time).find_map(read).transpose()
    }

    /// Returns the payee, unless a bank has hidden a part of it, or a spreadsheet has rounded it.
    pub fn payee(&self) -> Option<String> {
        let is_rounded = |payee: &str| payee.contains("E+") && payee.replace(',', ".").parse::<f64>().is_ok();
        self.remark(Field::Payee).filter(|payee| !payee.contains("**") && !is_rounded(payee))
    }

    /// Returns the first text in the columns of a field.
    pub fn remark(&self, field: Field) -> Option<String> {
        self.header.columns(field).find_map(|column| self.row.text(column).ok()?).map(str::to_owned)
    }

    /// Returns the value of some cells, of which those that are not empty must be equal.
    fn agreed<T: PartialEq>(
        &self,
        cells: impl Iterator<Item = (usize, Result<Option<T>, String>)>,
    ) -> Result<Option<T>, Complaint> {
        let mut first: Option<(usize, T)> = None;
        for (column, value) in cells {
            let Some(value) = value.map_err(|why| self.place.at(column, why))? else { continue };
            match &first {
                None => first = Some((column, value)),
                Some((_, known)) if *known == value => {}
                Some((other, _)) => {
                    let other = cell_name(None, *other, self.place.number);
                    return Err(self
                        .place
                        .at(column, format!("it contradicts cell {other}; correct one of them")));
                }
            }
        }
        Ok(first.map(|(_, value)| value))
    }

    /// Refuses a quote that is not closed: it would swallow the next rows unnoticed.
    fn check_quotes(&self) -> Result<(), Complaint> {
        let has_order =
            |line: &str| line.split(|character: char| !character.is_ascii_alphanumeric()).any(is_order);
        // A user may choose any name. A payee that has swallowed rows differs from its order's.
        let is_payee = |column| self.header.columns(Field::Payee).any(|payee| payee == column);
        let mut cells = self.row.texts().filter(|(column, _)| !is_payee(*column));
        let Some((column, _)) = cells.find(|(_, text)| text.lines().skip(1).any(has_order)) else {
            return Ok(());
        };
        Err(self.place.at(column, "a quote opens here and swallows the next rows; close it, or remove it"))
    }

    /// Returns true for a sum, or a remark below the table.
    fn is_no_payment(&self) -> bool {
        let is_remark = self.row.texts().nth(1).is_none();
        !self.row.texts().any(|(_, text)| is_order(text)) && (is_remark || self.row.is_sum())
    }
}

/// Reads an id. Banks put a backtick or an apostrophe before it, so that spreadsheets leave it alone.
fn reference(text: &str) -> Reference {
    Reference::of(text.trim_start_matches(['`', '\'']))
}

fn is_order(text: &str) -> bool {
    matches!(reference(text), Reference::Order(_))
}

pub struct PaymentsFile {
    /// The path as the caller gave it.
    pub name: Arc<str>,
    pub grid: Grid,
}

/// The outcome of reading a file whose header was found.
pub struct Reading {
    pub has_status: bool,
    pub complaints: Vec<Complaint>,
}

/// Reads the bytes of a file.
pub fn load(path: &Path) -> Result<Vec<u8>> {
    RealDisk.read(path).map_err(|source| FinanceError::Load { path: path.to_owned(), source })
}

impl PaymentsFile {
    pub fn new(path: &Path, bytes: Vec<u8>) -> Result<PaymentsFile> {
        let name: Arc<str> = path.display().to_string().into();
        let grid =
            Grid::open(bytes).map_err(|source| FinanceError::Unreadable { file: name.clone(), source })?;
        Ok(PaymentsFile { name, grid })
    }

    /// Calls `see` with every row below a header, and collects its complaints.
    pub fn read(&self, see: &mut dyn FnMut(&PaymentRow<'_>) -> Result<(), Complaint>) -> Result<Reading> {
        let mut reading = Reading { has_status: false, complaints: Vec::new() };
        let mut has_header = false;
        let mut sheet = None;
        let mut current: Option<Arc<Header>> = None;
        let mut see_row = |row: &Row| {
            if row.sheet != sheet {
                sheet.clone_from(&row.sheet);
                current = None;
            }
            let order_column = row.texts().find(|(_, text)| is_order(text)).map(|(column, _)| column);
            if order_column.is_none()
                && let Some(header) = Header::of(row)
            {
                has_header = true;
                reading.has_status |= header.has(Field::Status);
                current = Some(Arc::new(header));
                return;
            }
            let place = RowPlace::of(row, current.as_ref());
            let Some(header) = &current else {
                return reading.complaints.extend(order_column.map(|column| place.at(column, NO_HEADER)));
            };
            let payment = PaymentRow { row, header, place };
            let seen = match (payment.check_quotes(), payment.reference(), order_column) {
                (Err(complaint), ..) => Err(complaint),
                (_, Reference::Other(_), Some(column)) => Err(payment
                    .place
                    .at(column, "the order id is not in its column; check the row's delimiters")),
                _ if payment.is_no_payment() => Ok(()),
                _ => see(&payment),
            };
            reading.complaints.extend(seen.err());
        };
        let read = self.grid.read(&|row| Header::of(row).is_some(), &mut see_row);
        read.map_err(|source| FinanceError::Unreadable { file: self.name.clone(), source })?;
        if !has_header {
            return Err(FinanceError::NoHeader { file: self.name.clone() });
        }
        Ok(reading)
    }
}
