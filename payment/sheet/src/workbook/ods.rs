//! Reads an OpenDocument workbook (`.ods`) whose archive was measured.
//!
//! calamine's reader knows neither merged cells nor hidden rows, and expands repeated cells up to 100 million.
//!
//! Invariant: an empty cell costs nothing, however often it is repeated. Every other counts against the limit.

mod styles;

use std::borrow::Cow;
use std::io::{BufRead, BufReader, Cursor};

use calamine::DataRef;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};

use self::styles::Styles;
use super::archive::unreadable;
use super::merged::Range;
use super::meter::too_large;
use super::pattern::show;
use super::tab::{CELL_BYTES, LoadedTab, Tab, content, days};
use super::xml::{self, Archive, attribute};
use crate::date::{Epoch, SECONDS_PER_DAY};
use crate::error::ReadError;
use crate::look::Runs;
use crate::row::{Cell, Form};

/// Elements within a sheet whose text is no value: comments and drawings.
const ASIDES: [&str; 4] = ["annotation", "frame", "custom-shape", "shapes"];

#[derive(Default)]
struct Document {
    tabs: Vec<LoadedTab>,
    memory_bytes: u64,
    memory_bytes_max: u64,
    styles: Styles,
    open_elements: usize,
    /// Depth within one of [`ASIDES`].
    aside_depth: usize,
    is_in_paragraph: bool,
    /// For each open span of text, whether it is struck through; `None` if its cell decides.
    spans: Vec<Option<bool>>,
    sheet: LoadedTab,
    columns: Vec<Columns>,
    rows_before: usize,
    /// The cells of the open group of conditional formats.
    rule_range: Option<Range>,
    row: OpenRow,
    cell: OpenCell,
}

/// Neighbouring columns that look alike.
struct Columns {
    /// Position of the first column behind them.
    end: usize,
    is_hidden: bool,
    /// True if their cells are struck through, unless these have a style of their own.
    is_struck: bool,
}

#[derive(Default)]
struct OpenRow {
    repeats: usize,
    is_struck: Option<bool>,
    is_hidden: bool,
    columns: usize,
    cells: Vec<Cell>,
}

#[derive(Default)]
struct OpenCell {
    repeats: usize,
    rows_spanned: usize,
    columns_spanned: usize,
    /// `None` if the cell has the style of its row or column.
    is_struck: Option<bool>,
    runs: Runs,
    is_formula: bool,
    /// The value of anything but a text.
    stored: Option<(String, Form)>,
    shown: String,
}

/// Returns the sheets; `None` if the archive is not an OpenDocument.
pub(super) fn read(bytes: &[u8], memory_bytes_max: u64) -> Result<Option<Vec<LoadedTab>>, ReadError> {
    let mut archive = Archive::new(Cursor::new(Cow::Borrowed(bytes))).map_err(unreadable)?;
    if archive.by_name("content.xml").is_err() {
        return Ok(None);
    }
    let mut document = Document { memory_bytes_max, ..Document::default() };
    for name in ["styles.xml", "content.xml"] {
        if let Ok(part) = archive.by_name(name) {
            document.read(BufReader::new(part))?;
        }
    }
    if document.tabs.is_empty() {
        return Err(unreadable("it has no sheet, or a password"));
    }
    Ok(Some(document.tabs))
}

impl Document {
    fn read(&mut self, part: impl BufRead) -> Result<(), ReadError> {
        let mut reader = xml::reader(part);
        let mut buffer = Vec::new();
        loop {
            buffer.clear();
            match reader.read_event_into(&mut buffer).map_err(unreadable)? {
                Event::Start(element) => self.start(&element)?,
                Event::End(element) => self.end(element.local_name().as_ref())?,
                Event::Text(text) => self.add_text(&text, 1)?,
                Event::GeneralRef(entity) => {
                    let name: &str = &entity;
                    self.add_text(&unescape(&format!("&{name};")).map_err(unreadable)?, 1)?;
                }
                Event::Eof if self.open_elements > 0 => return Err(unreadable("its end is missing")),
                Event::Eof => return Ok(()),
                _ => {}
            }
        }
    }

