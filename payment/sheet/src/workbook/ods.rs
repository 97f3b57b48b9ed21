//! Reads an OpenDocument workbook (`.ods`) whose archive was measured.
//!
//! calamine's reader knows neither merged cells nor hidden rows, and expands repeated cells up to 100 million.
//!
//! Invariant: an empty cell costs nothing, however often it is repeated. Every other counts against the limit.

use std::collections::BTreeSet;
use std::io::{BufReader, Cursor};

use calamine::DataRef;
use jiff::SignedDuration;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};

use super::archive::unreadable;
use super::meter::too_large;
use super::tab::{CELL_BYTES, HeldTab, Tab, content, unit_in};
use super::xml::{self, Archive, attribute};
use crate::error::ReadError;
use crate::row::{Cell, Form};

const SECONDS_PER_DAY: f64 = 86_400.0;
/// Elements within a sheet whose text is no value: comments and drawings.
const ASIDES: [&str; 4] = ["annotation", "frame", "custom-shape", "shapes"];

#[derive(Default)]
struct Document {
    tabs: Vec<HeldTab>,
    held_bytes: u64,
    held_bytes_max: u64,
    /// The style that is being defined.
    style: String,
    hidden_styles: BTreeSet<String>,
    struck_styles: BTreeSet<String>,
    open_elements: usize,
    /// Depth within one of [`ASIDES`].
    aside_depth: usize,
    is_in_paragraph: bool,
    sheet: HeldTab,
    rows_before: usize,
    row: OpenRow,
    cell: OpenCell,
}

#[derive(Default)]
struct OpenRow {
    repeats: usize,
    is_hidden: bool,
    columns: usize,
    cells: Vec<Cell>,
}

#[derive(Default)]
struct OpenCell {
    repeats: usize,
    rows_spanned: usize,
    is_struck: bool,
    is_formula: bool,
    /// The value of anything but a text.
    stored: Option<(String, Form)>,
    shown: String,
}

/// Returns the sheets; `None` if the archive is not an OpenDocument.
pub(super) fn read(bytes: &[u8], held_bytes_max: u64) -> Result<Option<Vec<HeldTab>>, ReadError> {
    let mut archive = Archive::new(Cursor::new(bytes)).map_err(unreadable)?;
    let Ok(part) = archive.by_name("content.xml") else { return Ok(None) };
    let mut reader = xml::reader(BufReader::new(part));
    let mut document = Document { held_bytes_max, ..Document::default() };
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        match reader.read_event_into(&mut buffer).map_err(unreadable)? {
            Event::Start(element) => document.start(&element)?,
            Event::End(element) => document.end(element.local_name().as_ref())?,
            Event::Text(text) => document.add_text(&text, 1)?,
            Event::GeneralRef(entity) => {
                let name: &str = &entity;
                document.add_text(&unescape(&format!("&{name};")).map_err(unreadable)?, 1)?;
            }
            Event::Eof if document.tabs.is_empty() => {
                return Err(unreadable("it has no sheet, or a password"));
            }
            Event::Eof if document.open_elements > 0 => return Err(unreadable("its end is missing")),
            Event::Eof => return Ok(Some(document.tabs)),
            _ => {}
        }
    }
}

impl Document {
    fn start(&mut self, element: &BytesStart<'_>) -> Result<(), ReadError> {
        self.open_elements += 1;
        let local_name = element.local_name();
        let name: &str = local_name.as_ref();
        if self.aside_depth > 0 || ASIDES.contains(&name) {
            self.aside_depth += 1;
            return Ok(());
        }
        let text_of = |key: &str| attribute(element, key).unwrap_or_default();
        let count_of = |key: &str| text_of(key).parse::<u32>().unwrap_or(1) as usize;
        match name {
            "style" => {
                self.style = text_of("name");
                self.hold(CELL_BYTES + self.style.len() as u64)?;
            }
            "table-properties" if text_of("display") == "false" => {
                self.hidden_styles.insert(std::mem::take(&mut self.style));
            }
            "text-properties" if !["", "none"].contains(&text_of("text-line-through-style").as_str()) => {
                self.struck_styles.insert(std::mem::take(&mut self.style));
            }
            "table" => {
                let is_visible = !self.hidden_styles.contains(&text_of("style-name"));
                self.sheet.tab = Tab { name: text_of("name"), is_visible, has_cells: true };
                self.rows_before = 0;
                self.hold((size_of::<HeldTab>() + self.sheet.tab.name.len()) as u64)?;
            }
            "table-row" => {
                self.row.repeats = repeats(element, "number-rows-repeated")?;
                self.row.is_hidden = ["collapse", "filter"].contains(&text_of("visibility").as_str());
            }
            "table-cell" | "covered-table-cell" => {
                let is_formula = attribute(element, "formula").is_some();
                self.cell = OpenCell {
                    repeats: repeats(element, "number-columns-repeated")?,
                    rows_spanned: count_of("number-rows-spanned"),
                    is_struck: self.struck_styles.contains(&text_of("style-name")),
                    is_formula: is_formula && text_of("value-type") != "string",
                    stored: stored_value(element, is_formula),
                    shown: String::new(),
                };
            }
            "p" | "line-break" => {
                self.is_in_paragraph = true;
                self.add_text("\n", 1)?;
            }
            "s" | "tab" => self.add_text(" ", count_of("c"))?,
            _ => {}
        }
        Ok(())
    }

