//! Decides how a call proceeds: which node to ask, what an answer means, and when to retry.
//!
//! ```text
//!   answered, or refused permanently ... done
//!   busy or unreachable ................ ask the next node
//!   answer lost, in an open ............ retry until the time is up: every node gives the same result
//!   answer lost, in another call ....... stop: another node might perform it a second time
//! ```
//! Invariant: a call that may have taken effect never ends as [`CallError::Busy`].

use std::str::FromStr;
use std::time::Duration;

use http::{HeaderMap, HeaderName};
use serde::de::DeserializeOwned;
use ticket::id::UserId;
use world::net::{Answer, HttpError};
use world::rng::mix;

use crate::wire::{ErrorBody, ErrorDetail, LEVEL, UNKNOWN};

/// Minimum pause before a call that no node served is retried.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Number of times that the pause doubles.
const DOUBLINGS_MAX: u32 = 3;
/// Time for which a node's level is trusted. After that, a call probes the node again.
const HEARD_FOR: Duration = Duration::from_secs(1);
/// Time for which a node that did not answer is asked after all others.
const AVOIDED_FOR: Duration = Duration::from_secs(5);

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

/// State of a node, as its answers and its silence show it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeView {
    /// Lowest priority that it admits, as it last said.
    level: u16,
    level_until: Duration,
    avoided_until: Duration,
}

impl NodeView {
    /// Calls that a node would refuse are not worth sending.
    fn admits(&self, priority: u16, uptime: Duration) -> bool {
        self.level <= priority || self.level_until <= uptime
    }

    pub(crate) fn hear(&mut self, answer: &Result<Answer, HttpError>, uptime: Duration) {
        match answer {
            Ok(answer) => {
                let level = header(&answer.headers, LEVEL).unwrap_or(0);
                let level_until = uptime + HEARD_FOR;
                let avoided_until = Duration::ZERO;
                *self = NodeView { level, level_until, avoided_until };
            }
            Err(_) => self.avoided_until = uptime + AVOIDED_FOR,
        }
    }
}

pub(crate) fn header<T: FromStr>(headers: &HeaderMap, name: HeaderName) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Returns the nodes that would admit a call, in the order in which to ask them. The order starts at `near`
/// and wraps around. Nodes that recently failed to answer come last.
pub(crate) fn order(nodes: &[NodeView], near: usize, priority: u16, uptime: Duration) -> Vec<usize> {
    let around = (0..nodes.len()).map(|step| (near % nodes.len() + step) % nodes.len());
    let mut order: Vec<usize> = around.filter(|node| nodes[*node].admits(priority, uptime)).collect();
    order.sort_by_key(|node| uptime < nodes[*node].avoided_until);
    order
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
    use crate::wire::Shaken;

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
    fn nodes_are_asked_around_from_the_nearest_without_the_busy_and_the_silent_last() {
        let at = Duration::from_secs(100);
        let mut nodes = [NodeView::default(); 3];
        let check = |nodes: &[NodeView], near, after_ms, expected: &[usize]| {
            assert_eq!(order(nodes, near, 200, at + Duration::from_millis(after_ms)), expected);
        };
        check(&nodes, 1, 0, &[1, 2, 0]);
        check(&nodes, usize::MAX, 0, &[0, 1, 2]);
        nodes[1].hear(&lost(), at);
        nodes[2].hear(&answer(503, "", 201), at);
        check(&nodes, 1, 999, &[0, 1]);
        check(&nodes, 1, 1_000, &[2, 0, 1]);
        check(&nodes, 1, 5_000, &[1, 2, 0]);
        nodes[1].hear(&answer(200, "", 200), at);
        check(&nodes, 1, 0, &[1, 0]);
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
