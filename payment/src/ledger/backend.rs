//! The interface to the service that pays users. The embedded ledger pays by booking. A bank would pay first,
//! and the payment would be booked afterwards.
//!
//! If the outcome of an earlier payment is unknown, its row is rejected only when the service confirms that
//! it did not pay. Settlement credits instant packets by booking alone, so with a bank they must wait for
//! reconcile.
//!
//! Invariant: requests are idempotent by packet and user, and the first request decides the outcome. A
//! timeout is `Unknown`, never `Refused`.

use async_trait::async_trait;
use ticket::id::{PacketId, UserId};
use ticket::money::Fen;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Payment {
    /// Packet and user together identify the payment. A packet is requested for another user only after a
    /// refusal.
    pub packet: PacketId,
    pub user: UserId,
    pub amount: Fen,
    /// False to cancel the payment for good, unless it was already made.
    pub is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payout {
    /// Made, now or before.
    Paid,
    /// Not made, and never will be.
    Refused,
    /// Perhaps made. Ask again.
    Unknown,
}

#[async_trait]
pub trait PaymentBackend: Send + Sync + 'static {
    /// Makes or cancels each payment independently, and returns the outcomes in order.
    async fn pay(&self, payments: Vec<Payment>) -> Vec<Payout>;
}

/// The ledger in the KV itself. Booking a payment makes it, so a pending row was never paid.
#[derive(Clone, Copy, Debug, Default)]
pub struct EmbeddedLedger;

#[async_trait]
impl PaymentBackend for EmbeddedLedger {
    async fn pay(&self, payments: Vec<Payment>) -> Vec<Payout> {
        let payout = |payment: &Payment| if payment.is_due { Payout::Paid } else { Payout::Refused };
        payments.iter().map(payout).collect()
    }
}
