//! Payment takes an opened packet to the user's account, and refunds to the sponsor what is left.
//!
//! Invariant: whenever no open is in progress, each batch balances to the fen: credited + pending + refunded
//! + unissued = budget.
//!
//! Not here: planning and minting (`plan`), shaking and issuing (`access`), storage (`kvsvr`, `queue`).
//! Planning is a separate crate so that this one cannot mint packets.

pub mod amended;
pub mod archive;
pub mod balance;
pub mod books;
mod bulk;
pub mod cash;
pub mod cores;
pub mod counters;
pub mod deletion;
pub mod events;
pub mod fund;
pub mod keyspace;
pub mod ledger;
pub mod limits;
pub mod migrate;
pub mod names;
pub mod open;
mod pause;
pub mod payout;
mod places;
pub mod purge;
pub mod reconcile;
pub mod records;
pub mod refund;
pub mod rejection;
pub mod restored;
pub mod row;
pub mod settle;
pub mod trace;
pub mod unchecked;
pub mod winners;

#[cfg(test)]
mod testing;
