//! Oracles: functions from recorded evidence to a [`Verdict`]. No oracle queries the system.
//!
//! Each module lists under "Limits" what its oracle cannot see. `docs/simulation/oracles.md` gives an
//! overview.

use oracles::invariants::Moment;
pub use oracles::invariants::{Findings, Verdict};
use payment::payout::purse::OrderState;

pub mod allowances;
pub mod amendments;
pub mod bank;
pub mod commands;
pub mod doors;
pub mod exposures;
pub mod holds;
pub mod i10_convergence;
pub mod i10_survivors;
pub mod i11_refused;
pub mod i14_calm;
pub mod i14_flow;
mod i14_supply;
pub mod i14_visits;
pub mod i15_limits;
pub mod i15_orders;
pub mod i15_rest;
pub mod i15_winners;
pub mod i16_told;
pub mod i17_payees;
pub mod i18_cash;
pub mod i1_amended;
pub mod i2_i3_week;
pub mod i7_nothing_lost;
pub mod i8_leases;
pub mod i8_replay;
pub mod i8_watchers;
pub mod i9_island;
pub mod limits;
pub mod links;
pub mod load;
pub mod placement;
pub mod queue_delivery;
pub mod resources;
pub mod rules;
pub mod seals;
pub mod skipped;
pub mod stops;

#[cfg(test)]
pub mod i15_testing;
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod week_testing;

/// Returns the moment of a violation of which only the time is known.
fn at(at_ms: u64) -> Option<Moment> {
    Some(Moment { number: 0, at_ms })
}

/// Returns the word for an order's state; `None` is an order that the bank has not taken.
fn order_state(state: Option<OrderState>) -> &'static str {
    match state {
        None => "unknown",
        Some(OrderState::Open) => "open",
        Some(OrderState::Paid) => "paid",
        Some(OrderState::Refused) => "refused",
    }
}
