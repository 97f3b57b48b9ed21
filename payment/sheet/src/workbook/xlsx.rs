//! Streams the cells of an `.xlsx` workbook whose archive was measured.

use std::collections::BTreeSet;
use std::io::Cursor;

use calamine::{Reader, Style, Xlsx};

use super::archive::unreadable;
use super::tab::{self, Appearance, Merged, Tab, content};
use super::xml::{self, Archive, attribute};
use crate::date::Epoch;
use crate::error::ReadError;
use crate::row::Cell;

const ROWS_MAX: usize = 1 << 20;

pub(super) struct Streamed<'a> {
    bytes: &'a [u8],
    xlsx: Xlsx<Cursor<&'a [u8]>>,
    has_merged_cells: bool,
}

impl<'a> Streamed<'a> {
    pub fn open(bytes: &'a [u8], has_merged_cells: bool) -> Result<Streamed<'a>, ReadError> {
        let xlsx = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
        Ok(Streamed { bytes, xlsx, has_merged_cells })
    }

    pub fn epoch(&self) -> Epoch {
        if self.xlsx.has_1904_epoch() { Epoch::Year1904 } else { Epoch::Year1900 }
    }

    pub fn tabs(&self) -> Vec<Tab> {
        self.xlsx.sheets_metadata().iter().map(Tab::of).collect()
    }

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

    pub fn merged(&mut self, name: &str) -> Result<Merged, ReadError> {
        if !self.has_merged_cells {
            return Ok(Merged::new());
        }
        Ok(tab::merged(&self.xlsx.merge_cells_by_sheet_name(name).map_err(unreadable)?))
    }

    pub fn appearance(&mut self, tab: &str) -> Result<Appearance, ReadError> {
        let mut appearance = Appearance { hidden_rows: self.hidden_rows(tab)?, ..Appearance::default() };
        let mut reader = self.xlsx.worksheet_cells_reader(tab).map_err(unreadable)?;
        let looks: Vec<_> = reader.styles().iter().map(|style| (is_struck(style), unit(style))).collect();
        if looks.iter().all(|look| *look == (false, None)) {
            return Ok(appearance);
        }
        while let Some((cell, style)) = reader.next_cell_with_style_id().map_err(unreadable)? {
            let Some(&(is_struck, unit)) = looks.get(style) else { continue };
            if content(cell.get_value(), false).is_none() {
                continue;
            }
            let (row, column) = cell.get_position();
            let place = (row as usize + 1, column as usize);
            appearance.struck_cells.extend(is_struck.then_some(place));
            appearance.units.extend(unit.map(|unit| (place, unit)));
        }
        Ok(appearance)
    }

    /// Reads the attributes of the rows, which calamine does not show.
    fn hidden_rows(&self, tab: &str) -> Result<BTreeSet<usize>, ReadError> {
        let mut archive = Archive::new(Cursor::new(self.bytes)).map_err(unreadable)?;
        let mut hidden = BTreeSet::new();
        let Some(part) = part_of(&mut archive, tab) else { return Ok(hidden) };
        let mut number: usize = 0;
        xml::for_each(&mut archive, part.trim_start_matches(['.', '/']), "row", &mut |row| {
            let stated = attribute(row, "r").and_then(|digits| digits.parse().ok());
            number = stated.unwrap_or(number.saturating_add(1));
            let is_hidden = matches!(attribute(row, "hidden").as_deref(), Some("1" | "true"));
            let is_flat =
                attribute(row, "ht").is_some_and(|height| height.trim_matches(['0', '.']).is_empty());
            if (is_hidden || is_flat) && number <= ROWS_MAX {
                hidden.insert(number);
            }
        });
        Ok(hidden)
    }
}

/// Follows the link from a sheet's name to its part.
fn part_of(archive: &mut Archive<'_>, tab: &str) -> Option<String> {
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
    part
}

fn is_struck(style: &Style) -> bool {
    style.font.as_ref().is_some_and(|font| font.strikethrough)
}

fn unit(style: &Style) -> Option<&'static str> {
    let format = style.number_format.as_ref()?;
    tab::unit_of_format(format.format_id, &format.format_code)
}
