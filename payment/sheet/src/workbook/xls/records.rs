//! Walks the records of an `.xls` workbook (BIFF5, BIFF8) for the looks of its cells, and for the memory that calamine
//! needs: it copies a shared text or formula into every cell that uses it.
//!
//! ```text
//!   record   type u16 | length u16 | data             numbers are little-endian
//!   cell     row u16 | column u16 | style u16 | ...
//! ```
//! It refuses the damage at which calamine would panic or drop cells. calamine refuses the rest afterwards.

use std::collections::{BTreeMap, BTreeSet};

use encoding_rs::GB18030;

use crate::date::Epoch;
use crate::look::Runs;
use crate::row::Cell;
use crate::workbook::merged::Range;
use crate::workbook::pattern::{Patterns, SHOWN_BYTES_MAX, Style};
use crate::workbook::tab::CELL_BYTES;

const FORMULA: u16 = 0x0006;
const END: u16 = 0x000a;
const DATE_SYSTEM: u16 = 0x0022;
const FONT: u16 = 0x0031;
const CONTINUE: u16 = 0x003c;
const COLUMNS: u16 = 0x007d;
const SHEET: u16 = 0x0085;
const NUMBERS: u16 = 0x00bd;
const RICH_TEXT_CELL: u16 = 0x00d6;
const STYLE: u16 = 0x00e0;
const MERGED_RANGES: u16 = 0x00e5;
const SHARED_TEXTS: u16 = 0x00fc;
const SHARED_TEXT_CELL: u16 = 0x00fd;
const RULE_GROUP: u16 = 0x01b0;
const RULE: u16 = 0x01b1;
const NUMBER: u16 = 0x0203;
const TEXT_CELL: u16 = 0x0204;
const ROW: u16 = 0x0208;
const ARRAY_FORMULA: u16 = 0x0221;
const SHORT_NUMBER: u16 = 0x027e;
const NUMBER_PATTERN: u16 = 0x041e;
const SHARED_FORMULA: u16 = 0x04bc;
const BEGIN: u16 = 0x0809;

/// The version of Excel 5 and 95, whose texts are in a code page.
const BIFF5: usize = 0x0500;
const BIFF5_PATTERN_AT: usize = 3;
/// Position of the characters in a cell's own text, or in BIFF8 of their flags.
const OWN_TEXT_AT: usize = 8;
const OWN_TEXT_LENGTH_AT: usize = 6;

const HEAD_BYTES: usize = 4;
const COLUMN_AT: usize = 2;
const STYLE_AT: usize = 4;
const TEXT_INDEX_AT: usize = 6;
const FONT_FLAGS_AT: usize = 2;
const ROW_FLAGS_AT: usize = 12;
const STYLE_PATTERN_AT: usize = 2;
const PATTERN_FLAGS_AT: usize = 4;
const COLUMN_WIDTH_AT: usize = 4;
const COLUMN_FLAGS_AT: usize = 8;
const COLUMNS_MAX: usize = 256;
const RANGE_BYTES: usize = 8;
/// Bytes of each style and value in a record of several numbers.
const STYLED_NUMBER_BYTES: usize = 6;
const IS_STRUCK: usize = 0x08;
const IS_ROW_HIDDEN: usize = 0x20;
const IS_COLUMN_HIDDEN: usize = 0x01;
/// No font has this number, so the later ones are off by one.
const SKIPPED_FONT: usize = 4;

const RULE_RANGE_AT: usize = 4;
const RULE_FLAGS_AT: usize = 6;
const RULE_PATTERN_FLAGS_AT: usize = 10;
const RULE_PATTERN_AT: usize = 12;
const RULE_HAS_PATTERN: usize = 1 << 25;
const RULE_HAS_FONT: usize = 1 << 26;
/// The number format of a rule is a code that begins with its size, not an id.
const RULE_HAS_CODE: usize = 0x01;
const RULE_FONT_STYLE_AT: usize = 68;
/// Position of the flags for the parts of that style which the rule leaves as they are.
const RULE_FONT_KEPT_AT: usize = 88;
const RULE_IS_STRUCK: usize = 0x80;

/// Bytes of the two counts before the shared texts.
const COUNTS_BYTES: usize = 8;
const IS_WIDE: usize = 0x01;
const HAS_PHONETICS: usize = 0x04;
const HAS_RUNS: usize = 0x08;
/// Memory for each byte of a record or character of a text, once it is decoded.
const GROWTH: usize = 3;
const SHEETS_MAX: usize = 1024;

