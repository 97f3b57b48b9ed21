//! Chooses the next command in an event's life. Pure.

use std::path::Path;

use crate::advice::{Command, Next};
use crate::api::history::{EventDetails, EventSummary, Stage};
use crate::lifecycle::wait::Wait;

/// Returns an event's id. An event that version 0.1.0 replaced has only its build.
pub fn id_of(event: &EventSummary) -> String {
    event.event.clone().unwrap_or_else(|| event.build.to_string())
}

/// Returns what a closed or refunded event waits for. `unpaid` is the wait of its payouts.
pub fn wait(details: &EventDetails, unpaid: Option<Wait>) -> Option<Wait> {
    let event = &details.summary;
    if !matches!(event.state, Stage::Closed | Stage::Refunded) {
        return None;
    }
    let grace = event.opens_until_ms.filter(|until| details.now_ms <= *until);
    let grace = grace.map(|until_ms| Wait::Grace { until_ms });
    // Pending money has to be released before its payouts count.
    grace.or(unpaid.filter(|_| event.funds.pending_fen.is_zero()))
}

/// Returns the command that moves an event on; `None` once it is deleted. `archive` is its archive, if the caller
/// has one.
pub fn step(details: &EventDetails, wait: Option<Wait>, archive: Option<&Path>) -> Option<Next> {
    let event = &details.summary;
    let id = id_of(event);
    let has_slots_left = event.end_ms > Some(details.now_ms);
    let delete = Command::EventDelete.of(event.build);
    Some(match (event.state, wait, archive) {
        (Stage::Deleted, ..) => return None,
        (Stage::Paused, ..) if has_slots_left => Command::Resume.with(["--event", &id]),
        (_, Some(Wait::Payouts { cause, .. }), _) => cause.next(event.build),
        (Stage::Refunded, None, Some(archive)) | (Stage::Deleting, _, Some(archive)) => {
            delete.with(["--archive", &archive.to_string_lossy()])
        }
        (Stage::Deleting, _, None) => delete,
        (Stage::Open | Stage::Paused, ..) => Next::finish_after(event.end_ms, event.build, &id),
        _ => Next::finish_after(None, event.build, &id),
    })
}

#[cfg(test)]
mod tests;
