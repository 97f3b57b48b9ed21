//! Number formats, such as `000` or `#,##0.00"元"`. The crate `ssfmt` renders them.
//!
//! Invariant: a format that cannot be rendered shows its own code, so its cell never passes for a plain one.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use ssfmt::ast::{DatePart, FormatPart};
use ssfmt::{DateSystem, FormatOptions, NumberFormat};

use super::meter::too_large;
use super::tab::days;
use crate::date::Epoch;
use crate::error::ReadError;
use crate::look::Runs;
use crate::row::{Cell, Form};
use crate::{time, words};

/// Bytes of a shown text that are kept.
pub(super) const SHOWN_BYTES_MAX: usize = 96;
/// Characters of a format, as in Excel.
const CODE_CHARACTERS_MAX: usize = 255;
/// Different formats in a workbook. Excel allows about 250.
const PATTERNS_MAX: usize = 2_048;
/// Decimals of a second in a format, as in Excel. ssfmt overflows at ten.
const SECOND_DECIMALS_MAX: u8 = 3;
const GENERAL: &str = "General";
const GENERAL_DIGITS: &str = "0.########";
/// Built-in formats that show the currency of the reader's locale, without and with decimals.
const WHOLE_CURRENCIES: [u32; 3] = [5, 6, 42];
const DECIMAL_CURRENCIES: [u32; 3] = [7, 8, 44];
/// Built-in formats of Chinese locales, which files do not define.
const CHINESE_DATES: [u32; 13] = [27, 28, 29, 30, 31, 36, 50, 51, 52, 53, 54, 57, 58];
const CHINESE_TIMES: [u32; 6] = [32, 33, 34, 35, 55, 56];
/// Position of the section for texts, after those for positive numbers, negative ones and zero.
const TEXT_SECTION: usize = 3;

/// A format that changes what a cell shows.
pub(super) struct Pattern {
    code: String,
    format: Option<NumberFormat>,
    /// The format for whole numbers, if it is another.
    whole_format: Option<NumberFormat>,
    options: FormatOptions,
}

/// The formats of a workbook, each parsed once.
#[derive(Default)]
pub(super) struct Patterns {
    by_code: BTreeMap<String, Rc<Pattern>>,
    options: FormatOptions,
}

/// The effect of a cell's style on its look.
#[derive(Clone, Default)]
pub(super) struct Style {
    pub is_struck: bool,
    pub pattern: Option<Rc<Pattern>>,
}

impl Style {
    /// Gives a cell its look. `is_calculated` is true if the formulas of its workbook have their results.
    pub fn apply(&self, cell: &mut Cell, runs: Runs, is_calculated: bool) {
        cell.look.strike = runs.strike(self.is_struck);
        if let Some(pattern) = &self.pattern {
            pattern.apply(cell, is_calculated);
        }
    }
}

impl Patterns {
    pub fn new(epoch: Epoch) -> Patterns {
        let date_system = match epoch {
            Epoch::Year1900 => DateSystem::Date1900,
            Epoch::Year1904 => DateSystem::Date1904,
        };
        Patterns {
            by_code: BTreeMap::new(),
            options: FormatOptions { date_system, ..FormatOptions::default() },
        }
    }

    /// Returns the format with this id and, if the file defines it, this code. `None` if it shows values as they are.
    pub fn get(&mut self, id: u32, code: Option<&str>) -> Result<Option<Rc<Pattern>>, ReadError> {
        let code = match code.filter(|code| !code.eq_ignore_ascii_case(GENERAL)) {
            _ if WHOLE_CURRENCIES.contains(&id) => "#,##0",
            _ if DECIMAL_CURRENCIES.contains(&id) => "#,##0.00",
            Some(code) => code,
            None if CHINESE_DATES.contains(&id) => "yyyy/m/d",
            None if CHINESE_TIMES.contains(&id) => "h:mm:ss",
            None => ssfmt::format_code_from_id(id).unwrap_or(GENERAL),
        };
        if [GENERAL, "@", ""].contains(&code) {
            return Ok(None);
        }
        if let Some(known) = self.by_code.get(code) {
            return Ok(Some(Rc::clone(known)));
        }
        if self.by_code.len() == PATTERNS_MAX {
            return Err(too_large(format!("the workbook has more than {PATTERNS_MAX} number formats")));
        }
        let pattern = Rc::new(Pattern::new(code, self.options.clone()));
        self.by_code.insert(code.to_owned(), Rc::clone(&pattern));
        Ok(Some(pattern))
    }
}

