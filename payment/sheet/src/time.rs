//! Times and durations as people write them, in cells, scripts and options.
//!
//! Invariant: a text denotes exactly one instant. It is refused if a clock change skips or repeats it, or if a
//! part of it would have to be ignored.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};
use world::UnixMs;

use crate::date;
use crate::number::is_digits;
use crate::words::folded;

const TEXT_BYTES_MAX: usize = 100;
/// Bytes of `2027-02-06`.
const ISO_DATE_BYTES: usize = 10;
/// Digits of `20270206201500`.
const COMPACT_DIGITS: usize = 14;
const HALF_DAY_HOURS: i64 = 12;
const DAY: SignedDuration = SignedDuration::from_hours(24);
/// Words for a part of the day, and the hours that each can mean.
const DAY_PARTS: [(&str, RangeInclusive<i64>); 8] = [
    ("am", 0..=11),
    ("pm", 12..=23),
    ("凌晨", 0..=6),
    ("早上", 4..=11),
    // A spreadsheet's 上午12:00 is midnight, and a person's is noon.
    ("上午", 1..=11),
    ("中午", 11..=13),
    ("下午", 12..=23),
    ("晚上", 17..=24),
];
const CHINESE_UNITS: [(&str, &str); 5] =
    [("天", "d"), ("小时", "h"), ("分钟", "m"), ("分", "m"), ("秒", "s")];

/// Reason why a text is not a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeError {
    Unreadable,
    NamedZone,
    LeapSecond,
    Skipped,
    Repeated,
    Before1970,
}

impl TimeError {
    /// Returns the end of a sentence that begins with the text.
    pub fn message(self) -> &'static str {
        match self {
            TimeError::Unreadable => "is not a time",
            TimeError::NamedZone => "names a time zone of its own",
            TimeError::LeapSecond => "is a leap second",
            TimeError::Skipped => "does not exist in this time zone: the clocks skip it",
            TimeError::Repeated => "happens twice in this time zone: the clocks are set back",
            TimeError::Before1970 => "is before 1970",
        }
    }

    pub fn hint(self) -> &'static str {
        match self {
            TimeError::Unreadable => "write it like 2016-02-07T19:00:00",
            TimeError::NamedZone => {
                "leave out the brackets: times are in the event's timezone unless they have an offset"
            }
            TimeError::LeapSecond => "use the second before or after it",
            TimeError::Skipped | TimeError::Repeated => {
                "write it with its offset, like 2016-02-07T19:00:00+08:00"
            }
            TimeError::Before1970 => "correct the year",
        }
    }
}

/// A time as it was written, before a time zone is applied.
pub(crate) enum Written {
    WithOffset(Timestamp),
    Local(DateTime),
    Day(Date),
}

/// Reads ISO 8601, `2027/2/5 24:00`, `2027年2月5日 晚上8点` or `20270205200000`. A time without an offset is in
/// `zone`. A date alone means the start of that day.
pub fn instant(text: &str, zone: &TimeZone) -> Result<UnixMs, TimeError> {
    match read(text)? {
        Written::WithOffset(at) => unix_ms(at),
        Written::Local(local) => in_zone(local, zone),
        Written::Day(day) => in_zone(day.into(), zone),
    }
}

/// Reads a date with a time, or the time of day that is nearest to `reference`. A date alone is refused: it could
/// mean the start of that day or its end.
pub fn near(text: &str, reference: UnixMs, zone: &TimeZone) -> Result<UnixMs, TimeError> {
    if let Some(since_midnight) = of_day(text) {
        return nearest(since_midnight, reference, zone).ok_or(TimeError::Unreadable);
    }
    match read(text)? {
        Written::Day(_) => Err(TimeError::Unreadable),
        Written::WithOffset(_) | Written::Local(_) => instant(text, zone),
    }
}