    fn end(&mut self, name: &str) -> Result<(), ReadError> {
        self.open_elements = self.open_elements.saturating_sub(1);
        match name {
            _ if self.aside_depth > 0 => self.aside_depth -= 1,
            "p" => self.is_in_paragraph = false,
            // A merged cell hides what the cells below it hold.
            "covered-table-cell" => self.row.columns += self.cell.repeats,
            "table-cell" => self.end_cell()?,
            "table-row" => self.end_row()?,
            "table" => self.tabs.push(std::mem::take(&mut self.sheet)),
            _ => {}
        }
        Ok(())
    }

    fn add_text(&mut self, text: &str, times: usize) -> Result<(), ReadError> {
        if self.is_in_paragraph && self.aside_depth == 0 {
            self.hold((text.len() * times) as u64)?;
            self.cell.shown.push_str(&text.repeat(times));
        }
        Ok(())
    }

    fn end_cell(&mut self) -> Result<(), ReadError> {
        let cell = std::mem::take(&mut self.cell);
        let first = self.row.columns;
        self.row.columns += cell.repeats;
        let value = match content(&DataRef::SharedString(&cell.shown), false) {
            // An error is stored with the value 0.
            Some(error @ (_, Form::Error)) if !cell.shown.contains("###") => Some(error),
            shown => cell.stored.or(shown),
        };
        let is_uncalculated = cell.is_formula && cell.shown.is_empty();
        let Some((text, form)) = value.or_else(|| content(&DataRef::Empty, is_uncalculated)) else {
            return Ok(());
        };
        self.hold((CELL_BYTES + text.len() as u64) * cell.repeats as u64)?;
        let number = self.rows_before + 1;
        let unit = if form == Form::Number { unit_in(&cell.shown) } else { None };
        for column in first..self.row.columns {
            self.row.cells.push(Cell { column, text: text.clone(), form });
            self.sheet.appearance.struck_cells.extend(cell.is_struck.then_some((number, column)));
            self.sheet.appearance.units.extend(unit.map(|unit| ((number, column), unit)));
        }
        if cell.rows_spanned > 1 {
            self.sheet.merged.insert((first, number), self.rows_before + cell.rows_spanned);
        }
        Ok(())
    }

    fn end_row(&mut self) -> Result<(), ReadError> {
        let row = std::mem::take(&mut self.row);
        let first = self.rows_before + 1;
        self.rows_before += row.repeats;
        if row.cells.is_empty() {
            return Ok(());
        }
        let row_bytes: u64 = row.cells.iter().map(|cell| CELL_BYTES + cell.text.len() as u64).sum();
        let copies = row.repeats.saturating_sub(1) as u64;
        self.hold(row_bytes.saturating_mul(copies))?;
        for number in first..=self.rows_before {
            self.sheet.cells.extend(row.cells.iter().map(|cell| (number, cell.clone())));
            self.sheet.appearance.hidden_rows.extend(row.is_hidden.then_some(number));
        }
        Ok(())
    }

    fn hold(&mut self, bytes: u64) -> Result<(), ReadError> {
        self.held_bytes = self.held_bytes.saturating_add(bytes);
        if self.held_bytes > self.held_bytes_max {
            return Err(too_large(format!(
                "the workbook's cells need more than {} MiB",
                self.held_bytes_max >> 20
            )));
        }
        Ok(())
    }
}

/// Reads how often a row or a cell occurs. A guess would drop a row, or move values to other columns.
fn repeats(element: &BytesStart<'_>, key: &str) -> Result<usize, ReadError> {
    let Some(text) = attribute(element, key) else { return Ok(1) };
    let count = text.parse::<u32>().ok().filter(|count| *count > 0);
    count.map(|count| count as usize).ok_or_else(|| unreadable(format!("{key} is {text}")))
}

/// Returns a number, a date in ISO 8601, or a time of day as the part of a day that `.xlsx` stores.
fn stored_value(cell: &BytesStart<'_>, is_formula: bool) -> Option<(String, Form)> {
    match attribute(cell, "value-type")?.as_str() {
        "float" | "percentage" | "currency" => {
            content(&DataRef::Float(attribute(cell, "value")?.parse().ok()?), is_formula)
        }
        "date" => {
            let date = attribute(cell, "date-value")?;
            let midnight = if date.contains('T') { "" } else { "T00:00:00" };
            Some((date + midnight, Form::Text))
        }
        "time" => {
            let since_midnight: SignedDuration = attribute(cell, "time-value")?.parse().ok()?;
            Some(((since_midnight.as_secs_f64() / SECONDS_PER_DAY).to_string(), Form::Date))
        }
        _ => content(&DataRef::String(attribute(cell, "string-value")?), false),
    }
}
