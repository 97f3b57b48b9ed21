//! The payments that a statement shows for each user, for books that a restore has set back.
//!
//! Invariant: an order counts as unpaid only if all of its payments came back.

use std::collections::BTreeMap;

use ticket::money::Fen;
use ticket::user::Login;

use super::gathered::{Movement, Statement};
use super::net::Net;
use crate::payout::id::OrderId;

/// The amounts that each user has received, by the number of the order; 0 for an order that failed or came back.
pub type StatedPayments = BTreeMap<Login, BTreeMap<u16, Fen>>;

impl Statement {
    /// Returns the amount that each order has brought its user; 0 for one that failed or came back.
    fn results(&mut self) -> BTreeMap<OrderId, Fen> {
        self.tie_lines();
        self.movements.sort_by_key(|movement| (movement.id, movement.file));
        let result = |own: &[Movement]| {
            // An order that was paid twice keeps its amount. Reconcile reports the second payment.
            let largest = own.iter().map(|movement| movement.fen).max().unwrap_or(0);
            let kept = Net::of(own, false).fen.min(largest);
            (own[0].id, Fen::new(u64::try_from(kept).unwrap_or(0)))
        };
        self.movements.chunk_by(|one, next| one.id == next.id).map(result).collect()
    }

    /// Returns the orders that were paid, with their amounts.
    pub fn paid_orders(mut self) -> BTreeMap<OrderId, Fen> {
        self.results().into_iter().filter(|(_, fen)| !fen.is_zero()).collect()
    }

    /// Returns the result of each order, and the number of orders whose users no line names.
    pub fn payments_by_user(mut self) -> (StatedPayments, u64) {
        let results = self.results();
        let payees = self.payees.unwrap_or_default();
        let mut payments = StatedPayments::new();
        let mut nameless = 0;
        for (id, paid) in results {
            match payees.get(&id.purse) {
                Some(login) => payments.entry(*login).or_default().extend([(id.number, paid)]),
                None => nameless += 1,
            }
        }
        (payments, nameless)
    }
}
