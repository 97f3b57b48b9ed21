//! Compares what a number format shows with what its cell stores.
//!
//! A format that only decorates, such as `¥#,##0.00`, raises no doubt. Floats only compare here; no value comes of them.

use super::numerals::in_digits;
use super::{Doubt, Meaning, Severity, other_unit};
use crate::cell::{Cell, Form};
use crate::date::SECONDS_PER_DAY;
use crate::error::{Fault, quoted};
use crate::number::{is_digits, is_scientific};

/// Signs behind a number, and the factors that they stand for. The minutes come first because 分 is in them.
const SCALES: [(&str, f64); 8] = [
    ("分钟", 1.0),
    ("亿", 1e8),
    ("億", 1e8),
    ("万", 1e4),
    ("萬", 1e4),
    ("千", 1e3),
    ("角", 0.1),
    ("分", 0.01),
];
const CURRENCIES: [&str; 7] = ["美元", "港", "USD", "HKD", "$", "€", "£"];
const PERCENT: f64 = 0.01;
/// Relative difference up to which two numbers are the same. A spreadsheet shows 15 digits.
const TOLERANCE: f64 = 1e-13;
/// Difference that a formula's noise can reach, far below a fen.
const NOISE: f64 = 1e-7;
/// Marks between groups of digits.
const GROUP_MARKS: [char; 6] = [',', '.', ' ', '\'', '\u{a0}', '\u{202f}'];
const SIXTY: u64 = 60;
const DAY_HOURS: u64 = 24;
const HALF_DAY_HOURS: u64 = 12;
const HALF_DAY_WORDS: [&str; 5] = ["am", "pm", "a.m", "p.m", "午"];
/// Characters at each end of an account that a message repeats.
const ACCOUNT_ENDS: usize = 3;

pub(super) fn doubt(cell: &Cell, meaning: Meaning) -> Option<Doubt> {
    let shown = cell.look.shown.as_deref()?;
    let stored = cell.text.parse::<f64>().ok().filter(|_| cell.is_number());
    let decimal_marks: &[char] = if cell.look.has_local_marks { &['.', ','] } else { &['.'] };
    let shows = |shown: &str, scale: f64, stored: f64| shows_number(shown, decimal_marks, scale, stored);
    let agrees = match (meaning, stored) {
        (Meaning::Quantity, None) => {
            digits_of(shown) == digits_of(&cell.text) && scale(shown) == scale(&cell.text)
        }
        (_, None) => false,
        (Meaning::Quantity, Some(stored)) => match in_digits(shown) {
            Some(digits) => shows(&digits, 1.0, stored),
            None => !shown.contains('%') && shows(shown, scale(shown), stored),
        },
        // A number above 1 is read as it is written, and a smaller one as a fraction.
        (Meaning::Percentage, Some(stored)) => {
            shows(shown, if shown.contains('%') && stored <= 1.0 { PERCENT } else { 1.0 }, stored)
        }
        (Meaning::Time, Some(stored)) => shows_clock(shown, stored),
        (Meaning::Text, Some(stored)) => {
            cell.form == Form::Date || (!shown.contains(char::is_alphabetic) && shows(shown, 1.0, stored))
        }
        (Meaning::Detail, Some(_)) if cell.form == Form::Date => true,
        (Meaning::Detail, Some(stored)) if !is_digits(&cell.text) => shows(shown, 1.0, stored),
        (Meaning::Account | Meaning::Detail, Some(_)) => shows_digits(&shown.replace('-', ""), &cell.text),
        (Meaning::Name | Meaning::Holder | Meaning::User | Meaning::ExportedUser, Some(_)) => {
            shows_digits(shown, &cell.text)
        }
    };
    if agrees {
        let is_foreign = meaning == Meaning::Quantity && CURRENCIES.iter().any(|sign| shown.contains(sign));
        return is_foreign.then(|| Doubt::warning(other_unit(shown)));
    }
    let severity = match meaning {
        Meaning::Text | Meaning::Percentage | Meaning::Time => Severity::Warning,
        _ => Severity::Refusal,
    };
    Some(Doubt { severity, fault: difference(shown, cell, meaning) })
}

