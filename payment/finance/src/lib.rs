//! The files of a finance department: it writes winners, ledgers and sponsors' statements, and reads what
//! banks and providers say that they paid.
//!
//! Invariants: an export changes nothing in the books, and appears whole or not at all. A line about an order
//! is read exactly, or its file is refused.
//!
//! Not here: connecting to a cluster, and printing.

pub mod amended_terms;
pub mod bank_results;
pub mod error;
pub mod hand_list;
mod headers;
pub mod ledger;
pub mod list_summary;
pub mod orders;
pub mod payees;
pub mod payments_file;
pub mod profile;
pub mod source;
pub mod sponsor;
pub mod statement;
pub mod tax;
pub mod user_list;
pub mod winners;
