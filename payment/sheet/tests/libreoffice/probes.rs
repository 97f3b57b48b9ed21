//! Writes a workbook with one random cell in each row: an id, an account, an amount or a time, formatted at random.

use std::path::Path;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rust_xlsxwriter::{Format, Formula, Workbook, Worksheet, XlsxError};
use sheet::check::Meaning;

pub const COLUMN: usize = 1;
const AT: u16 = COLUMN as u16;
const ROWS: u32 = 800;
const COLUMN_WIDTH: f64 = 40.0;
/// Of so many workbooks, one has its column struck through, and one has it hidden.
const SEEDS_PER_COLUMN_MARK: u64 = 6;
const SECONDS_PER_DAY: u64 = 86_400;
/// 5 February 2027.
const DAY: f64 = 46_423.0;
/// The loss from adding times again and again, in days.
const DRIFT: f64 = 2e-9;
const MEANINGS: [Meaning; 4] = [Meaning::User, Meaning::Account, Meaning::Quantity, Meaning::Time];

const ID_FORMATS: &str = r##"General|@|0|0_ |0_);[Red]\(0\)|0.00|#,##0|000|000000|0000000000|0000\ 0000\ 0000|000\-0000|"U"0|"86"0|0"0"|0,|0%|;;;|0.00E+00|[<100]000;0|[Red]0|yyyy/m/d|#|?????|[$-804]General|"No."General|"9"General|General;General"##;
const TEXT_FORMATS: &str = r##"General|@|0|000000|0.00|"00"@|@"-01"|;;;|0;0;0;"X"@|0;0;0;@|_ * #,##0_ ;_ * \-#,##0_ ;_ * "-"_ ;_ @_ "##;
const AMOUNT_FORMATS: &str = r##"General|0|0.0|0.00|0.00_ |#,##0|#,##0.00|#,##0.00_);[Red]\(#,##0.00\)|"¥"#,##0.00;"¥"\-#,##0.00|[$¥-804]#,##0.00|_ "¥"* #,##0.00_ ;_ "¥"* \-#,##0.00_ ;_ "¥"* "-"??_ ;_ @_ |_ * #,##0.00_ ;_ * \-#,##0.00_ ;_ * "-"??_ ;_ @_ |0.00"元"|General"元"|0.00\ "RMB"|"RMB"\ 0.00|#.##|0.##|0,|0.0,|#,##0.00,,|0.00"万元"|0\.0,"万"|0"."0,"万"|0.00%|;;;|"1"0.00|0"00"|[>1000]0,;0.00|yyyy/m/d|h:mm|# ?/?|000000.00|[Blue]0.00|"¥"General|General;[Red]\-General|#,##0.000|0.00;;|#,##0.00\ [$CNY]"##;
const TIME_FORMATS: &str = r##"h:mm|h:mm:ss|hh:mm|h:mm AM/PM|mm:ss|yyyy/m/d\ h:mm|yyyy\-mm\-dd\ hh:mm:ss|m"月"d"日"\ h:mm|yyyy/m/d\ h:mm;@|[$-409]h:mm:ss\ AM/PM;@|;;;"##;

/// The look of a cell besides its text.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mark {
    None,
    Struck,
    Hidden,
    /// Another cell is merged over it.
    Covered,
}

#[derive(Debug)]
pub struct Probe {
    pub meaning: Meaning,
    /// The stored value: an id, fen, or the milliseconds since midnight.
    pub value: String,
    pub code: &'static str,
    pub mark: Mark,
    /// True for a time that is stored a moment too early.
    pub has_drift: bool,
    /// True if the cell is merged over the one below.
    covers_next: bool,
}

enum Stored {
    Number(f64),
    Text(String),
}

