//! Payouts take credited money to the winners' accounts. They are the one way in which money leaves.
//!
//! ```text
//!   treasurer   release    adds confirmed credits to a user's purse, and signs the purse
//!   payer       order      stores an order for what the purse owes, then sends it to the back end
//!   payer       conclude   books the back end's final answer: paid, or owed again
//!   treasurer   lapse      after the deadline, returns what is still owed to the sponsors
//! ```
//! Invariant I15: released = owed + sending + paid + lapsed. No user receives more than the confirmed
//! credits, and no payment is made twice.
//!
//! Not here: the format of purses (`books/purse.rs`), the rules that data groups apply (`books/payouts.rs`),
//! and the back ends (crate `providers`).

pub mod carried;
pub mod file;
pub mod held_ids;
pub mod lasting;
pub mod log;
pub mod mandate;
pub mod new_credits;
pub mod payer;
pub mod postponement;
pub mod provider;
pub mod refusal;
pub mod releaser;
pub mod settings;
pub mod store;
pub mod user_limit;

pub use crate::books::purse::{self, command, id, sums};

#[cfg(test)]
pub(crate) mod testing;