    fn start(&mut self, element: &BytesStart<'_>) -> Result<(), ReadError> {
        self.open_elements += 1;
        let local_name = element.local_name();
        let name: &str = local_name.as_ref();
        if self.aside_depth > 0 || ASIDES.contains(&name) {
            self.aside_depth += 1;
            return Ok(());
        }
        self.add_rule(name, element)?;
        let text_of = |key: &str| attribute(element, key).unwrap_or_default();
        let count_of = |key: &str| text_of(key).parse::<u32>().unwrap_or(1) as usize;
        let is_hidden = || ["collapse", "filter"].contains(&text_of("visibility").as_str());
        let is_struck = |key: &str| Some(self.styles.is_struck(&attribute(element, key)?) == Some(true));
        match name {
            "table" => {
                let is_visible = !self.styles.is_hidden(&text_of("style-name"));
                self.columns.clear();
                self.sheet.tab = Tab { name: text_of("name"), is_visible, has_cells: true };
                self.rows_before = 0;
                self.hold((size_of::<LoadedTab>() + self.sheet.tab.name.len()) as u64)?;
            }
            "table-column" => {
                let first = self.columns.last().map_or(0, |before| before.end);
                let end = first + repeats(element, "number-columns-repeated")?;
                let is_struck = is_struck("default-cell-style-name") == Some(true);
                self.columns.push(Columns { end, is_hidden: is_hidden(), is_struck });
                self.hold(CELL_BYTES)?;
            }
            "table-row" => {
                self.row.repeats = repeats(element, "number-rows-repeated")?;
                self.row.is_hidden = is_hidden();
                self.row.is_struck = is_struck("default-cell-style-name");
            }
            "table-cell" | "covered-table-cell" => {
                let is_formula = attribute(element, "formula").is_some();
                self.cell = OpenCell {
                    repeats: repeats(element, "number-columns-repeated")?,
                    rows_spanned: count_of("number-rows-spanned"),
                    columns_spanned: count_of("number-columns-spanned"),
                    is_struck: is_struck("style-name").or(self.row.is_struck),
                    runs: Runs::default(),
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
            "span" => {
                let outer = self.spans.last().copied().flatten();
                self.spans.push(self.styles.is_struck(&text_of("style-name")).or(outer));
            }
            _ => {
                let bytes = self.styles.start(element);
                self.hold(bytes)?;
            }
        }
        Ok(())
    }

    /// Notes the cells that a conditional format can strike through. The standard puts it into their style, and
    /// LibreOffice also behind the sheet.
    fn add_rule(&mut self, name: &str, element: &BytesStart<'_>) -> Result<(), ReadError> {
        let has_rule =
            |key: &str| attribute(element, key).is_some_and(|style| self.styles.has_striking_rule(&style));
        let columns_from = |first_column: usize, first_row: usize, rows: usize| {
            let last_column = first_column + repeats(element, "number-columns-repeated")? - 1;
            let last_row = (first_row - 1).saturating_add(rows);
            Ok::<_, ReadError>(Some(Range { first_row, last_row, first_column, last_column }))
        };
        let range = match name {
            "conditional-format" => {
                self.rule_range =
                    attribute(element, "target-range-address").and_then(|cells| Range::around(&cells));
                None
            }
            "condition" if self.styles.is_applied_struck(element) => self.rule_range,
            "table-column" if has_rule("default-cell-style-name") => {
                columns_from(self.columns.last().map_or(0, |before| before.end), 1, usize::MAX)?
            }
            "table-cell" if has_rule("style-name") => {
                columns_from(self.row.columns, self.rows_before + 1, self.row.repeats)?
            }
            _ => None,
        };
        self.sheet.ruled = Range::union(self.sheet.ruled, range);
        Ok(())
    }

    fn end(&mut self, name: &str) -> Result<(), ReadError> {
        self.open_elements = self.open_elements.saturating_sub(1);
        match name {
            _ if self.aside_depth > 0 => self.aside_depth -= 1,
            "p" => self.is_in_paragraph = false,
            "span" => {
                self.spans.pop();
            }
            // A merged cell hides what the cells below it hold.
            "covered-table-cell" => self.row.columns += self.cell.repeats,
            "table-cell" => self.end_cell()?,
            "table-row" => self.end_row()?,
            "table" => self.tabs.push(std::mem::take(&mut self.sheet)),
            _ => self.styles.end(name),
        }
        Ok(())
    }

    fn add_text(&mut self, text: &str, times: usize) -> Result<(), ReadError> {
        if self.is_in_paragraph && self.aside_depth == 0 {
            self.hold((text.len() * times) as u64)?;
            self.cell.shown.push_str(&text.repeat(times));
            if !text.trim().is_empty() {
                self.cell.runs.add(self.spans.last().copied().flatten());
            }
        }
        Ok(())
    }

    fn end_cell(&mut self) -> Result<(), ReadError> {
        let cell = std::mem::take(&mut self.cell);
        let first = self.row.columns;
        self.row.columns += cell.repeats;
        let number = self.rows_before + 1;
        if cell.rows_spanned > 1 || cell.columns_spanned > 1 {
            self.hold(CELL_BYTES)?;
            self.sheet.merged.push(Range {
                first_row: number,
                last_row: number + cell.rows_spanned.saturating_sub(1),
                first_column: first,
                last_column: first + cell.columns_spanned.saturating_sub(1),
            });
        }
        // A column that is too narrow shows no value.
        let is_cut = cell.shown.contains("###");
        let value = match content(&DataRef::SharedString(&cell.shown), false) {
            // An error is stored with the value 0.
            Some(error @ (_, Form::Error)) if !is_cut => Some(error),
            shown => cell.stored.or(shown),
        };
        let is_uncalculated = cell.is_formula && cell.shown.is_empty();
        let Some((text, form)) = value.or_else(|| content(&DataRef::Empty, is_uncalculated)) else {
            return Ok(());
        };
        let mut model = Cell::new(first, text, form);
        // Programs that do not format write no paragraph at all.
        if !is_cut && !cell.shown.is_empty() {
            show(&mut model, &cell.shown);
            model.look.has_local_marks = model.look.shown.is_some();
        }
        model.look.is_row_hidden = self.row.is_hidden;
        self.hold(memory_of(&model).saturating_mul(cell.repeats as u64))?;
        for column in first..self.row.columns {
            let columns = self.columns.get(self.columns.partition_point(|columns| columns.end <= column));
            let is_struck = cell.is_struck.unwrap_or(columns.is_some_and(|columns| columns.is_struck));
            let mut copy = Cell { column, ..model.clone() };
            copy.look.strike = cell.runs.strike(is_struck);
            copy.look.is_column_hidden = columns.is_some_and(|columns| columns.is_hidden);
            self.row.cells.push(copy);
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
        let row_bytes: u64 = row.cells.iter().map(memory_of).sum();
        let copies = row.repeats.saturating_sub(1) as u64;
        self.hold(row_bytes.saturating_mul(copies))?;
        for number in first..=self.rows_before {
            self.sheet.cells.extend(row.cells.iter().map(|cell| (number, cell.clone())));
        }
        Ok(())
    }

    fn hold(&mut self, bytes: u64) -> Result<(), ReadError> {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        if self.memory_bytes > self.memory_bytes_max {
            return Err(too_large(format!(
                "the workbook's cells need more than {} MiB",
                self.memory_bytes_max >> 20
            )));
        }
        Ok(())
    }
}

fn memory_of(cell: &Cell) -> u64 {
    CELL_BYTES + cell.text_bytes() as u64
}

/// Reads how often a row or a cell occurs. A guess would drop a row, or move values to other columns.
fn repeats(element: &BytesStart<'_>, key: &str) -> Result<usize, ReadError> {
    let Some(text) = attribute(element, key) else { return Ok(1) };
    let count = text.parse::<u32>().ok().filter(|count| *count > 0);
    count.map(|count| count as usize).ok_or_else(|| unreadable(format!("{key} is {text}")))
}

/// Returns a number or a text. Dates and times become the days that `.xlsx` stores.
fn stored_value(cell: &BytesStart<'_>, is_formula: bool) -> Option<(String, Form)> {
    match attribute(cell, "value-type")?.as_str() {
        "float" | "percentage" | "currency" => {
            content(&DataRef::Float(attribute(cell, "value")?.parse().ok()?), is_formula)
        }
        "date" => {
            let date = attribute(cell, "date-value")?;
            let Ok(moment) = date.parse::<DateTime>() else { return Some((date, Form::Text)) };
            Some(in_days(moment.duration_since(Epoch::Year1900.day_zero().into())))
        }
        "time" => Some(in_days(attribute(cell, "time-value")?.parse().ok()?)),
        _ => content(&DataRef::String(attribute(cell, "string-value")?), false),
    }
}

fn in_days(duration: SignedDuration) -> (String, Form) {
    (days(duration.as_secs_f64() / SECONDS_PER_DAY), Form::Date)
}
