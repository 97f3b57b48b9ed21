//! The changes that treasurers make to purses without a payer.
//!
//! ```text
//!   export   stores orders for what purses owe, and lists the open ones for a bank     owed -> sending
//!   import   concludes orders from the bank's result                                   sending -> paid or owed
//!   close    frees the money of orders that the back end does not take                 sending -> owed
//!   lapse    after the deadline, returns what is still owed to the sponsors            owed -> lapsed
//! ```
//! Each has an outlook, which changes nothing and gives the figures that a second treasurer approves.
//!
//! Invariants: only purses that bear finance's signature are changed or listed. No step moves more than was
//! approved. Each step is safe to repeat.
//!
//! Not here: the grant (`admin::money::payout`), and the files' formats (crates `sheet` and `finance`).

pub mod close;
pub mod export;
mod images;
pub mod import;
mod lapse;
mod mandated;
pub mod overpaid;
pub mod signature;

pub use self::lapse::LapseOutlook;
pub use self::mandated::{FileError, LeftOut, LeftOutPurse, MandatedPurses};

#[cfg(test)]
pub(crate) mod tests;
