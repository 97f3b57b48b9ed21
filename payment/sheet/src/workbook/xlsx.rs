//! Streams the cells of an `.xlsx` workbook whose archive was measured.

mod dimension;
mod marks;
pub(super) mod rules;

use std::borrow::Cow;
use std::io::{BufReader, Cursor};

use calamine::{Reader, Xlsx};

use self::marks::Marks;
use super::archive::unreadable;
use super::merged::Range;
use super::meter::Survey;
use super::pattern::{Patterns, Style};
use super::tab::{Tab, content};
use super::xml::{self, Archive, attribute};
use crate::date::Epoch;
use crate::error::ReadError;
use crate::look::Runs;
use crate::row::Cell;

pub(super) struct Streamed<'a> {
    xlsx: Xlsx<Cursor<Cow<'a, [u8]>>>,
    archive: Archive<'a>,
    survey: Survey,
    /// Empty if no text has fonts of its own.
    shared_runs: Vec<Runs>,
    /// Empty if no conditional format strikes through.
    striking_formats: Vec<bool>,
    patterns: Patterns,
}

impl<'a> Streamed<'a> {
    pub fn open(bytes: &'a [u8], survey: Survey) -> Result<Streamed<'a>, ReadError> {
        let bytes = match survey.has_odd_dimension {
            true => Cow::Owned(dimension::renamed(bytes).map_err(unreadable)?),
            false => Cow::Borrowed(bytes),
        };
        let xlsx = Xlsx::new(Cursor::new(bytes.clone())).map_err(unreadable)?;
        let mut archive = Archive::new(Cursor::new(bytes)).map_err(unreadable)?;
        let shared_runs = match xml::index_of(&mut archive, "sharedStrings.xml").filter(|_| survey.has_runs) {
            Some(index) => marks::shared_runs(BufReader::new(archive.by_index(index).map_err(unreadable)?))?,
            None => Vec::new(),
        };
        let striking_formats =
            match xml::index_of(&mut archive, "styles.xml").filter(|_| survey.has_striking_rule) {
                Some(index) => {
                    rules::striking_formats(BufReader::new(archive.by_index(index).map_err(unreadable)?))?
                }
                None => Vec::new(),
            };
        let patterns = Patterns::new(epoch_of(&xlsx));
        Ok(Streamed { xlsx, archive, survey, shared_runs, striking_formats, patterns })
    }

    pub fn epoch(&self) -> Epoch {
        epoch_of(&self.xlsx)
    }

    pub fn tabs(&self) -> Vec<Tab> {
        self.xlsx.sheets_metadata().iter().map(Tab::of).collect()
    }

    pub fn cells(
        &mut self,
        tab: &str,
    ) -> Result<impl Iterator<Item = Result<(usize, Cell), ReadError>>, ReadError> {
        let mut values = self.xlsx.worksheet_cells_reader(tab).map_err(unreadable)?;
        let styles = values.styles().iter().map(|style| style_of(style, &mut self.patterns));
        let styles = styles.collect::<Result<Vec<Style>, ReadError>>()?;
        let index = part_of(&mut self.archive, tab).ok_or_else(|| unreadable("a sheet is missing"))?;
        let part = self.archive.by_index(index).map_err(unreadable)?;
        let mut marks = Marks::new(BufReader::new(part), &self.shared_runs);
        let is_calculated = !self.survey.awaits_calculation;
        let mut next = move || -> Result<Option<(usize, Cell)>, ReadError> {
            while let Some(stored) = values.next_cell_with_formula_metadata().map_err(unreadable)? {
                let mark = marks.next_mark()?;
                let Some((text, form)) = content(&stored.value, stored.formula.is_some()) else { continue };
                let (row, column) = stored.pos;
                let mut cell = Cell::new(column as usize, text, form);
                let style = styles.get(mark.style).cloned().unwrap_or_default();
                style.apply(&mut cell, mark.runs, is_calculated);
                cell.look.is_row_hidden = mark.is_row_hidden;
                cell.look.is_column_hidden = marks.is_column_hidden(cell.column);
                return Ok(Some((row as usize + 1, cell)));
            }
            Ok(None)
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }

    /// Returns the range around the cells that a conditional format can strike through.
    pub fn ruled(&mut self, tab: &str) -> Result<Option<Range>, ReadError> {
        if !self.survey.has_striking_rule {
            return Ok(None);
        }
        let index = part_of(&mut self.archive, tab).ok_or_else(|| unreadable("a sheet is missing"))?;
        let part = self.archive.by_index(index).map_err(unreadable)?;
        rules::struck_range(BufReader::new(part), &self.striking_formats)
    }

    pub fn merged(&mut self, name: &str) -> Result<Vec<Range>, ReadError> {
        if !self.survey.has_merged_cells {
            return Ok(Vec::new());
        }
        Ok(self.xlsx.merge_cells_by_sheet_name(name).map_err(unreadable)?.iter().map(Range::of).collect())
    }
}

fn epoch_of(xlsx: &Xlsx<Cursor<Cow<'_, [u8]>>>) -> Epoch {
    if xlsx.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 }
}

/// Follows the link from a sheet's name to its part.
fn part_of(archive: &mut Archive<'_>, tab: &str) -> Option<usize> {
    let mut link = None;
    xml::for_each(archive, "workbook.xml", "sheet", &mut |sheet| {
        if attribute(sheet, "name").as_deref() == Some(tab) {
            link = attribute(sheet, "id");
        }
    });
    let mut part = None;
    xml::for_each(archive, "workbook.xml.rels", "Relationship", &mut |relationship| {
        if attribute(relationship, "Id") == link {
            part = attribute(relationship, "Target");
        }
    });
    xml::index_of(archive, part?.replace('\\', "/").trim_start_matches(['.', '/']))
}

fn style_of(style: &calamine::Style, patterns: &mut Patterns) -> Result<Style, ReadError> {
    let is_struck = style.font.as_ref().is_some_and(|font| font.strikethrough);
    let pattern = match &style.number_format {
        Some(format) => patterns.get(format.format_id.unwrap_or(0), Some(&format.format_code))?,
        None => None,
    };
    Ok(Style { is_struck, pattern })
}
