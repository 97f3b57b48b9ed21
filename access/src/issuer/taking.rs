//! Takes the record for a shake that may win.
//!
//! Invariant: records leave oldest first. Reconcile relies on that to explain the last packets of a killed node.

use ticket::control::SlotWindow;
use ticket::id::BatchId;
use world::UnixMs;

use super::IssuerSnapshot;
use crate::pacing::Share;
use crate::shelf::ShelfRange;
use crate::sponsor_wins::{LeftRecord, SponsorWins, WITHHELD_MAX};
use crate::user_state::UserState;

/// Attempts of one shake at records that other shakes take first.
const RACES_MAX: usize = 4;

pub(super) enum Taken<'a> {
    Record(&'a ShelfRange, u32),
    /// The user could not open the next record.
    Left,
    NoneDue,
}

/// Takes the first record that is due, from the oldest range that has one.
pub(super) fn take<'a>(
    snapshot: &'a IssuerSnapshot,
    (window, now): (&SlotWindow, UnixMs),
    state: &mut UserState,
    left: &LeftRecord,
) -> Taken<'a> {
    let terms = &snapshot.terms;
    let Some(pace) = terms.paces.get(&window.slot).filter(|_| !snapshot.ranges.is_empty()) else {
        return Taken::NoneDue;
    };
    let share = snapshot.last_share.at(now, pace);
    let mut of_slot = snapshot.ranges.iter().filter(|range| range.place.slot == window.slot);
    let taken = match state.exceptions.as_mut().filter(|_| terms.limits.sponsor.is_some()) {
        None => {
            of_slot.find_map(|range| Some(Taken::Record(range, range.take(share, &terms.stopped_batches)?)))
        }
        Some(it) => of_slot.find_map(|range| take_openable(snapshot, (range, share), &mut it.sponsors, left)),
    };
    taken.unwrap_or(Taken::NoneDue)
}

/// Returns `None` if the range has no record that is due.
fn take_openable<'a>(
    snapshot: &IssuerSnapshot,
    (range, share): (&'a ShelfRange, Share),
    wins: &mut SponsorWins,
    left: &LeftRecord,
) -> Option<Taken<'a>> {
    let terms = &snapshot.terms;
    let is_wanted =
        |batch: BatchId| !terms.stopped_batches.contains(&batch) && !terms.has_had_enough_of(batch, wins);
    for _ in 0..RACES_MAX {
        let next = range.peek(share, &terms.stopped_batches)?;
        if is_wanted(range.batch(next)) {
            match range.take_wanted(share, next + 1, is_wanted) {
                Some(index) => return Some(Taken::Record(range, index)),
                None => continue,
            }
        }
        let allowed = WITHHELD_MAX.saturating_sub(wins.withheld);
        let can_win = allowed > 0 && terms.sponsors.keys().copied().any(is_wanted);
        if !can_win || !left.leave(range.place.file, next) {
            break;
        }
        let end = next.saturating_add(allowed);
        let found = range.take_wanted(share, end, is_wanted);
        wins.withheld += found.unwrap_or(range.position().min(end)).saturating_sub(next);
        return Some(found.map_or(Taken::Left, |index| Taken::Record(range, index)));
    }
    Some(Taken::Left)
}
