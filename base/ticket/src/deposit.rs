//! The sponsors' payments that finance lists beside a budget.
//!
//! Not here: whether one is booked already, and the balance that it funds (`payment::balance`).

use serde::{Deserialize, Serialize};

use crate::money::Fen;

/// The account of a company that spends its own money.
pub const OWN_FUNDS: &str = "own-funds";
pub const REFERENCE_CHARS_MAX: usize = 100;

/// One line of the company's bank statement. With a sum of zero, it says that the sponsor has paid nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListedDeposit {
    pub sponsor_id: u32,
    pub fen: Fen,
    /// The day on which it arrived, as `YYYY-MM-DD`.
    pub date: String,
    /// The bank's number of the payment.
    pub reference: String,
}

/// Returns true for a text that can name an entry of the cash book.
pub fn is_reference(text: &str) -> bool {
    (1..=REFERENCE_CHARS_MAX).contains(&text.chars().count()) && !text.contains(char::is_control)
}