/// The reason why a workbook is refused.
pub(super) enum Flaw {
    TooLarge,
    Damaged,
}

/// The looks of the cells of one sheet.
#[derive(Default)]
pub(super) struct Looks {
    hidden_rows: BTreeSet<usize>,
    hidden_columns: BTreeSet<usize>,
    /// The cells that are not plain, by row and column.
    styled: BTreeMap<(usize, usize), (Style, Runs)>,
    /// The range around the cells that a conditional format can strike through.
    pub ruled: Option<Range>,
}

#[derive(Clone, Copy)]
struct SharedText {
    characters: usize,
    runs: Runs,
}

/// The records before the first sheet.
#[derive(Default)]
struct Globals {
    is_biff5: bool,
    sheet_offsets: Vec<usize>,
    /// For each font, whether it is struck through.
    fonts: Vec<bool>,
    styles: Vec<Style>,
    texts: Vec<SharedText>,
}

impl Looks {
    pub fn apply(&self, row: usize, cell: &mut Cell) {
        if let Some((style, runs)) = self.styled.get(&(row, cell.column)) {
            // Programs that do not calculate give a formula an empty text in this format, never 0.
            style.apply(cell, *runs, true);
        }
        cell.look.is_row_hidden = self.hidden_rows.contains(&row);
        cell.look.is_column_hidden = self.hidden_columns.contains(&cell.column);
    }

    fn add_columns(&mut self, data: &[u8]) {
        let is_hidden = number::<u16>(data, COLUMN_FLAGS_AT) & IS_COLUMN_HIDDEN != 0;
        if is_hidden || number::<u16>(data, COLUMN_WIDTH_AT) == 0 {
            let last = number::<u16>(data, COLUMN_AT).min(COLUMNS_MAX);
            self.hidden_columns.extend(number::<u16>(data, 0)..=last);
        }
    }
}

/// Returns the looks of each sheet. `TooLarge` if the workbook needs more memory than `memory_bytes_max`.
pub(super) fn survey(stream: &[u8], memory_bytes_max: u64) -> Result<Vec<Looks>, Flaw> {
    let globals = Globals::read(stream, (memory_bytes_max / CELL_BYTES) as usize).ok_or(Flaw::TooLarge)?;
    let mut room = memory_bytes_max;
    let sheets = globals.sheet_offsets.iter().map(|offset| stream.get(*offset..).unwrap_or_default());
    sheets.map(|sheet| globals.survey_sheet(sheet, &mut room)).collect()
}

fn records(mut stream: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let (head, rest) = stream.split_at_checked(HEAD_BYTES)?;
        let (data, rest) = rest.split_at_checked(number::<u16>(head, size_of::<u16>()))?;
        stream = rest;
        Some((number::<u16>(head, 0) as u16, data))
    })
}

/// Reads a number as wide as `T`; 0 beyond the end of the data.
fn number<T>(data: &[u8], at: usize) -> usize {
    let bytes = data.get(at..at + size_of::<T>()).unwrap_or_default();
    bytes.iter().rfold(0, |number, byte| (number << u8::BITS) | usize::from(*byte))
}

fn is_struck(fonts: &[bool], font: usize) -> bool {
    fonts.get(font - usize::from(font > SKIPPED_FONT)) == Some(&true)
}

/// Sums up the runs of a text of this length. Each is its first character and its font.
fn runs_of(all: &[(usize, usize)], length: usize, fonts: &[bool]) -> Runs {
    let mut runs = Runs::default();
    if all.first().is_some_and(|(first, _)| *first > 0) {
        runs.add(None);
    }
    for (_, font) in all.iter().filter(|(first, _)| *first < length) {
        runs.add(Some(is_struck(fonts, *font)));
    }
    runs
}

/// Returns the range around the cells of a group of conditional formats.
fn range_of_rules(data: &[u8]) -> Range {
    let bound = |index: usize| number::<u16>(data, RULE_RANGE_AT + index * size_of::<u16>());
    Range { first_row: bound(0) + 1, last_row: bound(1) + 1, first_column: bound(2), last_column: bound(3) }
}

/// Returns true for the record of a conditional format that strikes through.
fn is_striking_rule(data: &[u8]) -> bool {
    let flags = number::<u32>(data, RULE_FLAGS_AT);
    let has_code = number::<u16>(data, RULE_PATTERN_FLAGS_AT) & RULE_HAS_CODE != 0;
    let pattern_bytes = match flags & RULE_HAS_PATTERN {
        0 => 0,
        _ if has_code => number::<u16>(data, RULE_PATTERN_AT),
        _ => size_of::<u16>(),
    };
    let font = RULE_PATTERN_AT + pattern_bytes;
    let style = number::<u32>(data, font + RULE_FONT_STYLE_AT);
    let kept = number::<u32>(data, font + RULE_FONT_KEPT_AT);
    flags & RULE_HAS_FONT != 0 && style & !kept & RULE_IS_STRUCK != 0
}

