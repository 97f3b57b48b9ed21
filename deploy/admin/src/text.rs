//! Formats times and durations for operators, and suggests corrections for mistyped words.

use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};
use world::UnixMs;

pub use access_client::wire::date as timestamp;

/// Formats an instant for people, in the time zone with this IANA name, or else in UTC.
pub fn local_time(at: UnixMs, timezone: &str) -> String {
    shown(at, |at| at.to_zoned(self::timezone(timezone)).strftime("%Y-%m-%d %H:%M:%S %:z").to_string())
}

/// Formats an instant for programs: RFC 3339 in UTC, with milliseconds.
pub fn rfc3339(at: UnixMs) -> String {
    shown(at, |at| format!("{at:.3}"))
}

/// Formats a duration for people: `24h`, `1m 30s`.
pub fn span(ms: u64) -> String {
    format!("{:#}", SignedDuration::from_millis(i64::try_from(ms).unwrap_or(i64::MAX)))
}

fn shown(at: UnixMs, text: impl FnOnce(Timestamp) -> String) -> String {
    timestamp(at).map_or_else(|| "out of range".to_owned(), text)
}

/// Returns the time zone with this IANA name; UTC if there is none.
pub fn timezone(name: &str) -> TimeZone {
    // The bundled database, as for the script's times.
    TimeZoneDatabase::bundled().get(name).unwrap_or(TimeZone::UTC)
}

/// Returns the known word that is most like `word`.
pub fn nearest<'a>(known: &[&'a str], word: &str) -> &'a str {
    let is_other = |known: &str| !known.starts_with(word);
    known
        .iter()
        .min_by_key(|known| (is_other(known), strsim::levenshtein(known, word)))
        .expect("some words are known")
}
