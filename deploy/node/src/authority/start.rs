//! The earliest start that two treasurers have approved for a build's event.
//!
//! ```text
//!   hongbao/start/<build>     {"format":1,"start_ms":…}
//! ```
//! Operators steer the slots. Without this bound, one person could run the event for friends before the public expects it.
//!
//! Invariant: with two treasurers, no slot runs before a start that both have seen. Every deed that sets the
//! timetable writes the record before it takes effect.

use access::records::{self, Update, Versioned};
use admin::api::{EventRequest, Step};
use admin::error::{OpError, Result};
use kvsvr::api::Kv;
use serde::{Deserialize, Serialize};
use ticket::control::{EventRecord, FORMAT, SlotWindow};
use ticket::id::BuildId;
use world::UnixMs;

use crate::event::record::changed_meanwhile;

/// Attempts while other nodes write the record at the same time.
const ATTEMPTS_MAX: u32 = 8;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StartRecord {
    format: u32,
    start_ms: UnixMs,
}

/// Returns the key of the record. It is deleted with the event, and is in no archive.
pub(crate) fn key(build: BuildId) -> String {
    format!("hongbao/start/{build}")
}

/// Returns the start of the first slot that can run. A slot that was skipped has no length.
pub(super) fn first(slots: &[SlotWindow]) -> Option<UnixMs> {
    slots.iter().filter(|slot| slot.start_ms < slot.end_ms).map(|slot| slot.start_ms).min()
}

pub(super) async fn record(kv: &dyn Kv, build: BuildId, start_ms: UnixMs) -> Result<()> {
    let decide = |seen: Option<Versioned<StartRecord>>| async move {
        let record = StartRecord { format: FORMAT, start_ms };
        let is_stored = seen.is_some_and(|seen| seen.record == record);
        Ok(if is_stored { Update::Keep(()) } else { Update::write(record, ()) })
    };
    records::update(kv, &key(build), ATTEMPTS_MAX, decide, changed_meanwhile).await
}

/// A step that would let a slot run before the approved start.
#[derive(Clone)]
pub(crate) struct EarlyStart {
    pub request: EventRequest,
    pub event: EventRecord,
    pub slot: String,
    pub start_ms: UnixMs,
    pub approved_ms: UnixMs,
}

/// Returns the early start that a step of the active event would be, if any.
pub(super) async fn recognise(kv: &dyn Kv, request: EventRequest, now: UnixMs) -> Result<Option<EarlyStart>> {
    let (Step::MoveSlot { slot, .. } | Step::ExtendSlot { slot, .. }) = &request.step else {
        return Ok(None);
    };
    let event = records::event(kv).await?.ok_or_else(OpError::no_active_event)?.record;
    // Nobody can judge what the step would do to a version that is still to come.
    if event.steering.version < request.version {
        return Err(changed_meanwhile());
    }
    let Some(window) = event.slots.iter().find(|window| window.id == *slot) else { return Ok(None) };
    // An extension could revive a slot that was just skipped, which moved it to that moment.
    let start_ms =
        if let Step::MoveSlot { start_ms, .. } = request.step { start_ms } else { window.start_ms };
    let recorded =
        records::get::<StartRecord>(kv, &key(event.build)).await?.map(|found| found.record.start_ms);
    // An event that version 0.3.0 or a sole treasurer activated has no record.
    let Some(approved_ms) = recorded.into_iter().chain(first(&event.slots)).min() else { return Ok(None) };
    if start_ms.max(now) >= approved_ms {
        return Ok(None);
    }
    Ok(Some(EarlyStart { slot: slot.clone(), request, event, start_ms, approved_ms }))
}

#[cfg(test)]
mod tests {
    use ticket::control::{decode, encode};

    use super::*;

    #[test]
    fn the_format_is_frozen() {
        let text = br#"{"format":1,"start_ms":5}"#;
        let record = StartRecord { format: FORMAT, start_ms: UnixMs(5) };
        assert_eq!(encode(&record), text);
        assert_eq!(decode::<StartRecord>("", text), Ok(record));
    }
}
