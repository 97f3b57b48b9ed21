//! What counts against a user's daily limit.
//!
//! Invariant: purses are the only record of a user's day, so an event's purses are needed until midnight after its
//! last payment.
//!
//! Not here: the limit for all users together, which the payers' lease counts.

use world::UnixMs;

use super::postponement::Postponement;
use super::purse::{NoteKind, Order, OrderState, Purse};
use super::settings::{Limits, day_of, next_midnight};

/// The fen of other events that count for a user today.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Elsewhere {
    /// Orders that the back end has paid, or holds.
    taken: u64,
    /// Other open orders that may be paid today.
    pending: u64,
}

impl Elsewhere {
    /// Counts a purse. Its open order may be paid today, unless it can no longer be sent and the back end does not
    /// hold it.
    pub fn count(&mut self, purse: &Purse, is_stopped: bool, now: UnixMs) {
        self.taken = self.taken.saturating_add(paid_today(purse, now));
        let Some((_, order)) = purse.open_order().filter(|(_, order)| !order.by_file) else { return };
        let note = purse.note_kind();
        if note.is_some_and(NoteKind::is_with_back_end) {
            self.taken = self.taken.saturating_add(order.amount.get());
        } else if !is_stopped || note.is_none() {
            self.pending = self.pending.saturating_add(order.amount.get());
        }
    }

    pub fn total(self) -> u64 {
        self.taken.saturating_add(self.pending)
    }
}

/// Returns the fen of the paid orders that the back end may have counted for today.
pub fn paid_today(purse: &Purse, now: UnixMs) -> u64 {
    let counts = |order: &&Order| {
        let is_of_today = order.concluded_ms.is_some_and(|at| day_of(now) <= day_of(at));
        order.state == OrderState::Paid && !order.by_file && is_of_today
    };
    purse.orders.iter().filter(counts).map(|order| order.amount.get()).sum()
}

/// Returns true if a purse's open order has to wait for another day. Catching up can leave one that does not fit.
///
/// Pending orders do not count, and the day's first order always fits. Otherwise one could wait for ever.
pub(super) fn is_exceeded(purse: &Purse, elsewhere: Elsewhere, limits: &Limits, now: UnixMs) -> bool {
    let Some(limit) = limits.user_daily else { return false };
    let Some((_, order)) = purse.open_order() else { return false };
    let taken = paid_today(purse, now).saturating_add(elsewhere.taken);
    taken > 0 && taken.saturating_add(order.amount.get()) > limit.get()
}

/// Returns the postponement of a user who has reached the limit.
pub(super) fn postponement(now: UnixMs) -> Postponement {
    let reason = "the user has received as much as the back end allows in a day".to_owned();
    Postponement { until: next_midnight(now), reason }
}

#[cfg(test)]
mod tests {
    use ticket::money::Fen;

    use super::*;
    use crate::payout::purse::Note;
    use crate::payout::testing::{START, release};

    #[test]
    fn an_open_order_waits_for_another_events_only_if_the_back_end_holds_that() {
        let amount = Fen::new(200);
        let limits = Limits { user_daily: Some(amount), ..Limits::WALLET };
        let order =
            Order { amount, by_file: false, made_ms: START, state: OrderState::Open, concluded_ms: None };
        let own = Purse { orders: vec![order], ..Purse::new(release(1, &[200])) };
        for (kind, waits) in [(NoteKind::Waiting, true), (NoteKind::Postponed, false)] {
            let other = Purse { note: Some(Note::new(kind, "")), ..own.clone() };
            let mut elsewhere = Elsewhere::default();
            elsewhere.count(&other, false, START);
            assert_eq!(elsewhere.total(), 200);
            assert_eq!(is_exceeded(&own, elsewhere, &limits, START), waits, "{kind:?}");
        }
    }
}
