//! Oracles: functions from recorded evidence to a [`Verdict`]. No oracle queries the system.
//!
//! Each module lists under "Limits" what its oracle cannot see. `docs/simulation/oracles.md` gives an
//! overview.

pub use hongbao::demo::judge::{Findings, Verdict};

pub mod bank;
pub mod commands;
pub mod exposures;
pub mod i10_convergence;
pub mod i11_refused;
pub mod i14_calm;
pub mod i14_flow;
pub mod i14_visits;
pub mod i7_nothing_lost;
pub mod i8_leases;
pub mod i8_replay;
pub mod i8_watchers;
pub mod i9_island;
pub mod limits;
pub mod links;
pub mod load;
pub mod queue_delivery;
pub mod resources;
pub mod rules;
pub mod seals;
pub mod skipped;

#[cfg(test)]
pub mod testing;