fn difference(shown: &str, cell: &Cell, meaning: Meaning) -> Fault {
    let (shown, stored) = match (meaning, cell.text.parse::<f64>()) {
        (Meaning::Account, _) => (masked(shown), masked(&cell.text)),
        (Meaning::Time, Ok(days)) if cell.is_number() => {
            let [hours, minutes, seconds] = clock(days);
            (quoted(shown), quoted(&format!("{hours}:{minutes:02}:{seconds:02}")))
        }
        _ => (quoted(shown), quoted(&cell.text)),
    };
    let (hint, chinese_hint) = match meaning {
        Meaning::Quantity | Meaning::Percentage | Meaning::Time => (
            "choose a format that shows the whole value, or type the one that you mean",
            "请改用能显示完整数值的格式，或重新填写",
        ),
        _ => (
            "format the column as text, then type the one that you mean",
            "请把这一列设为文本格式，再填写正确的内容",
        ),
    };
    Fault::new(format!("is shown as {shown}, but stored as {stored}"), hint)
        .zh(format!("显示为 {shown}，实际保存的是 {stored}"), chinese_hint)
}

/// Quotes only the ends of an account, which must not reach a log.
fn masked(account: &str) -> String {
    let characters: Vec<char> = account.chars().collect();
    if characters.len() <= 2 * ACCOUNT_ENDS {
        return quoted(account);
    }
    let start = String::from_iter(&characters[..ACCOUNT_ENDS]);
    let end = String::from_iter(&characters[characters.len() - ACCOUNT_ENDS..]);
    quoted(&format!("{start}…{end}"))
}

fn digits_of(text: &str) -> String {
    text.chars().filter(char::is_ascii_digit).collect()
}

fn scale(shown: &str) -> f64 {
    SCALES.iter().find(|(sign, _)| shown.contains(sign)).map_or(1.0, |(_, factor)| *factor)
}

/// Returns true if the number in a text, times `scale`, is the size of `stored`. Any of the decimal marks will do.
fn shows_number(shown: &str, decimal_marks: &[char], scale: f64, stored: f64) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();
    // Accountants show zero as a dash.
    let (Some(first), Some(last)) = (shown.find(is_digit), shown.rfind(is_digit)) else {
        return stored == 0.0;
    };
    let first = first - usize::from(shown[..first].ends_with(['.', ',']));
    let size = stored.abs();
    decimal_marks.iter().any(|&decimal_mark| {
        let mut number = shown[first..=last].to_owned();
        number.retain(|character| character == decimal_mark || !GROUP_MARKS.contains(&character));
        let number = number.replace(decimal_mark, ".").parse::<f64>();
        number.is_ok_and(|number| (number * scale - size).abs() <= NOISE.max(size * TOLERANCE))
    })
}

/// Returns true if a text shows these digits and no others, perhaps in groups or with decimals that are zero.
fn shows_digits(shown: &str, digits: &str) -> bool {
    let is_same = |shown: &str| shown.replace(GROUP_MARKS, "") == digits;
    let has_zero_decimals =
        |(whole, decimals): (&str, &str)| is_same(whole) && decimals.trim_matches('0').is_empty();
    // Nobody takes `1.38E+10` for another id.
    is_same(shown) || shown.rsplit_once(['.', ',']).is_some_and(has_zero_decimals) || is_scientific(shown)
}

/// Returns the hours, minutes and seconds in a number of days.
fn clock(days: f64) -> [u64; 3] {
    let seconds = (days.fract() * SECONDS_PER_DAY).round() as u64;
    [seconds / SIXTY / SIXTY, seconds / SIXTY % SIXTY, seconds % SIXTY]
}

/// Returns false if a text shows another time of day than is stored, as `mm:ss` does, or nothing at all.
fn shows_clock(shown: &str, days: f64) -> bool {
    let mut words = shown.split(|character: char| !character.is_ascii_digit() && character != ':');
    let Some(word) = words.find(|word| word.contains(':')) else { return !shown.is_empty() };
    let mut parts =
        word.split(':').filter(|part| is_digits(part)).filter_map(|part| part.parse::<u64>().ok());
    let [hours, minutes, seconds] = clock(days);
    let folded = shown.to_lowercase();
    let dial =
        if HALF_DAY_WORDS.iter().any(|word| folded.contains(word)) { HALF_DAY_HOURS } else { DAY_HOURS };
    parts.next().is_some_and(|shown| shown % dial == hours % dial)
        && parts.next() == Some(minutes)
        && parts.next().unwrap_or(0) == seconds
}
