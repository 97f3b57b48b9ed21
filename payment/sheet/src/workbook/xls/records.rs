//! Walks the records of an `.xls` workbook (BIFF8) for hidden rows, struck cells, units, and the memory that
//! calamine needs: it copies a shared text or formula into every cell that uses it.
//!
//! ```text
//!   record   type u16 | length u16 | data             numbers are little-endian
//!   cell     row u16 | column u16 | style u16 | ...
//! ```
//! It refuses the damage at which calamine would panic or drop cells. calamine refuses the rest afterwards.

use std::collections::BTreeMap;

use crate::workbook::tab::{Appearance, CELL_BYTES, unit_of_format};

const FORMULA: u16 = 0x0006;
const END: u16 = 0x000a;
const FONT: u16 = 0x0031;
const CONTINUE: u16 = 0x003c;
const SHEET: u16 = 0x0085;
const NUMBERS: u16 = 0x00bd;
const STYLE: u16 = 0x00e0;
const MERGED_RANGES: u16 = 0x00e5;
const SHARED_TEXTS: u16 = 0x00fc;
const SHARED_TEXT_CELL: u16 = 0x00fd;
const NUMBER: u16 = 0x0203;
const TEXT_CELL: u16 = 0x0204;
const ROW: u16 = 0x0208;
const ARRAY_FORMULA: u16 = 0x0221;
const SHORT_NUMBER: u16 = 0x027e;
const NUMBER_PATTERN: u16 = 0x041e;
const SHARED_FORMULA: u16 = 0x04bc;
const BEGIN: u16 = 0x0809;

const HEAD_BYTES: usize = 4;
const COLUMN_AT: usize = 2;
const STYLE_AT: usize = 4;
const TEXT_INDEX_AT: usize = 6;
const FONT_FLAGS_AT: usize = 2;
const ROW_FLAGS_AT: usize = 12;
const STYLE_PATTERN_AT: usize = 2;
const PATTERN_FLAGS_AT: usize = 4;
/// The built-in number formats `0%` and `0.00%`, which no record defines.
const PERCENT_PATTERNS: [usize; 2] = [9, 10];
const RANGE_BYTES: usize = 8;
/// Bytes of each style and value in a record of several numbers.
const STYLED_NUMBER_BYTES: usize = 6;
const IS_STRUCK: usize = 0x08;
const IS_HIDDEN: usize = 0x20;
/// No font has this number, so the later ones are off by one.
const SKIPPED_FONT: usize = 4;

/// Bytes of the two counts before the shared texts.
const COUNTS_BYTES: usize = 8;
const IS_WIDE: usize = 0x01;
const HAS_PHONETICS: usize = 0x04;
const HAS_RUNS: usize = 0x08;
const RUN_BYTES: usize = 4;
/// Memory for each byte of a record or character of a text, once it is decoded.
const GROWTH: usize = 3;
const SHEETS_MAX: usize = 1024;

/// The reason why a workbook is refused.
pub(super) enum Flaw {
    TooLarge,
    Damaged,
}

struct Style {
    is_struck: bool,
    unit: Option<&'static str>,
}

/// The records before the first sheet.
#[derive(Default)]
struct Globals {
    sheet_offsets: Vec<usize>,
    styles: Vec<Style>,
    text_lengths: Vec<usize>,
}

/// Returns the appearance of each sheet. `TooLarge` if the workbook needs more memory than `held_bytes_max`.
pub(super) fn survey(stream: &[u8], held_bytes_max: u64) -> Result<Vec<Appearance>, Flaw> {
    let globals = Globals::read(stream, (held_bytes_max / CELL_BYTES) as usize).ok_or(Flaw::TooLarge)?;
    let mut room = held_bytes_max;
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

/// Reads the record of a number format, and returns the unit that it adds.
fn unit_of_pattern(data: &[u8]) -> Option<&'static str> {
    let (flags, characters) = data.get(PATTERN_FLAGS_AT..)?.split_first()?;
    let code: Vec<u16> = match usize::from(*flags) & IS_WIDE {
        0 => characters.iter().copied().map(u16::from).collect(),
        _ => characters.chunks(size_of::<u16>()).map(|pair| number::<u16>(pair, 0) as u16).collect(),
    };
    unit_of_format(Some(number::<u16>(data, 0) as u32), &String::from_utf16_lossy(&code))
}

