//! The stock of a node in the *closing* seconds of a slot. This module is pure.
//!
//! Earlier, a shake that finds no stock costs nothing: a later one takes the packet. In the closing seconds no
//! later one may come. And the last moment's demand says little after an outage, because users who waited for
//! their opens all return at once. So a node that has had users holds a part of the *backlog*, the records that
//! are due and free, whatever its demand. That risks little, because they are about to be refunded.
//!
//! Invariant: a node without users keeps its stock only while the others have records to claim, or could no
//! longer get it in time.

use world::mutant::{Mutant, armed};

use super::{Situation, free_by};

/// Length of the closing: a few of the slowest round trips, and at most a third of the slot.
const CLOSING_MS: u64 = 3_000;
const CLOSING_DIVISOR: u64 = 3;
/// Parts of the backlog that a node holds with users, and without. The rest is for the files' other holders.
const BUSY_DIVISOR: u64 = 2;
const IDLE_DIVISOR: u64 = 3;
/// A node without users returns its stock once that exceeds the free records this many times.
const KEPT_PER_FREE_MAX: u64 = 2;
/// Round trips until another node can issue a returned stock: two returns, the news of them, and a claim.
const HANDOVER_ROUND_TRIPS: u64 = 4;

/// Returns true in the closing seconds, for a node that has had users in the slot.
fn expects_users(situation: &Situation<'_>) -> bool {
    let Situation { pace, now, claims_made, .. } = *situation;
    let closing_ms = CLOSING_MS.min((pace.end.0 - pace.start.0) / CLOSING_DIVISOR);
    let is_closing = pace.end.0.saturating_sub(now.0) <= closing_ms;
    is_closing && claims_made > 0 && !armed(Mutant::BacklogIgnored)
}

/// Returns how many due records the node should hold whatever its demand. The caller applies the stock's limit.
pub(super) fn reserve(situation: &Situation<'_>) -> u64 {
    let backlog = if expects_users(situation) { free_by(situation, situation.now) } else { 0 };
    if backlog == 0 {
        return 0;
    }
    let divisor = if situation.demand > 0 { BUSY_DIVISOR } else { IDLE_DIVISOR };
    let part = (backlog + u64::from(situation.ready)) / divisor;
    part.min(u64::from(situation.quota_per_s) * CLOSING_MS / 1_000)
}

/// Returns true if a node without users should keep its stock for their return. Giving it back takes a round
/// trip for each range, in which the node cannot claim.
pub fn keeps_stock(situation: &Situation<'_>) -> bool {
    let held = u64::from(situation.ready) + u64::from(situation.ahead);
    let end = situation.pace.end;
    let others_have_enough = KEPT_PER_FREE_MAX * free_by(situation, end) >= held;
    let handover_ms = HANDOVER_ROUND_TRIPS * situation.round_trips.expected_ms();
    let is_too_late = end.0.saturating_sub(situation.now.0) <= handover_ms;
    expects_users(situation) && (others_have_enough || is_too_late)
}
