//! Decides how a call proceeds: what an answer means, and when to retry. `route` decides which node to ask.
//!
//! ```text
//!   answered, or refused permanently ... done
//!   busy or unreachable ................ ask the next node
//!   answer lost, in an open ............ retry until the time is up: every node gives the same result
//!   answer lost, in a read ............. ask the next node
//!   answer lost, in a shake ............ stop: another node would issue another packet
//! ```
//! Invariant: a call that may have taken effect never ends as [`CallError::Busy`].

use std::str::FromStr;
use std::time::Duration;

use http::uri::Scheme;
use http::{HeaderMap, HeaderName, Uri};
use serde::de::DeserializeOwned;
use ticket::id::UserId;
use world::net::{Answer, HttpError};
use world::rng::mix;

use crate::wire::{ErrorBody, ErrorDetail, UNKNOWN};

/// Minimum pause before a call that no node served is retried.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Number of times that the pause doubles.
const DOUBLINGS_MAX: u32 = 3;
const OVERLOADED: &str = "overloaded";

/// Reason why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Nothing was done: all nodes are busy or unreachable, or the user must wait between two shakes.
    #[error("the call was not served: all nodes are busy or unreachable, or the user must wait between shakes; retry in {} ms", .retry_after.as_millis())]
    Busy { retry_after: Duration },
    /// The call was refused permanently, for the reason that `code` names.
    #[error("{}: {}", .0.code, .0.message)]
    Refused(ErrorDetail),
    /// No definite answer came in time. The call may have taken effect; repeat it to find out.
    #[error("no definite answer came in time, and the call may have succeeded: repeat it to find out")]
    Unknown,
}

/// Returns the pause before all nodes are asked again. It grows with each round and has per-user jitter. The
/// last round begins when the time is up, and after it the result is `None`.
pub(crate) fn pause(retry_after: Duration, round: u32, user: UserId, left: Duration) -> Option<Duration> {
    let pause = retry_after.max(RETRY_AFTER * (1 << round.min(DOUBLINGS_MAX)));
    let percent = mix(user.0 ^ mix(round.into())) % 100;
    (!left.is_zero()).then(|| (pause + pause * percent as u32 / 100).min(left))
}

pub(crate) fn header<T: FromStr>(headers: &HeaderMap, name: HeaderName) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Returns the `host:port` of one of the event's addresses.
pub(crate) fn host_and_port(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let default_port = if url.scheme() == Some(&Scheme::HTTP) { 80 } else { 443 };
    Some(format!("{}:{}", url.host()?, url.port_u16().unwrap_or(default_port)))
}

/// Returns true if asking again would not change the answer.
pub(crate) fn is_final(answer: &Result<Answer, HttpError>) -> bool {
    matches!(served(answer), Ok(_) | Err(CallError::Refused(_)))
}

pub(crate) fn is_overloaded(answer: &Answer) -> bool {
    !answer.status.is_success()
        && serde_json::from_slice(&answer.body).is_ok_and(|ErrorBody { error }| error.code == OVERLOADED)
}

/// Parses an answer. A malformed one is [`CallError::Unknown`], because the call may have taken effect.
pub fn read<T: DeserializeOwned>(answer: &Result<Answer, HttpError>) -> Result<T, CallError> {
    serde_json::from_slice(&served(answer)?.body).map_err(|_| CallError::Unknown)
}

/// Returns the answer if it is a success, and otherwise the matching error.
pub(crate) fn served(answer: &Result<Answer, HttpError>) -> Result<&Answer, CallError> {
    let answer = match answer {
        Ok(answer) => answer,
        Err(HttpError::Unreachable { .. }) => return Err(CallError::Busy { retry_after: RETRY_AFTER }),
        Err(HttpError::NoAnswer { .. }) => return Err(CallError::Unknown),
    };
    if answer.status.is_success() {
        return Ok(answer);
    }
    Err(match serde_json::from_slice(&answer.body) {
        Ok(ErrorBody { error }) if !error.retryable => CallError::Refused(error),
        Ok(ErrorBody { error }) if error.code != UNKNOWN => {
            let retry_after = error.retry_after_ms.map_or(RETRY_AFTER, Duration::from_millis);
            CallError::Busy { retry_after }
        }
        _ => CallError::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderValue, StatusCode};

    use super::*;
    use crate::wire::{LEVEL, Shaken};

    const BUSY: CallError = CallError::Busy { retry_after: RETRY_AFTER };

    fn answer(status: u16, body: &str, level: u16) -> Result<Answer, HttpError> {
        let headers = HeaderMap::from_iter([(LEVEL, HeaderValue::from(level))]);
        let body = Bytes::copy_from_slice(body.as_bytes());
        Ok(Answer { status: StatusCode::from_u16(status).expect("a status"), headers, body })
    }

    fn lost() -> Result<Answer, HttpError> {
        Err(HttpError::NoAnswer { address: String::new(), reason: String::new() })
    }

    #[test]
    fn an_answer_is_final_or_says_if_anything_may_have_been_done() {
        let error = |code: &str, rest: &str| format!(r#"{{"error":{{"code":"{code}","message":""{rest}}}}}"#);
        let again = r#","retryable":true"#;
        let later = r#","retryable":true,"retry_after_ms":700"#;
        let code = "limit_reached".to_owned();
        let message = String::new();
        let refused = ErrorDetail { code, message, retryable: false, retry_after_ms: None };
        let busy_ms = |ms| Err(CallError::Busy { retry_after: Duration::from_millis(ms) });
        for (status, body, expected) in [
            (200, r#"{"outcome":"nothing","more":1}"#, Ok(Shaken::Nothing)),
            (200, "<p>Log in to this network", Err(CallError::Unknown)),
            (409, &*error("limit_reached", ""), Err(CallError::Refused(refused))),
            (503, &*error("overloaded", later), busy_ms(700)),
            (503, &*error("unavailable", again), busy_ms(1_000)),
            (503, &*error("unknown", later), Err(CallError::Unknown)),
            (502, "Bad gateway", Err(CallError::Unknown)),
        ] {
            assert_eq!(read(&answer(status, body, 0)), expected, "{status} {body}");
        }
        let away = HttpError::Unreachable { address: String::new(), reason: String::new() };
        assert_eq!(
            [Err(away), lost()].map(|answer| read::<Shaken>(&answer)),
            [Err(BUSY), Err(CallError::Unknown)]
        );
    }

    #[test]
    fn pauses_grow_differ_between_users_and_end_with_the_time() {
        let pause = |retry_after_s, round, user, left| {
            pause(Duration::from_secs(retry_after_s), round, UserId(user), left)
        };
        for (retry_after_s, round, shortest_s) in [(1, 0, 1.0), (1, 2, 4.0), (1, 9, 8.0), (30, 0, 30.0)] {
            let all = (0..100).filter_map(|user| pause(retry_after_s, round, user, Duration::MAX));
            let all: Vec<f64> = all.map(|pause| pause.as_secs_f64() / shortest_s).collect();
            assert_eq!(all.len(), 100, "{all:?}");
            assert!(all.iter().all(|pause| (1.0..2.0).contains(pause)), "{all:?}");
            let soon = all.iter().filter(|pause| **pause < 1.5).count();
            assert!((30..70).contains(&soon), "{soon} of 100 users come back in the first half");
        }
        let left = [0, 1].map(Duration::from_millis);
        assert_eq!(left.map(|left| pause(1, 0, 7, left)), [None, Some(left[1])]);
    }
}
