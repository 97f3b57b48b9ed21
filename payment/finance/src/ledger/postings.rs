//! An event's money as double-entry postings, from the organiser's side.
//!
//! ```text
//!   transaction   debit      credit
//!   funded        cash       unopened     a sponsor's deposit
//!   opened        unopened   pending      a packet that reconcile has not confirmed
//!   credited      unopened   winners      a packet that is its user's
//!   paid          winners    cash
//!   returned      cash       winners      a payment that came back
//!   refunded      unopened   refund       owed to the sponsor; hongbao does not transfer it
//!   lapsed        winners    refund
//!   moved         unopened   unopened     from one of a sponsor's batches to another
//!   transferred   refund     cash         finance has booked its transfer
//!   taken_back    refund     cash         the deposit never arrived
//!   carried_over  refund     cash         it funds another event, in whose cash it appears
//!   reversed      cash       balance      a transfer was wrong, or came back
//!   overpaid      overpaid   cash         a bank's late payment of money that had left or lapsed
//!   recalled      cash       overpaid
//! ```
//! Cash and overpaid are assets. The other accounts are liabilities. Each batch has its own, except for the balance: that is
//! a sponsor's money beside its batches, and takes the place of their accounts.
//!
//! Invariant: a transaction moves one amount between two accounts, so it balances.

use std::collections::BTreeMap;

use jiff::civil::Date;
use payment::payout::id::OrderId;
use payment::payout::purse::Purse;
use payment::payout::purse::movement::Movement;
use serde::{Deserialize, Serialize};
use ticket::id::BatchId;
use ticket::money::Fen;
use world::UnixMs;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    Cash,
    Overpaid,
    Unopened(BatchId),
    Pending(BatchId),
    Winners(BatchId),
    Refund(BatchId),
    /// By the sponsor's id.
    Balance(u32),
}

impl Account {
    pub fn of_batch(batch: BatchId) -> [Account; 4] {
        [Account::Unopened(batch), Account::Pending(batch), Account::Winners(batch), Account::Refund(batch)]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Funded,
    Moved,
    Opened,
    Credited,
    Paid,
    Returned,
    Refunded,
    Lapsed,
    Transferred,
    TakenBack,
    CarriedOver,
    Reversed,
    Overpaid,
    Recalled,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Funded => "funded",
            Kind::Opened => "opened",
            Kind::Credited => "credited",
            Kind::Paid => "paid",
            Kind::Returned => "returned",
            Kind::Refunded => "refunded",
            Kind::Lapsed => "lapsed",
            Kind::Moved => "moved",
            Kind::Transferred => "transferred",
            Kind::TakenBack => "taken_back",
            Kind::CarriedOver => "carried_over",
            Kind::Reversed => "reversed",
            Kind::Overpaid => "overpaid",
            Kind::Recalled => "recalled",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub date: Date,
    pub kind: Kind,
    pub batch: BatchId,
    /// The batch that is credited. Only a move has another than `batch`.
    pub to: BatchId,
    /// The sponsor whose balance it changes, in place of a batch's account.
    pub sponsor_id: Option<u32>,
    pub amount: Fen,
    /// The id of the packet, the order or the amendment, and the user's. Both are empty in a sum.
    pub reference: String,
    pub user: String,
}

impl Transaction {
    pub fn sum(date: Date, kind: Kind, batch: BatchId, amount: Fen) -> Transaction {
        Transaction {
            date,
            kind,
            batch,
            to: batch,
            sponsor_id: None,
            amount,
            reference: String::new(),
            user: String::new(),
        }
    }

    pub fn of_balance(date: Date, kind: Kind, sponsor_id: u32, amount: Fen) -> Transaction {
        Transaction { sponsor_id: Some(sponsor_id), ..Transaction::sum(date, kind, BatchId(0), amount) }
    }

    fn balance_or(&self, of_batch: Account) -> Account {
        self.sponsor_id.map_or(of_batch, Account::Balance)
    }

