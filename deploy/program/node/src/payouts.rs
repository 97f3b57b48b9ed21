//! A node's part in payouts: the payer role, the steps that change mandates, and the reports on them.
//!
//! Not here: how a payer works (`payment::payout::payer`), and who may send which command about a purse
//! (`authority/rights.rs`).

pub(crate) mod balances;
pub(crate) mod cash;
pub(crate) mod mandates;
pub(crate) mod payer;
pub(crate) mod reports;
pub(crate) mod rules;

#[cfg(test)]
pub(crate) mod testing;