/// Reads `20:15:30`, `24:00`, `8:15 PM` or `下午3点半`, as the time since midnight.
pub fn of_day(text: &str) -> Option<SignedDuration> {
    let text = folded(text);
    let (clock, day_part) = split_day_part(text.trim());
    let clock = with_colons(clock);
    let (hour, rest) = clock.split_once(':')?;
    let is_plain = rest.split([':', '.']).all(is_digits) && !rest.contains(":60");
    if !is_digits(hour) || !is_plain {
        return None;
    }
    let mut hour = i64::from(hour.parse::<u8>().ok()?);
    if let Some(mut hours) = day_part {
        let is_on_dial = hour <= HALF_DAY_HOURS;
        hour = hours.find(|meant| *meant == hour || is_on_dial && (meant - hour) % HALF_DAY_HOURS == 0)?;
    }
    let past_the_hour: Time = format!("00:{rest}").parse().ok()?;
    let since_midnight = SignedDuration::from_hours(hour) + past_the_hour.duration_since(Time::midnight());
    (since_midnight <= DAY).then_some(since_midnight)
}

/// Reads `90` (seconds), `10m`, `1d 12h` or `30分钟`. A day has 24 hours.
pub fn duration(text: &str) -> Option<Duration> {
    let mut text = folded(text.trim());
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    for (word, unit) in CHINESE_UNITS {
        text = text.replace(word, unit);
    }
    let span: Span = text.parse().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Duration::try_from(signed).ok()
}

pub(crate) fn read(text: &str) -> Result<Written, TimeError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(TimeError::Unreadable);
    }
    let text = without_weekday(&folded(text));
    if text.contains('[') {
        return Err(TimeError::NamedZone);
    }
    if is_leap_second(&text) {
        return Err(TimeError::LeapSecond);
    }
    if let Some(day) = day_alone(&text) {
        return Ok(Written::Day(day));
    }
    // Tables show a space before the offset.
    if let Ok(at) = text.replace(" +", "+").replace(" -", "-").parse() {
        return Ok(Written::WithOffset(at));
    }
    let local = iso_local(&text).or_else(|| compact(&text)).or_else(|| day_and_time(&text));
    local.map(Written::Local).ok_or(TimeError::Unreadable)
}

pub(crate) fn unix_ms(at: Timestamp) -> Result<UnixMs, TimeError> {
    u64::try_from(at.as_millisecond()).map(UnixMs).map_err(|_| TimeError::Before1970)
}

fn in_zone(local: DateTime, zone: &TimeZone) -> Result<UnixMs, TimeError> {
    match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => {
            unix_ms(offset.to_timestamp(local).map_err(|_| TimeError::Unreadable)?)
        }
        AmbiguousOffset::Gap { .. } => Err(TimeError::Skipped),
        AmbiguousOffset::Fold { .. } => Err(TimeError::Repeated),
    }
}

fn nearest(since_midnight: SignedDuration, reference: UnixMs, zone: &TimeZone) -> Option<UnixMs> {
    let at = Timestamp::from_millisecond(i64::try_from(reference.0).ok()?).ok()?;
    let day = zone.to_datetime(at).date();
    let days = [day.yesterday(), Ok(day), day.tomorrow()].into_iter().flatten();
    let locals = days.filter_map(|day| DateTime::from(day).checked_add(since_midnight).ok());
    let times = locals.filter_map(|local| unix_ms(zone.to_timestamp(local).ok()?).ok());
    times.min_by_key(|at| at.0.abs_diff(reference.0))
}

/// Reads a date with nothing after it. [`date::from_text`] would drop a time, and all that follows a weekday.
fn day_alone(text: &str) -> Option<Date> {
    date::from_text(text).filter(|_| !text.contains([':', '周', '星']))
}

fn iso_local(text: &str) -> Option<DateTime> {
    // The parser would ignore an offset.
    let has_offset = text.get(ISO_DATE_BYTES..).is_some_and(|time| time.contains(['+', '-']));
    text.parse().ok().filter(|_| !has_offset)
}

fn compact(text: &str) -> Option<DateTime> {
    DateTime::strptime("%Y%m%d%H%M%S", text).ok().filter(|_| text.len() == COMPACT_DIGITS && is_digits(text))
}