/// Returns the column and the style of each cell in a record.
fn styled_cells(kind: u16, data: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    let count = match kind {
        NUMBERS => data.len().saturating_sub(STYLE_AT) / STYLED_NUMBER_BYTES,
        FORMULA | NUMBER | SHORT_NUMBER | SHARED_TEXT_CELL | TEXT_CELL => 1,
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
        let mut struck_fonts = Vec::new();
        let mut units = BTreeMap::from(PERCENT_PATTERNS.map(|id| (id, "%")));
        let mut records = records(stream).take_while(|(kind, _)| *kind != END).peekable();
        while let Some((kind, data)) = records.next() {
            match kind {
                SHEET => globals.sheet_offsets.push(number::<u32>(data, 0)),
                FONT => struck_fonts.push(number::<u16>(data, FONT_FLAGS_AT) & IS_STRUCK != 0),
                NUMBER_PATTERN => {
                    units.extend(unit_of_pattern(data).map(|unit| (number::<u16>(data, 0), unit)))
                }
                STYLE => {
                    let font = number::<u16>(data, 0);
                    let position = font - usize::from(font > SKIPPED_FONT);
                    let is_struck = struck_fonts.get(position) == Some(&true);
                    let unit = units.get(&number::<u16>(data, STYLE_PATTERN_AT)).copied();
                    globals.styles.push(Style { is_struck, unit });
                    if globals.styles.len() > usize::from(u16::MAX) {
                        return None;
                    }
                }
                SHARED_TEXTS => {
                    let more = std::iter::from_fn(|| Some(records.next_if(|(kind, _)| *kind == CONTINUE)?.1));
                    let mut texts = SharedTexts { data: data.get(COUNTS_BYTES..).unwrap_or_default(), more };
                    globals.text_lengths =
                        std::iter::from_fn(|| texts.next_length()).take(texts_max).collect();
                }
                _ => {}
            }
        }
        (globals.sheet_offsets.len() <= SHEETS_MAX && globals.text_lengths.len() < texts_max)
            .then_some(globals)
    }

    fn survey_sheet(&self, sheet: &[u8], room: &mut u64) -> Result<Appearance, Flaw> {
        let mut appearance = Appearance::default();
        let mut formulas = 0;
        let mut longest_shared_formula = 0;
        // A chart has a beginning and an end of its own.
        let mut depth = 0;
        for (kind, data) in records(sheet) {
            let row = number::<u16>(data, 0) + 1;
            let mut size = HEAD_BYTES + data.len();
            match kind {
                BEGIN => depth += 1,
                END if depth <= 1 => {
                    reserve(room, (formulas * longest_shared_formula * GROWTH) as u64)?;
                    return Ok(appearance);
                }
                END => depth -= 1,
                ROW if number::<u16>(data, ROW_FLAGS_AT) & IS_HIDDEN != 0 => {
                    appearance.hidden_rows.insert(row);
                }
                SHARED_TEXT_CELL => {
                    size += self.text_lengths.get(number::<u32>(data, TEXT_INDEX_AT)).ok_or(Flaw::Damaged)?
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
                let Some(&Style { is_struck, unit }) = self.styles.get(style) else { continue };
                if is_struck || unit.is_some() {
                    reserve(room, CELL_BYTES)?;
                }
                appearance.struck_cells.extend(is_struck.then_some((row, column)));
                appearance.units.extend(unit.map(|unit| ((row, column), unit)));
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
    /// Passes over one text, and returns its number of characters.
    fn next_length(&mut self) -> Option<usize> {
        let length = self.take::<u16>()?;
        let mut flags = self.take::<u8>()?;
        let runs = if flags & HAS_RUNS == 0 { 0 } else { self.take::<u16>()? };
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
        self.skip(runs * RUN_BYTES + phonetic_bytes)?;
        Some(length)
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
