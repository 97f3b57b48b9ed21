//! Chooses the next command in an event's life. Pure.
//!
//! Invariant: a deletion is advised only once every fen has reached a winner or a sponsor.

use std::path::Path;

use admin::advice::{Command, Next};
use admin::api::history::{EventDetails, EventSummary, Stage};
use admin::money::restored;
use payment::unchecked::Unchecked;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;

use crate::lifecycle::wait::Wait;

/// The money of a refunded event that has not reached its owner, apart from what its payouts wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Remains {
    /// Credited money that was never released.
    pub unreleased: Fen,
    /// Money that finance has to pay to winners, or has not booked yet.
    pub to_pay_by_hand: Fen,
    /// The number of the list that has that money.
    pub open_list: Option<u32>,
    /// Money of held winners that no list has, and the time from which it can lapse.
    pub held_by_hand: Option<(Fen, UnixMs)>,
    /// Money that finance has to transfer to sponsors, or has not booked yet.
    pub to_transfer: Fen,
    /// The time until which payments may come back. They can be booked only while the event is kept.
    pub returns_until: Option<UnixMs>,
    /// The mark of a restore, before whose check finance must pay and transfer nothing.
    pub unchecked: Option<Unchecked>,
}

impl Remains {
    /// Returns what is assumed of an event whose cash book cannot be read: that nothing is booked.
    pub fn unknown(event: &EventSummary) -> Remains {
        Remains { to_transfer: event.funds.refunded_fen, ..Remains::default() }
    }

    /// Returns the command for a refunded event that has an archive.
    pub fn step(&self, build: BuildId, archive: &Path) -> Next {
        if !self.unreleased.is_zero() {
            return Command::ReconcileRun.of(build).with(["--release"]);
        }
        if !self.to_pay_by_hand.is_zero() || !self.to_transfer.is_zero() {
            return Command::RefundShow.of(build);
        }
        if let Some((_, deadline_ms)) = self.held_by_hand {
            return Next { not_before_ms: Some(deadline_ms), ..Command::PayoutLapse.of(build) };
        }
        let delete = Command::EventDelete.of(build).with(["--archive", &archive.to_string_lossy()]);
        Next { not_before_ms: self.returns_until, ..delete }
    }
}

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
pub fn step(
    details: &EventDetails,
    wait: Option<Wait>,
    remains: Remains,
    archive: Option<&Path>,
) -> Option<Next> {
    let event = &details.summary;
    let id = id_of(event);
    let has_slots_left = event.end_ms > Some(details.now_ms);
    let delete = Command::EventDelete.of(event.build);
    Some(match (event.state, wait, archive) {
        (Stage::Deleted, ..) => return None,
        (Stage::Paused, ..) if has_slots_left => Command::Resume.with(["--event", &id]),
        (Stage::Refunded, None, _) if let Some(mark) = &remains.unchecked => restored::advice_for(mark),
        (_, Some(Wait::Payouts { cause, .. }), _) => cause.next(event.build),
        (Stage::Refunded, None, Some(archive)) => remains.step(event.build, archive),
        (Stage::Deleting, _, Some(archive)) => delete.with(["--archive", &archive.to_string_lossy()]),
        (Stage::Deleting, _, None) => delete,
        (Stage::Open | Stage::Paused, ..) => Next::finish_after(event.end_ms, event.build, &id),
        _ => Next::finish_after(None, event.build, &id),
    })
}

#[cfg(test)]
mod tests;
