//! Reads the cells of a workbook, one at a time: `.xlsx`, `.xls` or `.ods`.
//!
//! A file is measured before calamine takes any of it into memory. The cells of `.xlsx` are streamed, because
//! calamine's ranges would allocate the whole rectangle around them. The other formats are held, up to a limit.
//!
//! Invariants: numbers leave this module as decimal digits, and no amount is calculated with floats. Every cell
//! comes with its look, and none that a merged cell covers comes at all.

mod archive;
mod merged;
mod meter;
mod ods;
mod pattern;
mod tab;
mod xls;
mod xlsx;
mod xml;

pub(crate) use self::archive::Limits;
use self::archive::{COMPOUND_FILE_MAGIC, ZIP_MAGIC, unreadable};
use self::merged::Merged;
use self::tab::LoadedTab;
pub use self::tab::Tab;
use self::xlsx::Streamed;
use crate::date::Epoch;
use crate::error::ReadError;
use crate::row::Cell;

/// Memory for the shared texts and styles of a workbook whose reader keeps all cells too.
const MEMORY_BYTES_MAX: u64 = 96 << 20;

/// The cells of a sheet that hold something, each with the number of its row.
pub type Cells<'a> = Box<dyn Iterator<Item = Result<(usize, Cell), ReadError>> + 'a>;

/// A workbook that is within its limits.
pub struct Workbook<'a> {
    content: Content<'a>,
    epoch: Epoch,
}

enum Content<'a> {
    Streamed(Box<Streamed<'a>>),
    Loaded(Vec<LoadedTab>),
}

pub fn is_workbook(bytes: &[u8]) -> bool {
    bytes.starts_with(ZIP_MAGIC) || bytes.starts_with(COMPOUND_FILE_MAGIC)
}

impl<'a> Workbook<'a> {
    pub fn open(bytes: &'a [u8], unpacked_bytes_max: u64) -> Result<Workbook<'a>, ReadError> {
        let limits = Limits {
            unpacked_bytes_max,
            memory_bytes_max: MEMORY_BYTES_MAX,
            row_bytes: 0,
            rows_max: u64::MAX,
        };
        Workbook::within(bytes, limits)
    }

    pub(crate) fn within(bytes: &'a [u8], limits: Limits) -> Result<Workbook<'a>, ReadError> {
        if bytes.starts_with(COMPOUND_FILE_MAGIC) {
            let (tabs, epoch) = xls::read(bytes, limits.memory_bytes_max)?;
            return Ok(Workbook { content: Content::Loaded(tabs), epoch });
        }
        let survey = archive::measure(bytes, limits)?.survey;
        if let Some(tabs) = ods::read(bytes, limits.memory_bytes_max)? {
            return Ok(Workbook { content: Content::Loaded(tabs), epoch: Epoch::Year1900 });
        }
        let streamed = Streamed::open(bytes, survey)?;
        Ok(Workbook { epoch: streamed.epoch(), content: Content::Streamed(Box::new(streamed)) })
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn tabs(&self) -> Vec<Tab> {
        match &self.content {
            Content::Streamed(streamed) => streamed.tabs(),
            Content::Loaded(tabs) => tabs.iter().map(|loaded| loaded.tab.clone()).collect(),
        }
    }

    /// Returns the cells of a sheet.
    ///
    /// A workbook stores equal texts once, so a single row can be far larger than the file. A caller that gets
    /// single cells can stop within such a row.
    pub fn cells<'w>(&'w mut self, tab: &'w str) -> Result<Cells<'w>, ReadError> {
        let (ranges, ruled, cells): (_, _, Cells<'w>) = match &mut self.content {
            Content::Streamed(streamed) => {
                (streamed.merged(tab)?, streamed.ruled(tab)?, Box::new(streamed.cells(tab)?))
            }
            Content::Loaded(tabs) => {
                let held = find(tabs, tab)?;
                (held.merged.clone(), held.ruled, Box::new(held.cells.iter().cloned().map(Ok)))
            }
        };
        let mut merged = Merged::new(ranges);
        let mut uncovered = move |(row, mut cell): (usize, Cell)| {
            cell.look.has_striking_rule = ruled.is_some_and(|range| range.contains(row, cell.column));
            Some((row, merged.uncovered(row, cell)?))
        };
        Ok(Box::new(cells.filter_map(move |stored| stored.map(&mut uncovered).transpose())))
    }
}

fn find<'t>(tabs: &'t [LoadedTab], name: &str) -> Result<&'t LoadedTab, ReadError> {
    tabs.iter().find(|loaded| loaded.tab.name == name).ok_or_else(|| unreadable("a sheet is missing"))
}

#[cfg(test)]
mod tests;
