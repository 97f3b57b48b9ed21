//! Interface to the service that really pays. The embedded ledger pays by booking; a bank would pay first
//! and be booked afterwards.
//!
//! A row whose earlier payment is unknown is rejected only if the service says that it was not paid.
//! Settlement credits instant packets by booking alone: with a bank, they have to wait for reconcile.
//!
//! Invariant: requests are idempotent by packet and user, and whichever comes first decides; a timeout is
//! `Unknown`, never `Refused`.

use async_trait::async_trait;
use ticket::id::{PacketId, UserId};
use ticket::money::Fen;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Payment {
    /// With the user, the payment's id. It is asked for another user only after it was refused.
    pub packet: PacketId,
    pub user: UserId,
    pub amount: Fen,
    /// False for a payment that is never to be made, unless it was.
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
    /// Makes payments, or sees to it that they are never made; answered in order, each on its own.
    async fn pay(&self, payments: Vec<Payment>) -> Vec<Payout>;
}

/// The ledger in the KV itself: to book a payment is to make it, so what is pending was never paid.
#[derive(Clone, Copy, Debug, Default)]
pub struct EmbeddedLedger;

#[async_trait]
impl PaymentBackend for EmbeddedLedger {
    async fn pay(&self, payments: Vec<Payment>) -> Vec<Payout> {
        let payout = |payment: &Payment| if payment.is_due { Payout::Paid } else { Payout::Refused };
        payments.iter().map(payout).collect()
    }
}
