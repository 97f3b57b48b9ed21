//! An event's money as double-entry postings, from the organiser's side.
//!
//! ```text
//!   transaction   debit      credit
//!   funded        cash       unopened     a sponsor's deposit
//!   opened        unopened   pending      a packet that reconcile has not confirmed
//!   credited      unopened   winners      a packet that is its user's
//!   paid          winners    cash
//!   refunded      unopened   refund       owed to the sponsor; hongbao does not transfer it
//!   lapsed        winners    refund
//! ```
//! Cash is an asset. The other accounts are liabilities, and each batch has its own.
//!
//! Invariant: a transaction moves one amount between two accounts, so it balances.

use std::collections::BTreeMap;

use jiff::civil::Date;
use payment::payout::id::OrderId;
use payment::payout::purse::{OrderState, Purse};
use serde::Serialize;
use ticket::id::BatchId;
use ticket::money::Fen;
use world::UnixMs;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    Cash,
    Unopened(BatchId),
    Pending(BatchId),
    Winners(BatchId),
    Refund(BatchId),
}

impl Account {
    pub fn of_batch(batch: BatchId) -> [Account; 4] {
        [Account::Unopened(batch), Account::Pending(batch), Account::Winners(batch), Account::Refund(batch)]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Funded,
    Opened,
    Credited,
    Paid,
    Refunded,
    Lapsed,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Funded => "funded",
            Kind::Opened => "opened",
            Kind::Credited => "credited",
            Kind::Paid => "paid",
            Kind::Refunded => "refunded",
            Kind::Lapsed => "lapsed",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub date: Date,
    pub kind: Kind,
    pub batch: BatchId,
    pub amount: Fen,
    /// The id of the packet, the order or the amendment, and the user's. Both are empty in a sum.
    pub reference: String,
    pub user: String,
}

impl Transaction {
    pub fn sum(date: Date, kind: Kind, batch: BatchId, amount: Fen) -> Transaction {
        Transaction { date, kind, batch, amount, reference: String::new(), user: String::new() }
    }

    pub fn debit(&self) -> Account {
        match self.kind {
            Kind::Funded => Account::Cash,
            Kind::Opened | Kind::Credited | Kind::Refunded => Account::Unopened(self.batch),
            Kind::Paid | Kind::Lapsed => Account::Winners(self.batch),
        }
    }

    pub fn credit(&self) -> Account {
        match self.kind {
            Kind::Funded => Account::Unopened(self.batch),
            Kind::Opened => Account::Pending(self.batch),
            Kind::Credited => Account::Winners(self.batch),
            Kind::Paid => Account::Cash,
            Kind::Refunded | Kind::Lapsed => Account::Refund(self.batch),
        }
    }
}

/// Balances in fen. A debit is positive, so liabilities are negative.
pub type Balances = BTreeMap<Account, i128>;

pub fn post(balances: &mut Balances, transaction: &Transaction) {
    let fen = i128::from(transaction.amount.get());
    *balances.entry(transaction.debit()).or_default() += fen;
    *balances.entry(transaction.credit()).or_default() -= fen;
}

/// The part of a paid order that one packet's batch bears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaidPart {
    pub order: OrderId,
    pub at: UnixMs,
    pub batch: BatchId,
    pub amount: Fen,
}

/// Names the orders that paid each packet. `Purse::shares` alone decides how much of a packet is paid, so the
/// ledger agrees with the sponsors' statements.
pub fn paid_parts(purse: &Purse) -> Vec<PaidPart> {
    let shares = purse.shares().into_iter().filter(|(_, share)| !share.paid.is_zero());
    let mut packets = shares.map(|(credit, share)| (credit.packet.batch, share.paid.get()));
    let mut packet = packets.next();
    let mut parts = Vec::new();
    // What was written off after a restore paid no packet.
    let mut unbacked = purse.unbacked().get();
    for (number, order) in (0..).zip(&purse.orders).filter(|(_, order)| order.state == OrderState::Paid) {
        let at = order.concluded_ms.unwrap_or(order.made_ms);
        let written_off = unbacked.min(order.amount.get());
        unbacked -= written_off;
        let mut undivided = order.amount.get() - written_off;
        while undivided > 0 {
            let (batch, unassigned) = packet.expect("the paid shares cover the paid orders");
            let fen = undivided.min(unassigned);
            parts.push(PaidPart { order: purse.id().order(number), at, batch, amount: Fen::new(fen) });
            undivided -= fen;
            packet = if fen < unassigned { Some((batch, unassigned - fen)) } else { packets.next() };
        }
    }
    assert!(packet.is_none(), "the paid shares exceed the paid orders");
    parts
}

#[cfg(test)]
mod tests {
    use payment::payout::purse::{Credit, Order, Release};
    use ticket::id::{BuildId, PacketId, SlotNo, UserId};
    use ticket::sign::SigningKey;

    use super::*;

    #[test]
    fn paid_orders_are_divided_among_the_oldest_packets() {
        let build = BuildId([1; 16]);
        let credit = |(batch, fen)| {
            let packet = PacketId { build_tag: build.tag(), batch: BatchId(batch), serial: batch.into() };
            Credit { packet, slot: SlotNo(0), amount: Fen::new(fen) }
        };
        let order = |(fen, state)| Order {
            amount: Fen::new(fen),
            by_file: false,
            made_ms: UnixMs(1),
            state,
            concluded_ms: Some(UnixMs(2)),
        };
        let credits = [(1, 100), (2, 60), (3, 40)].map(credit).to_vec();
        let release = Release::sign(build, UserId(7).into(), credits, &SigningKey::from_bytes([1; 32]));
        let orders = [(120, OrderState::Paid), (80, OrderState::Refused), (40, OrderState::Paid)].map(order);
        let parts = paid_parts(&Purse { orders: orders.to_vec(), ..Purse::new(release) });
        let parts: Vec<_> =
            parts.iter().map(|part| (part.order.number, part.batch.0, part.amount.get())).collect();
        assert_eq!(parts, [(0, 1, 100), (0, 2, 20), (2, 2, 40)]);
    }
}
