//! The header of a table, the places below it, and complaints about them.

use std::fmt;
use std::sync::Arc;

use sheet::error::quoted;
use sheet::row::{Row, cell_name};
use world::text::{grouped, printable};

use crate::error::{FinanceError, Result};
use crate::profile::{Field, Profile};

const COMPLAINTS_SHOWN_MAX: usize = 100;
/// Complaints after which a reader keeps no more.
pub const COMPLAINTS_MAX: usize = 100_000;

/// The columns of a table. A bank may add its own column for a field that the export has.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Header {
    known: Vec<(usize, Field)>,
    /// The other columns, with their quoted names.
    pub unknown: Vec<(usize, String)>,
}

impl Header {
    pub fn of(row: &Row, profile: &Profile) -> Header {
        let mut header = Header::default();
        for (column, name) in row.texts() {
            match profile.field(name) {
                Some(field) => header.known.push((column, field)),
                None => header.unknown.push((column, quoted(name))),
            }
        }
        header
    }

    pub fn columns(&self, field: Field) -> impl Iterator<Item = usize> {
        self.known.iter().filter(move |(_, own)| *own == field).map(|(column, _)| *column)
    }

    pub fn field(&self, column: usize) -> Option<Field> {
        self.known.iter().find(|(own, _)| *own == column).map(|(_, field)| *field)
    }

    pub fn has_any(&self, fields: &[Field]) -> bool {
        self.known.iter().any(|(_, field)| fields.contains(field))
    }
}

/// A row of a file. Rows are ordered by sheet and line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowPlace {
    pub sheet: Option<Arc<str>>,
    pub line: usize,
    pub(crate) number: usize,
    header: Option<Arc<Header>>,
}

impl RowPlace {
    pub(crate) fn of(row: &Row, header: Option<&Arc<Header>>) -> RowPlace {
        RowPlace { sheet: row.sheet.clone(), line: row.line, number: row.number, header: header.cloned() }
    }

    /// Returns a complaint about the cell of the first of these fields that the table has.
    pub fn complaint(&self, fields: &[Field], message: impl Into<String>) -> Complaint {
        let column = fields.iter().find_map(|field| self.header.as_ref()?.columns(*field).next());
        self.at(column.unwrap_or(0), message)
    }

    pub(crate) fn at(&self, column: usize, message: impl Into<String>) -> Complaint {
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
        let least = if complaints.len() >= COMPLAINTS_MAX { "at least " } else { "" };
        lines.push(format!("{file}: and {least}{} more", grouped((complaints.len() - lines.len()) as u64)));
    }
    Err(FinanceError::WrongCells(lines))
}
