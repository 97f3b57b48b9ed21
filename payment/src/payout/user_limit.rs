//! What counts against a user's daily limit.
//!
//! Invariant: purses are the only record of a user's day, so an event's purses are needed until midnight after its
//! last payment.
//!
//! Not here: the limit for all users together, which the payers' lease counts.

use world::UnixMs;

use super::purse::{Order, OrderState, Purse};
use super::settings::day_of;

/// Returns the fen of the paid orders that the back end may have counted for today.
pub fn paid_today(purse: &Purse, now: UnixMs) -> u64 {
    let counts = |order: &&Order| {
        let is_of_today = order.concluded_ms.is_some_and(|at| day_of(now) <= day_of(at));
        order.state == OrderState::Paid && !order.by_file && is_of_today
    };
    purse.orders.iter().filter(counts).map(|order| order.amount.get()).sum()
}
