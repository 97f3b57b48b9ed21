//! The time in which an event's packets went out, as a statement gives it. Pure.

use std::time::Duration;

use ticket::control::{EventRecord, SlotWindow};
use ticket::manifest::Manifest;
use world::UnixMs;

/// Returns the start and the end of each slot, as operators have moved them.
pub(super) fn slot_times(manifest: &Manifest, event: Option<&EventRecord>) -> Vec<UnixMs> {
    let Some(event) = event else {
        return manifest.slots.iter().flat_map(|slot| [slot.start_ms, slot.end_ms]).collect();
    };
    let times = |window: &SlotWindow| {
        let planned = manifest.slots.iter().find(|planned| planned.slot == window.slot);
        let length = planned.map_or(Duration::ZERO, |planned| planned.end_ms.since(planned.start_ms));
        [window.start_ms, end_of(window, length, event.steering.restored_ms)]
    };
    event.slots.iter().flat_map(times).collect()
}

/// Returns the end of a slot. A restore from a snapshot before its start leaves it empty, although it may have run.
fn end_of(window: &SlotWindow, planned_length: Duration, restored_ms: Option<UnixMs>) -> UnixMs {
    match restored_ms.filter(|restored_ms| window.start_ms < *restored_ms) {
        Some(restored_ms) if window.start_ms == window.end_ms => {
            window.start_ms.plus(planned_length).min(restored_ms)
        }
        _ => window.end_ms,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_slot_that_a_restore_left_empty_lasts_as_planned_but_not_beyond_the_restore() {
        let end = |end_ms: u64, restored_ms: Option<u64>| {
            let window = json!({ "slot": 0, "id": "rain", "start_ms": 100, "end_ms": end_ms });
            let window = serde_json::from_value(window).expect("a slot");
            end_of(&window, Duration::from_millis(50), restored_ms.map(UnixMs)).0
        };
        assert_eq!(end(100, Some(900)), 150);
        assert_eq!(end(100, Some(120)), 120);
        assert_eq!(end(110, Some(900)), 110);
        assert_eq!(end(100, Some(90)), 100);
        assert_eq!(end(100, None), 100);
    }
}
