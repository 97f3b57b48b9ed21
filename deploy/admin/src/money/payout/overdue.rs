//! Finds out whether money that is still owed after its deadline can be paid.
//!
//! Invariant: money counts as unpayable only if its user is held, a back end or a bank has refused it, a payer has
//! stopped its purse, or it is below the smallest order.

use kvsvr::api::Kv;
use payment::payout::purse::{NoteKind, OrderState, Purse};
use payment::payout::settings::{Backend, Settings};
use payment::payout::store::Purses;
use ticket::money::Fen;
use world::UnixMs;

use super::BuildPayouts;
use crate::error::Result;
use crate::money::release::store_error;

/// The state of a build's purses after its deadline. The default claims nothing, so it never leads to a lapse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overdue {
    /// Owed money that hongbao cannot pay.
    pub unpayable: Fen,
    /// True if money has lapsed or gone by file, so that payers must not start again.
    pub is_deadline_final: bool,
}

impl Overdue {
    /// Reads all purses of a build if it owes money after its deadline, and has no open order.
    pub async fn read(
        kv: &dyn Kv,
        payouts: &BuildPayouts,
        settings: Option<&Settings>,
        now: UnixMs,
    ) -> Result<Overdue> {
        let terms = payouts.mandate.terms();
        let mut overdue = Overdue::default();
        if now < terms.deadline_ms || payouts.sums.owed.is_zero() || !payouts.sums.sending.is_zero() {
            return Ok(overdue);
        }
        let minimum = Settings::for_backend(settings, terms.backend).limits().minimum;
        let mut purses = Purses::new(kv, terms.build);
        while let Some(page) = purses.next_page().await.map_err(store_error)? {
            page.iter().for_each(|purse| overdue.add(purse, terms.backend, minimum));
        }
        Ok(overdue)
    }

    fn add(&mut self, purse: &Purse, backend: Backend, minimum: Fen) {
        self.is_deadline_final |= relies_on_deadline(purse, backend);
        let owed = purse.sums().owed;
        let is_refused = purse.orders.last().is_some_and(|order| order.state == OrderState::Refused);
        let is_stopped = purse.note_kind() == Some(NoteKind::Stopped);
        if purse.hold.is_some() || is_refused || is_stopped || owed < minimum {
            self.unpayable = self.unpayable.checked_add(owed).expect("parts of a budget");
        }
    }
}

/// Returns true if a purse's money has lapsed, or has gone by file in place of a payer.
pub(crate) fn relies_on_deadline(purse: &Purse, backend: Backend) -> bool {
    let is_by_file = purse.orders.iter().any(|order| order.by_file);
    !purse.lapsed.is_zero() || (is_by_file && backend != Backend::File)
}

#[cfg(test)]
mod tests {
    use payment::payout::purse::Note;

    use super::*;
    use crate::money::payout::testing::{AMOUNT, purse};

    fn judged(purse: &Purse, minimum: u64) -> Overdue {
        let mut overdue = Overdue::default();
        overdue.add(purse, Backend::Wallet, Fen::new(minimum));
        overdue
    }

    fn untried() -> Purse {
        Purse::new(purse(OrderState::Open).release)
    }

    #[test]
    fn money_that_nobody_has_tried_to_pay_is_payable() {
        assert_eq!(judged(&untried(), AMOUNT.get()), Overdue::default());
    }

    #[test]
    fn refused_stopped_and_tiny_sums_are_unpayable() {
        let stopped = Purse { note: Some(Note::new(NoteKind::Stopped, "")), ..untried() };
        assert_eq!(judged(&purse(OrderState::Refused), 1).unpayable, AMOUNT);
        assert_eq!(judged(&stopped, 1).unpayable, AMOUNT);
        assert_eq!(judged(&untried(), AMOUNT.get() + 1).unpayable, AMOUNT);
    }

    #[test]
    fn an_order_by_file_makes_the_deadline_final() {
        let mut exported = purse(OrderState::Paid);
        assert!(!judged(&exported, 1).is_deadline_final);
        exported.orders[0].by_file = true;
        assert!(judged(&exported, 1).is_deadline_final);
    }
}
