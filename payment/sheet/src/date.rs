//! Dates as people and spreadsheets write them: with the year first, with a month name, or as a workbook's
//! day number.
//!
//! Invariant: `01/02/2027` is always rejected, because it is ambiguous.

use std::ops::RangeInclusive;

use jiff::Span;
use jiff::civil::{Date, date};

use crate::number::is_digits;
use crate::words::folded;

/// Years in which a workbook's number is taken for a day. Outside them it is some other number.
const PLAUSIBLE_YEARS: RangeInclusive<i16> = 1990..=2100;
pub(crate) const SECONDS_PER_DAY: f64 = 86_400.0;
const YEAR_DIGITS: usize = 4;
const MONTH_DIGITS: usize = 2;
/// Digits of `20270120`.
const COMPACT_DIGITS: usize = 8;
const FORMATS_WITH_NAMES: [&str; 6] =
    ["%Y %b %d", "%d %b %Y", "%b %d %Y", "%Y %B %d", "%d %B %Y", "%B %d %Y"];

/// The date system of a workbook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Epoch {
    Year1900,
    Year1904,
}

impl Epoch {
    pub(crate) fn day_zero(self) -> Date {
        match self {
            // Not 31 December: this system counts a 29 February 1900.
            Epoch::Year1900 => date(1899, 12, 30),
            Epoch::Year1904 => date(1904, 1, 1),
        }
    }
}

/// Reads a workbook's number: days since its epoch, perhaps with a time of day, or `20270120`.
pub fn from_number(digits: &str, epoch: Epoch) -> Option<Date> {
    let days = digits.split('.').next()?;
    let day = match days.len() {
        COMPACT_DIGITS => from_text(digits)?,
        _ => {
            let since = Span::new().try_days(days.parse::<i64>().ok()?).ok()?;
            epoch.day_zero().checked_add(since).ok()?
        }
    };
    PLAUSIBLE_YEARS.contains(&day.year()).then_some(day)
}

/// Reads `2027-01-20`, `2027/1/20 9:30`, `2027.1.20`, `2027年1月20日`, `20270120` or `20 Jan 2027`.
pub fn from_text(text: &str) -> Option<Date> {
    let text = folded(text);
    let parts: Vec<&str> = without_time(&text)?.split(is_separator).filter(|part| !part.is_empty()).collect();
    match parts[..] {
        [compact] if compact.len() == COMPACT_DIGITS && is_digits(compact) => {
            let (year, rest) = compact.split_at(YEAR_DIGITS);
            let (month, day) = rest.split_at(MONTH_DIGITS);
            from_digits(year, month, day)
        }
        [year, month, day] if parts.iter().all(|part| is_digits(part)) => from_digits(year, month, day),
        [_, _, _] if parts.iter().any(|part| part.len() == YEAR_DIGITS && is_digits(part)) => {
            let words = parts.join(" ");
            let mut days = FORMATS_WITH_NAMES.iter().filter_map(|format| Date::strptime(format, &words).ok());
            days.find(|day| PLAUSIBLE_YEARS.contains(&day.year()))
        }
        _ => None,
    }
}

fn is_separator(character: char) -> bool {
    "-/., –年月日号".contains(character)
}

fn from_digits(year: &str, month: &str, day: &str) -> Option<Date> {
    if year.len() != YEAR_DIGITS {
        return None;
    }
    Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()
}

/// Cuts off a weekday and a time of day. `None` for a time in UTC other than midnight: in China it may be the next day.
fn without_time(text: &str) -> Option<&str> {
    let text = ["星期", "周"].iter().find_map(|word| text.split_once(word)).map_or(text, |(day, _)| day);
    let Some((before, minutes)) = text.split_once(':') else { return Some(text) };
    let day = before.trim_end_matches(|character: char| character.is_ascii_digit());
    let is_zero =
        |digits: &str| digits.chars().all(|character| !character.is_ascii_digit() || character == '0');
    if text.ends_with('z') && !(is_zero(&before[day.len()..]) && is_zero(minutes)) {
        return None;
    }
    day.strip_suffix([' ', 't', '日'])
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Option<Date> = Some(date(2027, 1, 20));

    #[test]
    fn every_usual_spelling_with_the_year_first_is_the_same_day() {
        let spellings = "2027-01-20|2027/1/20|2027.1.20|2027. 1. 20.|2027年1月20日|２０２７年０１月２０日|20270120|\
                         2027/1/20 9:30|2027-01-20T00:00:00.000Z|2027-01-20T23:00:00+08:00|2027年1月20日 星期三|\
                         2027-Jan-20|20 Jan 2027|January 20, 2027";
        for text in spellings.split('|') {
            assert_eq!(from_text(text), DAY, "{text}");
        }
    }

    #[test]
    fn what_names_two_days_or_none_is_refused() {
        for text in
            ["01/02/2027", "27/1/20", "20-Jan-27", "2027-02-30", "2027-01", "46407", "2027-01-19T16:00:00Z"]
        {
            assert_eq!(from_text(text), None, "{text}");
        }
    }

    #[test]
    fn a_number_counts_days_from_the_epoch_of_its_workbook() {
        assert_eq!(from_number("46407", Epoch::Year1900), DAY);
        assert_eq!(from_number("44945.75", Epoch::Year1904), DAY);
        assert_eq!(from_number("20270120", Epoch::Year1904), DAY);
        assert_eq!(from_number("2027.1", Epoch::Year1900), None);
    }
}
