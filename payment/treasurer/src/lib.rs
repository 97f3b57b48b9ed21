//! The treasurers' steps, from a launch to a deletion, with the rules that each enforces. They need a build's keys, so they
//! run on a treasurer's machine, in the treasury and in the simulator, and never on a node.
//!
//! Invariants: nothing here runs in the background or prompts a person. Every step is safe to repeat.
//!
//! Not here: the rules of the books (crate `payment`), and what nodes allow a treasurer (crate `node`).

pub mod agenda;
pub mod amend;
pub mod archive;
pub mod balances;
pub mod build;
pub mod by_hand;
pub mod cash;
pub mod catch_up;
pub mod deletion;
pub mod gate;
pub mod lifecycle;
pub mod money;
pub mod payout;
pub mod release;
pub mod restore_check;
pub mod revision;

#[cfg(test)]
mod testing;