    pub fn debit(&self) -> Account {
        match self.kind {
            Kind::Funded | Kind::Returned | Kind::Reversed | Kind::Recalled => Account::Cash,
            Kind::Overpaid => Account::Overpaid,
            Kind::Moved | Kind::Opened | Kind::Credited | Kind::Refunded => Account::Unopened(self.batch),
            Kind::Transferred | Kind::TakenBack | Kind::CarriedOver => {
                self.balance_or(Account::Refund(self.batch))
            }
            Kind::Paid | Kind::Lapsed => Account::Winners(self.batch),
        }
    }

    pub fn credit(&self) -> Account {
        match self.kind {
            Kind::Funded | Kind::Moved => self.balance_or(Account::Unopened(self.to)),
            Kind::Opened => Account::Pending(self.batch),
            Kind::Credited | Kind::Returned => Account::Winners(self.batch),
            Kind::Paid | Kind::Transferred | Kind::TakenBack | Kind::CarriedOver | Kind::Overpaid => {
                Account::Cash
            }
            Kind::Recalled => Account::Overpaid,
            Kind::Refunded | Kind::Lapsed | Kind::Reversed => self.balance_or(Account::Refund(self.batch)),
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

/// The part of a payment or of a return that one packet's batch bears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaidPart {
    pub order: OrderId,
    pub at: UnixMs,
    /// For a return, the time of the payment that came back.
    pub returns: Option<UnixMs>,
    pub batch: BatchId,
    pub amount: Fen,
}

/// Divides a purse's payments and returns among its packets.
///
/// Think of the packets as lying in a row. A payment covers the next stretch of it, and a return uncovers the last. So
/// the oldest packets end up paid, as `Purse::shares` says, and a later movement changes no earlier part.
pub fn paid_parts(purse: &Purse) -> Vec<PaidPart> {
    let signed = |fen: Fen| i128::from(fen.get());
    let mut parts = Vec::new();
    // What was written off after a restore paid no packet.
    let mut covered = -signed(purse.unbacked());
    for Movement { order, at, amount, returns } in purse.movements() {
        let before = covered;
        covered += if returns.is_some() { -signed(amount) } else { signed(amount) };
        let stretch = before.min(covered)..before.max(covered);
        let mut start = 0;
        for credit in &purse.release.credits {
            let end = start + signed(credit.amount);
            if let Ok(fen @ 1..) = u64::try_from(end.min(stretch.end) - start.max(stretch.start)) {
                let batch = credit.packet.batch;
                parts.push(PaidPart {
                    order: purse.id().order(order),
                    at,
                    returns,
                    batch,
                    amount: Fen::new(fen),
                });
            }
            start = end;
        }
    }
    assert!(covered.max(0) == signed(purse.sums().paid), "the movements differ from the paid orders");
    parts
}

/// A transaction as a file shows it.
pub(super) struct Line<'a> {
    pub date: Date,
    pub kind: Kind,
    pub debit: &'a str,
    pub credit: &'a str,
    pub amount: Fen,
    pub sponsor: &'a str,
    pub reference: &'a str,
    pub user: &'a str,
}

#[cfg(test)]
mod tests {
    use payment::payout::purse::movement::Reversed;
    use payment::payout::purse::{Credit, Order, OrderState, Release};
    use ticket::id::{BuildId, PacketId, SlotNo, UserId};
    use ticket::sign::SigningKey;

    use super::*;

    #[test]
    fn payments_cover_the_oldest_packets_and_a_return_changes_none_of_them() {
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
        let mut purse = Purse { orders: orders.to_vec(), ..Purse::new(release) };
        let parts = |purse: &Purse| -> Vec<_> {
            paid_parts(purse)
                .iter()
                .map(|part| (part.order.number, part.batch.0, part.amount.get()))
                .collect()
        };
        let paid = [(0, 1, 100), (0, 2, 20), (2, 2, 40)];
        assert_eq!(parts(&purse), paid);

        purse.orders[0].state = OrderState::Refused;
        purse.orders[0].concluded_ms = Some(UnixMs(3));
        purse.reversed.insert(Reversed { order: 0, concluded_ms: UnixMs(2) });
        assert_eq!(parts(&purse), [&paid[..], &[(0, 1, 60), (0, 2, 60)]].concat());
    }
}