fn one_of(codes: &'static str, rng: &mut StdRng) -> &'static str {
    codes.split('|').collect::<Vec<_>>().choose(rng).expect("a format")
}

/// Returns a number of up to so many digits, often a round one.
fn number(digits_max: u32, rng: &mut StdRng) -> u64 {
    let digits = rng.random_range(1..=digits_max);
    let zeros = if rng.random() { rng.random_range(0..digits) } else { 0 };
    rng.random_range(1..10_u64.pow(digits - zeros)) * 10_u64.pow(zeros)
}

fn draw(rng: &mut StdRng) -> (Probe, Stored) {
    let meaning = *MEANINGS.choose(rng).expect("a meaning");
    let has_drift = meaning == Meaning::Time && rng.random_ratio(1, 4);
    let (value, codes, stored) = match meaning {
        Meaning::Quantity => {
            let fen = number(9, rng);
            (fen.to_string(), AMOUNT_FORMATS, Stored::Number(fen as f64 / 100.0))
        }
        Meaning::Time => {
            let step = *[1, 60, 3_600].choose(rng).expect("a step");
            let seconds = rng.random_range(0..SECONDS_PER_DAY / step) * step;
            let drift = if has_drift { DRIFT } else { 0.0 };
            let days = DAY + seconds as f64 / SECONDS_PER_DAY as f64 - drift;
            ((seconds * 1_000).to_string(), TIME_FORMATS, Stored::Number(days))
        }
        _ if rng.random() => {
            let id = number(12, rng);
            (id.to_string(), ID_FORMATS, Stored::Number(id as f64))
        }
        _ => {
            let id = format!("{:04}", number(12, rng));
            (id.clone(), TEXT_FORMATS, Stored::Text(id))
        }
    };
    (
        Probe { meaning, value, code: one_of(codes, rng), mark: Mark::None, has_drift, covers_next: false },
        stored,
    )
}

/// Writes one row. `column_mark` is that of the whole column, and `is_covered` tells of the cell above.
fn write_row(
    sheet: &mut Worksheet,
    row: u32,
    column_mark: Mark,
    is_covered: bool,
    rng: &mut StdRng,
) -> Result<Probe, XlsxError> {
    let (mut probe, stored) = draw(rng);
    let marks = [Mark::Struck, Mark::Hidden, Mark::Covered];
    let own_mark = if rng.random_ratio(1, 5) { *marks.choose(rng).expect("a mark") } else { Mark::None };
    let is_struck = [own_mark, column_mark].contains(&Mark::Struck);
    probe.mark = match own_mark {
        _ if is_covered => Mark::Covered,
        Mark::None => column_mark,
        Mark::Hidden if is_struck => Mark::Struck,
        mark => mark,
    };
    match own_mark {
        Mark::Covered if !is_covered => sheet.merge_range(row, 0, row, AT, "row", &Format::new())?,
        Mark::Hidden => sheet.set_row_hidden(row)?.write(row, 0, "row")?,
        _ => sheet.write(row, 0, "row")?,
    };
    probe.covers_next = probe.mark != Mark::Covered && row + 1 < ROWS && rng.random_ratio(1, 12);
    if probe.covers_next {
        sheet.merge_range(row, AT, row + 1, AT, "", &Format::new())?;
    }
    let plain = Format::new();
    let struck = Format::new().set_font_strikethrough();
    let format = if is_struck { &struck } else { &plain }.clone().set_num_format(probe.code);
    match stored {
        Stored::Text(text) if own_mark == Mark::Struck && rng.random() => {
            let mut runs = [(&struck, "440"), (&plain, text.as_str())];
            runs.rotate_left(rng.random_range(0..2));
            sheet.write_rich_string(row, AT, &runs)?
        }
        Stored::Text(text) if !is_struck && probe.code == "General" => {
            let (first, rest) = text.split_at(1);
            sheet.write_rich_string(row, AT, &[(&plain, first), (&Format::new().set_bold(), rest)])?
        }
        Stored::Text(text) => sheet.write_string_with_format(row, AT, text, &format)?,
        Stored::Number(number) if rng.random_ratio(1, 5) => {
            let formula = Formula::new(format!("={number}+0")).set_result(number.to_string());
            sheet.write_formula_with_format(row, AT, formula, &format)?
        }
        Stored::Number(number) => sheet.write_number_with_format(row, AT, number, &format)?,
    };
    Ok(probe)
}

/// Writes the workbook of a seed, and returns what each of its rows holds.
pub fn write(seed: u64, path: &Path) -> Vec<Probe> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet().set_column_width(AT, COLUMN_WIDTH).expect("a column");
    let column_mark = match seed % SEEDS_PER_COLUMN_MARK {
        1 => Mark::Struck,
        2 => Mark::Hidden,
        _ => Mark::None,
    };
    match column_mark {
        Mark::Struck => {
            sheet.set_column_format(AT, &Format::new().set_font_strikethrough()).expect("a column")
        }
        Mark::Hidden => sheet.set_column_hidden(AT).expect("a column"),
        Mark::None | Mark::Covered => sheet,
    };
    let mut probes: Vec<Probe> = Vec::new();
    for row in 0..ROWS {
        let is_covered = probes.last().is_some_and(|above| above.covers_next);
        probes.push(write_row(sheet, row, column_mark, is_covered, &mut rng).expect("a row"));
    }
    workbook.save(path).expect("saved");
    probes
}
