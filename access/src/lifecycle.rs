//! The state transitions of an event, which every member of the system group checks. This module is pure. See
//! `docs/design/money.md`.
//!
//! ```text
//!   change     of an event that is            to one that is
//!   activate   none, or another that ended    open
//!   succeed    another, closed or ended       open; the other one becomes a past event
//!   steer      open, paused or closed         open or paused; or closed as it was
//!   close      open, paused or closed         closed, with a last moment for opens
//!   end        closed, and that has passed    ended
//!   amend      open or paused                 as it was, with another manifest
//! ```
//! Invariants: an event keeps its build and signer, and its manifest unless it is amended. Each change increments its version. `ended` is
//! final, because refunds depend on it. A past event can only be closed anew, or ended.
//!
//! This module does not check who approved a change. Nor does it check slots and rules (crate `node`), which
//! later versions may extend.

use std::error::Error;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ticket::control::EventState::{Closed, Ended, Open, Paused};
use ticket::control::{EVENT_KEY, EventState, decode};
use ticket::id::BuildId;
use world::UnixMs;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    Activate,
    Succeed,
    Steer,
    Close,
    End,
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Change::Activate => "activate",
            Change::Succeed => "succeed",
            Change::Steer => "steer",
            Change::Close => "close",
            Change::End => "end",
        })
    }
}

/// The checked part of the event's record. Do not add fields: later versions must replay old logs
/// identically.
#[derive(Deserialize)]
struct Part {
    build: BuildId,
    event: String,
    manifest: Value,
    signer: Value,
    open_grace_ms: u64,
    state: EventState,
    opens_until_ms: Option<UnixMs>,
    #[serde(default)]
    steering: Version,
}

#[derive(Default, Deserialize)]
struct Version {
    version: u64,
}

impl Part {
    fn identity(&self) -> impl PartialEq {
        (self.build, &self.event, &self.manifest, &self.signer, self.open_grace_ms)
    }
}

/// Returns the build that an event's record names.
pub(crate) fn build_of(record: &[u8]) -> Result<BuildId, Box<dyn Error>> {
    Ok(decode::<Part>(EVENT_KEY, record)?.build)
}

/// Checks that a change decided at `at_ms` may turn the record `before` into `after`, a record of `build`.
pub(crate) fn check(
    change: Change,
    (before, after): (Option<&[u8]>, &[u8]),
    build: BuildId,
    at_ms: UnixMs,
) -> Result<(), Box<dyn Error>> {
    let was: Option<Part> = before.map(|before| decode(EVENT_KEY, before)).transpose()?;
    let is: Part = decode(EVENT_KEY, after)?;
    let goes_on = |was: &Part| {
        let is_next = was.steering.version.checked_add(1) == Some(is.steering.version);
        is_next && was.state != Ended && was.identity() == is.identity()
    };
    let follows = match (change, &was) {
        (Change::Activate, None) => is.state == Open,
        (Change::Activate, Some(was)) => is.state == Open && was.state == Ended && was.build != is.build,
        (_, None) => false,
        (Change::Succeed, Some(was)) => {
            is.state == Open && matches!(was.state, Closed | Ended) && was.build != is.build
        }
        (_, Some(was)) if !goes_on(was) => false,
        (Change::Steer, Some(was)) => match is.state {
            Open | Paused => true,
            Closed | Ended => (was.state, was.opens_until_ms) == (is.state, is.opens_until_ms),
        },
        (Change::Close, Some(_)) => is.state == Closed,
        (Change::End, Some(was)) => {
            (was.state, is.state) == (Closed, Ended) && was.opens_until_ms < Some(at_ms)
        }
    };
    if follows && is.build == build && is.opens_until_ms.is_some() == (is.state == Closed) {
        return Ok(());
    }
    let told = |it: &Part| format!("{} ({}, version {})", it.event, it.state.name(), it.steering.version);
    let was = was.as_ref().map_or_else(|| "no event".to_owned(), told);
    Err(format!("the step `{change}` cannot change {was} into {}", told(&is)).into())
}