/// Reads the record of a number format, and returns its code.
fn code_of_pattern(data: &[u8], is_biff5: bool) -> Option<String> {
    if is_biff5 {
        return Some(GB18030.decode(data.get(BIFF5_PATTERN_AT..)?).0.into_owned());
    }
    let (flags, characters) = data.get(PATTERN_FLAGS_AT..)?.split_first()?;
    let code: Vec<u16> = match usize::from(*flags) & IS_WIDE {
        0 => characters.iter().copied().map(u16::from).collect(),
        _ => characters.chunks(size_of::<u16>()).map(|pair| number::<u16>(pair, 0) as u16).collect(),
    };
    Some(String::from_utf16_lossy(&code))
}

/// Returns the column and the style of each cell in a record.
fn styled_cells(kind: u16, data: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    let count = match kind {
        NUMBERS => data.len().saturating_sub(STYLE_AT) / STYLED_NUMBER_BYTES,
        FORMULA | NUMBER | SHORT_NUMBER | SHARED_TEXT_CELL | TEXT_CELL | RICH_TEXT_CELL => 1,
        _ => 0,
    };
    let first = number::<u16>(data, COLUMN_AT);
    (0..count).map(move |at| (first + at, number::<u16>(data, STYLE_AT + at * STYLED_NUMBER_BYTES)))
}

fn reserve(room: &mut u64, bytes: u64) -> Result<(), Flaw> {
    *room = room.checked_sub(bytes).ok_or(Flaw::TooLarge)?;
    Ok(())
}

impl Globals {
    fn read(stream: &[u8], texts_max: usize) -> Option<Globals> {
        let mut globals = Globals::default();
        let mut codes = BTreeMap::new();
        let mut patterns = Patterns::default();
        let mut records = records(stream).take_while(|(kind, _)| *kind != END).peekable();
        while let Some((kind, data)) = records.next() {
            match kind {
                BEGIN => globals.is_biff5 = number::<u16>(data, 0) == BIFF5,
                DATE_SYSTEM if number::<u16>(data, 0) != 0 => patterns = Patterns::new(Epoch::Year1904),
                SHEET => globals.sheet_offsets.push(number::<u32>(data, 0)),
                FONT => globals.fonts.push(number::<u16>(data, FONT_FLAGS_AT) & IS_STRUCK != 0),
                NUMBER_PATTERN => codes.extend(
                    code_of_pattern(data, globals.is_biff5).map(|code| (number::<u16>(data, 0), code)),
                ),
                STYLE => {
                    let is_struck = is_struck(&globals.fonts, number::<u16>(data, 0));
                    let id = number::<u16>(data, STYLE_PATTERN_AT);
                    let pattern = patterns.get(id as u32, codes.get(&id).map(String::as_str)).ok()?;
                    globals.styles.push(Style { is_struck, pattern });
                    if globals.styles.len() > usize::from(u16::MAX) {
                        return None;
                    }
                }
                SHARED_TEXTS => {
                    let more = std::iter::from_fn(|| Some(records.next_if(|(kind, _)| *kind == CONTINUE)?.1));
                    let mut texts = SharedTexts { data: data.get(COUNTS_BYTES..).unwrap_or_default(), more };
                    globals.texts =
                        std::iter::from_fn(|| texts.next_text(&globals.fonts)).take(texts_max).collect();
                }
                _ => {}
            }
        }
        (globals.sheet_offsets.len() <= SHEETS_MAX && globals.texts.len() < texts_max).then_some(globals)
    }

    /// Reads the runs behind the text of a cell that does not share it. Their numbers have one byte in BIFF5.
    fn own_runs(&self, data: &[u8]) -> Runs {
        let length = number::<u16>(data, OWN_TEXT_LENGTH_AT);
        let (text_bytes, width) = match number::<u8>(data, OWN_TEXT_AT) & IS_WIDE {
            _ if self.is_biff5 => (length, size_of::<u8>()),
            0 => (size_of::<u8>() + length, size_of::<u16>()),
            _ => (size_of::<u8>() + length * size_of::<u16>(), size_of::<u16>()),
        };
        let behind_count = data.get(OWN_TEXT_AT + text_bytes + width..).unwrap_or_default();
        let read = if self.is_biff5 { number::<u8> } else { number::<u16> };
        let runs = behind_count.chunks_exact(2 * width).map(|run| (read(run, 0), read(run, width)));
        runs_of(&runs.collect::<Vec<_>>(), length, &self.fonts)
    }

