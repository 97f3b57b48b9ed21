//! Late payments of a bank whose money had been paid again, or had lapsed.
//!
//! No purse can take such a payment, because it would have paid more than it was credited. So the company bears it until
//! the bank recalls it.
//!
//! Not here: their entries in the cash book (`cash`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::id::BatchId;
use ticket::money::Fen;
use world::UnixMs;

use crate::payout::id::OrderId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overpayment {
    pub order: OrderId,
    pub fen: Fen,
    /// The batch of the purse's first packet, under whose sponsor the ledger shows it.
    pub batch: BatchId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BookedOverpayment {
    pub overpayment: Overpayment,
    pub booked_ms: UnixMs,
    pub is_recalled: bool,
}

/// A build's overpayments, by their orders.
pub type Overpayments = BTreeMap<OrderId, BookedOverpayment>;
