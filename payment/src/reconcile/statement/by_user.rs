//! The payments that a statement shows for each user, for books that a restore has set back.
//!
//! Invariant: an order counts as unpaid only if all of its payments came back.

use std::collections::BTreeMap;

use ticket::money::Fen;
use ticket::user::Login;

use super::gathered::Statement;
use super::net::Net;

/// The amounts that each user has received, by the number of the order; 0 for an order that failed or came back.
pub type StatedPayments = BTreeMap<Login, BTreeMap<u16, Fen>>;

impl Statement {
    /// Returns the result of each order, and the number of orders whose users no line names.
    pub fn payments_by_user(mut self) -> (StatedPayments, u64) {
        self.tie_lines();
        let payees = self.payees.unwrap_or_default();
        let mut payments = StatedPayments::new();
        let mut nameless = 0;
        self.movements.sort_by_key(|movement| (movement.id, movement.file));
        for own in self.movements.chunk_by(|one, next| one.id == next.id) {
            let id = own[0].id;
            let Some(login) = payees.get(&id.purse) else {
                nameless += 1;
                continue;
            };
            // An order that was paid twice keeps its amount. Reconcile reports the second payment.
            let largest = own.iter().map(|movement| movement.fen).max().unwrap_or(0);
            let kept = Net::of(own, false).fen.min(largest);
            let paid = Fen::new(u64::try_from(kept).unwrap_or(0));
            payments.entry(*login).or_default().insert(id.number, paid);
        }
        (payments, nameless)
    }
}