    fn survey_sheet(&self, sheet: &[u8], room: &mut u64) -> Result<Looks, Flaw> {
        let mut looks = Looks::default();
        let mut rule_range = None;
        let mut formulas = 0;
        let mut longest_shared_formula = 0;
        // A chart has a beginning and an end of its own.
        let mut depth = 0;
        for (kind, data) in records(sheet) {
            let row = number::<u16>(data, 0) + 1;
            let mut size = HEAD_BYTES + data.len();
            let mut runs = Runs::default();
            match kind {
                BEGIN => depth += 1,
                END if depth <= 1 => {
                    reserve(room, (formulas * longest_shared_formula * GROWTH) as u64)?;
                    return Ok(looks);
                }
                END => depth -= 1,
                ROW if number::<u16>(data, ROW_FLAGS_AT) & IS_ROW_HIDDEN != 0 => {
                    looks.hidden_rows.insert(row);
                }
                RULE_GROUP => rule_range = Some(range_of_rules(data)),
                RULE if is_striking_rule(data) => looks.ruled = Range::union(looks.ruled, rule_range),
                RICH_TEXT_CELL => runs = self.own_runs(data),
                COLUMNS => looks.add_columns(data),
                SHARED_TEXT_CELL => {
                    let text = self.texts.get(number::<u32>(data, TEXT_INDEX_AT)).ok_or(Flaw::Damaged)?;
                    size += text.characters;
                    runs = text.runs;
                }
                MERGED_RANGES if data.len() < size_of::<u16>() + number::<u16>(data, 0) * RANGE_BYTES => {
                    return Err(Flaw::Damaged);
                }
                FORMULA => formulas += 1,
                SHARED_FORMULA | ARRAY_FORMULA => {
                    longest_shared_formula = data.len().max(longest_shared_formula)
                }
                _ => {}
            }
            for (column, style) in styled_cells(kind, data) {
                let style = self.styles.get(style).cloned().unwrap_or_default();
                if style.is_struck || style.pattern.is_some() || runs != Runs::default() {
                    reserve(room, CELL_BYTES + SHOWN_BYTES_MAX as u64)?;
                    looks.styled.insert((row, column), (style, runs));
                }
            }
            reserve(room, (size * GROWTH) as u64)?;
        }
        // The sheet has no end, so its last rows may be missing.
        Err(Flaw::Damaged)
    }
}

/// The table of shared texts, which goes on in `more` records.
struct SharedTexts<'a, I> {
    data: &'a [u8],
    more: I,
}

impl<'a, I: Iterator<Item = &'a [u8]>> SharedTexts<'a, I> {
    /// Passes over one text. `fonts` tells which fonts are struck through.
    fn next_text(&mut self, fonts: &[bool]) -> Option<SharedText> {
        let length = self.take::<u16>()?;
        let mut flags = self.take::<u8>()?;
        let run_count = if flags & HAS_RUNS == 0 { 0 } else { self.take::<u16>()? };
        let phonetic_bytes = if flags & HAS_PHONETICS == 0 { 0 } else { self.take::<u32>()? };
        let mut left = length;
        loop {
            let width = if flags & IS_WIDE == 0 { size_of::<u8>() } else { size_of::<u16>() };
            let here = left.min(self.data.len() / width);
            self.skip(here * width)?;
            left -= here;
            if left == 0 {
                break;
            }
            // The next record says again how wide the characters are.
            self.data = self.more.next()?;
            flags = self.take::<u8>()?;
        }
        let runs = (0..run_count).map(|_| self.take::<u16>().zip(self.take::<u16>()));
        let runs = runs_of(&runs.collect::<Option<Vec<_>>>()?, length, fonts);
        self.skip(phonetic_bytes)?;
        Some(SharedText { characters: length, runs })
    }

    fn take<T>(&mut self) -> Option<usize> {
        while self.data.is_empty() {
            self.data = self.more.next()?;
        }
        let found = number::<T>(self.data, 0);
        self.skip(size_of::<T>())?;
        Some(found)
    }

    fn skip(&mut self, mut bytes: usize) -> Option<()> {
        while bytes > self.data.len() {
            bytes -= self.data.len();
            self.data = self.more.next()?;
        }
        self.data = &self.data[bytes..];
        Some(())
    }
}