fn day_and_time(text: &str) -> Option<DateTime> {
    text.match_indices([' ', 't', '日', '号']).find_map(|(at, separator)| {
        let midnight = DateTime::from(day_alone(&text[..at])?);
        let since_midnight = of_day(&text[at + separator.len()..])?;
        midnight.checked_add(since_midnight).ok()
    })
}

fn without_weekday(text: &str) -> String {
    let mut text = text.to_owned();
    for week in ["星期", "周"] {
        if !text.contains(week) {
            continue;
        }
        for day in "一二三四五六日天".chars() {
            text = text.replace(&format!("({week}{day})"), " ");
            text = text.replace(&format!("{week}{day}"), " ");
        }
    }
    text.trim().to_owned()
}

/// Splits `下午3:00` into `3:00` and the hours of the afternoon.
fn split_day_part(text: &str) -> (&str, Option<RangeInclusive<i64>>) {
    for (word, hours) in DAY_PARTS {
        if let Some(clock) = text.strip_prefix(word).or_else(|| text.strip_suffix(word)) {
            return (clock.trim(), Some(hours));
        }
    }
    (text, None)
}

/// Rewrites `8点`, `8点半` and `8时5分3秒` with colons.
fn with_colons(clock: &str) -> String {
    let Some((hour, rest)) = clock.split_once(['点', '时']) else { return clock.to_owned() };
    let (minutes, seconds) = match rest {
        "整" => ("0", "0"),
        "半" => ("30", "0"),
        _ => rest.split_once('分').unwrap_or((rest, "0")),
    };
    format!("{hour}:{minutes:0>2}:{:0>2}", seconds.trim_end_matches('秒'))
}

/// Returns true if the seconds are 60. jiff reads them as 59.
fn is_leap_second(text: &str) -> bool {
    let time = text.split(['t', ' ']).nth(1).unwrap_or_default().replace(':', "");
    time.get("hhmm".len()..).is_some_and(|seconds| seconds.starts_with("60"))
}

#[cfg(test)]
mod tests {
    use jiff::tz::offset;

    use super::*;

    /// 20:00 on 6 February 2027 in China.
    const EVENING: UnixMs = UnixMs(1_801_915_200_000);
    const CHINA: TimeZone = TimeZone::fixed(offset(8));

    #[test]
    fn every_usual_spelling_is_the_same_instant() {
        let spellings = "2027-02-06T20:00:00|2027-02-06 12:00Z|2027-02-06 20:00:00 +08:00|2027/2/6 20:00|\
                         2027.2.6 8:00 PM|2027年2月6日晚上8点|２０２７年２月６日（周六）２０：００|20270206200000|\
                         20270206 200000|2027年2月6号 20时0分0秒|6 Feb 2027 20:00";
        for text in spellings.split('|') {
            assert_eq!(instant(text, &CHINA), Ok(EVENING), "{text}");
        }
    }

    #[test]
    fn the_end_of_a_day_is_the_start_of_the_next() {
        let midnight = EVENING.plus(Duration::from_hours(4));
        for text in ["2027-02-07", "2027-02-06T24:00:00", "2027年2月6日 晚上12点", "2027/2/7 12:00 AM"]
        {
            assert_eq!(instant(text, &CHINA), Ok(midnight), "{text}");
        }
    }

    #[test]
    fn no_part_of_a_text_is_ignored_or_guessed() {
        let doubtful = "2027/2/6 24:01|2027/2/6 20:00+01:00|06/02/2027 20:00|2027年2月6日 周六 傍晚6点|\
                        2027/2/6 上午12:00|2027/2/6 20:00 AM|2027/2/6 晚上1点|2027/2/6 20:00 21:00|20:00";
        for text in doubtful.split('|') {
            assert_eq!(instant(text, &CHINA), Err(TimeError::Unreadable), "{text}");
        }
    }

    #[test]
    fn durations_may_have_days_and_chinese_units() {
        for (text, hours) in [("3600", 1), ("60分钟", 1), ("1d", 24), ("1天12小时", 36), ("PT2H", 2)] {
            assert_eq!(duration(text), Some(Duration::from_hours(hours)), "{text}");
        }
        assert_eq!(duration("1 month"), None);
    }
}
