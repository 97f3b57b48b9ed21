//! Reads the header `Retry-After`, which holds seconds or a date.
//!
//! Not here: the longest wait that a payer accepts.

use std::time::Duration;

use http::{StatusCode, header};
use jiff::fmt::rfc2822::DateTimeParser;
use world::UnixMs;
use world::net::Answer;

/// Returns the wait that an answer asks for; `None` if it names none that can be read.
pub fn wait(answer: &Answer, now: UnixMs) -> Option<Duration> {
    let text = answer.headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    let date = DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(UnixMs(u64::try_from(date.as_millisecond()).ok()?).since(now))
}

/// Returns true if a status with this wait asks calls to slow down.
pub fn is_throttling(status: StatusCode, wait: Option<Duration>) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS || (status == StatusCode::SERVICE_UNAVAILABLE && wait.is_some())
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[test]
    fn a_wait_is_seconds_or_a_date() {
        for (text, seconds) in [
            ("2", Some(2)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(0)),
            ("-1", None),
            ("soon", None),
            ("99999999999999999999", None),
        ] {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from_static(text))]);
            let answer = Answer { status: StatusCode::TOO_MANY_REQUESTS, headers, body: "".into() };
            assert_eq!(wait(&answer, UnixMs(60_000)), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