/// Checks that an amendment, or its withdrawal, may turn the record `before` into `after`.
pub(crate) fn check_amendment(before: &[u8], after: &[u8], build: BuildId) -> Result<(), Box<dyn Error>> {
    let was: Part = decode(EVENT_KEY, before)?;
    let is: Part = decode(EVENT_KEY, after)?;
    let is_next = was.steering.version.checked_add(1) == Some(is.steering.version);
    let goes_on = matches!(was.state, Open | Paused) && (is.state, is.opens_until_ms) == (was.state, None);
    let renewed = Part { manifest: is.manifest.clone(), ..was };
    if is_next && goes_on && is.build == build && renewed.identity() == is.identity() {
        return Ok(());
    }
    Err(format!("event {} is {}, and cannot be amended so", renewed.event, renewed.state.name()).into())
}

#[cfg(test)]
mod tests {
    use kvsvr::api::{Kv, KvError};
    use kvsvr::testing::LocalKv;
    use ticket::control::{EventRecord, encode};
    use ticket::digest::Digest;

    use super::Change::{Activate, Close, End, Steer};
    use super::*;
    use crate::ownership::OWNERSHIP;
    use crate::{records, testkit};

    fn event(version: u64, state: EventState, until_ms: Option<u64>) -> EventRecord {
        let mut event = EventRecord { state, opens_until_ms: until_ms.map(UnixMs), ..testkit::event(&[]) };
        event.steering.version = version;
        event
    }

    #[tokio::test]
    async fn the_machine_lets_an_event_begin_close_and_end_in_this_order_only() {
        let kv = LocalKv::with_system(OWNERSHIP);
        let next = EventRecord { build: BuildId([0xee; 16]), ..event(0, Open, None) };
        let then = |record| EventRecord { build: next.build, ..record };
        let forged = EventRecord { manifest: Digest::of(b"another"), ..event(1, Open, None) };
        for (change, record, now_ms, is_taken) in [
            (Close, event(1, Closed, Some(50)), 0, false),
            (Activate, event(0, Ended, None), 0, false),
            (Activate, event(0, Open, None), 0, true),
            (Activate, next.clone(), 0, false),
            (Steer, forged, 0, false),
            (Steer, event(2, Paused, None), 0, false),
            (Steer, event(1, Closed, Some(50)), 0, false),
            (End, event(1, Ended, None), 99, false),
            (Close, event(1, Closed, None), 0, false),
            (Close, event(1, Ended, None), 0, false),
            (Close, event(1, Closed, Some(50)), 0, true),
            (Steer, event(2, Closed, Some(0)), 0, false),
            (Steer, event(2, Ended, None), 99, false),
            (Steer, event(2, Closed, Some(50)), 0, true),
            (End, event(3, Ended, None), 50, false),
            (End, event(3, Ended, None), 51, true),
            (Steer, event(4, Open, None), 60, false),
            (Close, event(4, Closed, Some(99)), 60, false),
            (Activate, event(0, Open, None), 60, false),
            (Activate, next.clone(), 60, true),
            (Close, then(event(1, Closed, Some(70))), 60, true),
            (End, then(event(2, Ended, None)), 71, true),
            // The first one again.
            (Activate, event(0, Open, None), 80, false),
        ] {
            let seen = records::event(&kv).await.expect("read").map(|seen| seen.revision);
            let send = async |record| {
                records::change_event(&kv, testkit::node("a1"), (change, UnixMs(now_ms)), seen, record).await
            };
            if !is_taken {
                assert!(matches!(send(&record).await, Err(KvError::Refused(_))), "{change:?} to {record:?}");
                continue;
            }
            // The second finds the first.
            assert_eq!([send(&record).await, send(&record).await], [Ok(true), Ok(true)], "{record:?}");
            let late = event(record.steering.version + 1, Paused, None);
            assert_eq!(send(&late).await, Ok(false), "it was decided from an earlier record");
            kv.put(EVENT_KEY.as_bytes(), &encode(&late)).await.expect_err("only commands write it");
        }
    }
}
