//! Payment: from an opened packet to the user's credit, and the sponsor's refund.
//!
//! Invariant: per batch, to the fen, at every moment of rest:
//! credited + pending + refunded + unissued = budget.
//!
//! Not here: planning and minting (plan), shaking and issuing (access), storage (kvsvr, queue).

pub mod books;
mod bulk;
pub mod counters;
pub mod fund;
pub mod keyspace;
pub mod ledger;
pub mod limits;
pub mod names;
pub mod open;
pub mod purge;
pub mod reconcile;
pub mod refund;
pub mod rejection;
pub mod row;
pub mod settle;
pub mod trace;
pub mod winners;

#[cfg(test)]
mod testing;