impl Pattern {
    fn new(code: &str, options: FormatOptions) -> Pattern {
        let is_short = code.chars().count() <= CODE_CHARACTERS_MAX;
        // ssfmt drops or misplaces the number of a `General` beside other parts, so it gets digits instead.
        let parse = |general: &str| parsed(&is_short.then(|| code.replace(GENERAL, general))?);
        let whole_format = code.contains(GENERAL).then(|| parse("0")).flatten();
        Pattern { code: kept(code).to_owned(), format: parse(GENERAL_DIGITS), whole_format, options }
    }

    fn apply(&self, cell: &mut Cell, is_calculated: bool) {
        let number = cell.text.parse::<f64>().ok();
        let shown = match (cell.form, number) {
            (Form::Number | Form::Date | Form::Uncalculated, Some(number)) => self.number(number),
            (Form::Text, _) => self.text(&cell.text),
            _ => None,
        };
        let Some(shown) = shown else { return };
        let is_date = self.format.as_ref().is_some_and(NumberFormat::is_date_format);
        let is_midnight = || is_calculated && time::of_day(&shown).is_some();
        if is_date && (cell.form == Form::Number || (cell.form == Form::Uncalculated && is_midnight())) {
            cell.form = Form::Date;
        }
        if let Some(number) = number.filter(|_| is_date && cell.form == Form::Date) {
            cell.text = days(number);
        }
        show(cell, &shown);
    }

    fn number(&self, number: f64) -> Option<String> {
        let whole_format = self.whole_format.as_ref().filter(|_| number.fract() == 0.0);
        let Some(format) = whole_format.or(self.format.as_ref()) else { return Some(self.code.clone()) };
        // ssfmt shows the number where a spreadsheet shows nothing.
        if self.code.starts_with(';') {
            return Some(String::new());
        }
        // The `M` of `0.00 RMB` is no month.
        let parts = &format.sections().first()?.parts;
        let mut before_date = parts.iter().take_while(|part| !part.is_date_part());
        if format.is_date_format() && before_date.any(|part| matches!(part, FormatPart::Digit(_))) {
            return None;
        }
        // `parsed` keeps out the formats at which ssfmt is known to panic; there may be more.
        let render = AssertUnwindSafe(|| format.try_format(number, &self.options).ok());
        Some(catch_unwind(render).ok().flatten().unwrap_or_else(|| self.code.clone()))
    }

    /// Renders a text. ssfmt does so only in formats of four sections.
    fn text(&self, text: &str) -> Option<String> {
        let sections = self.format.as_ref()?.sections();
        if self.code == ";;;" {
            return Some(String::new());
        }
        let last = sections.last().filter(|section| section.has_text_placeholder());
        let parts = &sections.get(TEXT_SECTION).or(last)?.parts;
        let pieces = parts.iter().filter_map(|part| match part {
            FormatPart::TextPlaceholder => Some(kept(text)),
            FormatPart::Literal(literal) | FormatPart::EscapedLiteral(literal) => Some(literal.as_str()),
            _ => None,
        });
        Some(pieces.collect::<String>()).filter(|shown| words::trimmed(shown) != words::trimmed(kept(text)))
    }
}

/// Parses a format, unless ssfmt would panic at it.
fn parsed(code: &str) -> Option<NumberFormat> {
    // ssfmt takes the first byte of such a code for a bracket.
    if !code.is_char_boundary(1) && code.trim_end().to_ascii_lowercase().ends_with("general") {
        return None;
    }
    let format = catch_unwind(|| NumberFormat::parse(code).ok()).ok()??;
    let is_too_fine = |part: &FormatPart| matches!(part, FormatPart::DatePart(DatePart::SubSecond(decimals)) if *decimals > SECOND_DECIMALS_MAX);
    let is_renderable = !format.sections().iter().flat_map(|section| &section.parts).any(is_too_fine);
    is_renderable.then_some(format)
}

/// Notes the text that a cell shows, unless it is the cell's value.
pub(super) fn show(cell: &mut Cell, shown: &str) {
    let shown = words::trimmed(shown);
    cell.look.shown = (shown != cell.text).then(|| kept(shown).into());
}

fn kept(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)]
}
