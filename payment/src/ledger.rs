//! Double entry in integer fen. Every movement of money is one transfer between two accounts of
//! one batch; the sum over all accounts is zero, always.
//!
//! ```text
//!             fund              settle                credit
//!   Sponsor --------> Escrow ------------> Pending -------------> Payable
//!                       |  '------------- instant -------------->   ^
//!                       |                     '--- reject --> Escrow
//!                       '---- refund ----> Refunded
//! ```
//! Sponsor goes negative by the sponsor's deposit; the other accounts never go negative. For each batch at
//! rest, Payable = credited, Pending = pending, Refunded = refunded and Escrow = unissued. Each data group holds
//! a part of each account, and its parts of Escrow and Refunded may be negative.
//!
//! Invariant: the two legs of a transfer add up to zero, and no balance overflows an i64.

use std::collections::BTreeMap;

use ticket::id::{BatchId, PacketId};
use ticket::money::Fen;

use crate::keyspace::BuildTag;
pub use crate::keyspace::{Account, AccountKind};
use crate::row::{Row, RowState};

/// One movement of money within a batch. Balanced by construction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transfer {
    tag: BuildTag,
    batch: BatchId,
    from: AccountKind,
    to: AccountKind,
    amount_fen: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LedgerError {
    #[error("a transfer of batch {0} moves no money")]
    Zero(BatchId),
    #[error("a transfer of batch {batch} moves {amount_fen} fen, more than an account can hold")]
    TooLarge { batch: BatchId, amount_fen: u64 },
    #[error("an account of batch {} would overflow", .0.batch)]
    Overflow(Account),
}

type Checked = Result<Transfer, LedgerError>;

impl Transfer {
    fn new(tag: BuildTag, batch: BatchId, [from, to]: [AccountKind; 2], amount: Fen) -> Checked {
        assert!(from != to, "money moves between two accounts");
        if amount.get() == 0 {
            return Err(LedgerError::Zero(batch));
        }
        let too_large = LedgerError::TooLarge { batch, amount_fen: amount.get() };
        let amount_fen = i64::try_from(amount.get()).map_err(|_| too_large)?;
        Ok(Transfer { tag, batch, from, to, amount_fen })
    }

    pub fn fund(tag: BuildTag, batch: BatchId, amount: Fen) -> Checked {
        Transfer::new(tag, batch, [AccountKind::Sponsor, AccountKind::Escrow], amount)
    }

    /// Returns the reversal of a deposit whose amendment was taken back.
    pub fn unfund(tag: BuildTag, batch: BatchId, amount: Fen) -> Checked {
        Transfer::new(tag, batch, [AccountKind::Escrow, AccountKind::Sponsor], amount)
    }

    /// Returns the transfer that brings a row's money to its current state; `None` for a rejected row.
    pub fn of_row(Row { packet, amount, state, .. }: &Row) -> Option<Checked> {
        let to = match state {
            RowState::Pending => AccountKind::Pending,
            RowState::Credited => AccountKind::Payable,
            RowState::Rejected(_) => return None,
        };
        Some(Transfer::new(packet.build_tag, packet.batch, [AccountKind::Escrow, to], *amount))
    }

    pub fn credit(packet: PacketId, amount: Fen) -> Checked {
        Transfer::new(packet.build_tag, packet.batch, [AccountKind::Pending, AccountKind::Payable], amount)
    }

    pub fn reject(packet: PacketId, amount: Fen) -> Checked {
        Transfer::new(packet.build_tag, packet.batch, [AccountKind::Pending, AccountKind::Escrow], amount)
    }

    /// Returns the refund of what is left; below zero in a group in which more was opened than funded.
    pub fn refund(tag: BuildTag, batch: BatchId, left_fen: i64) -> Checked {
        let escrow = AccountKind::Escrow;
        let refunded = AccountKind::Refunded;
        let way = if left_fen < 0 { [refunded, escrow] } else { [escrow, refunded] };
        Transfer::new(tag, batch, way, Fen::new(left_fen.unsigned_abs()))
    }

    /// Returns both legs: first the payer's, then the payee's.
    pub fn legs(&self) -> [(Account, i64); 2] {
        let side = |kind| Account { tag: self.tag, batch: self.batch, kind };
        let legs = [(side(self.from), -self.amount_fen), (side(self.to), self.amount_fen)];
        let [(_, taken), (_, given)] = legs;
        assert!(taken + given == 0, "{} fen are taken and {given} given", -taken);
        assert!(given > 0, "a transfer moves {given} fen");
        legs
    }
}

/// Balances in memory: what the KV's accounts must add up to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    balances: BTreeMap<Account, i64>,
}

impl Ledger {
    /// Makes a transfer. After an error nothing is changed.
    pub(crate) fn post(&mut self, transfer: &Transfer) -> Result<(), LedgerError> {
        let [taken, given] = transfer.legs().map(|(account, delta)| -> Result<_, LedgerError> {
            let balance = self.balance(account);
            let sum = balance.checked_add(delta).ok_or(LedgerError::Overflow(account))?;
            assert!(sum - balance == delta, "{account:?} goes from {balance} to {sum} fen by {delta}");
            Ok((account, sum))
        });
        let after = [taken?, given?];
        let [(payer, _), (payee, _)] = after;
        assert!(payer != payee, "{payer:?} pays itself");
        self.balances.extend(after);
        Ok(())
    }

    pub(crate) fn add_found(&mut self, account: Account, balance: i64) -> Result<(), LedgerError> {
        let sum = self.balance(account).checked_add(balance).ok_or(LedgerError::Overflow(account))?;
        self.balances.insert(account, sum);
        Ok(())
    }

    /// Counts a refund as escrow again, because some groups have not given back their part.
    pub(crate) fn reopen(&mut self, refunded: Account) -> Result<(), LedgerError> {
        let fen = self.balances.remove(&refunded).unwrap_or(0);
        self.add_found(Account { kind: AccountKind::Escrow, ..refunded }, fen)
    }

    /// Returns the refunded amount of a batch; `None` before its refund.
    pub(crate) fn refunded(&self, tag: BuildTag, batch: BatchId) -> Option<i64> {
        self.balances.get(&Account { tag, batch, kind: AccountKind::Refunded }).copied()
    }

    pub(crate) fn balance(&self, account: Account) -> i64 {
        self.balances.get(&account).copied().unwrap_or(0)
    }

    /// Returns all accounts ever used, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Account, i64)> + '_ {
        self.balances.iter().map(|(account, balance)| (*account, *balance))
    }

    #[cfg(test)]
    pub(crate) fn total(&self) -> i128 {
        self.balances.values().map(|balance| i128::from(*balance)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_and_too_much_are_refused_and_change_nothing() {
        let packet = PacketId { build_tag: [1; 4], batch: BatchId(1), serial: 1 };
        let payable = Account { tag: [1; 4], batch: BatchId(1), kind: AccountKind::Payable };
        assert_eq!(Transfer::credit(packet, Fen::new(0)), Err(LedgerError::Zero(BatchId(1))));
        assert!(matches!(Transfer::credit(packet, Fen::new(u64::MAX)), Err(LedgerError::TooLarge { .. })));
        let mut ledger = Ledger::default();
        ledger.add_found(payable, i64::MAX).expect("room");
        let before = ledger.clone();
        let transfer = Transfer::credit(packet, Fen::new(1)).expect("an amount");
        assert_eq!(ledger.post(&transfer), Err(LedgerError::Overflow(payable)));
        assert_eq!(ledger, before);
    }

    #[test]
    fn account_numbers_are_frozen() {
        assert_eq!(AccountKind::ALL.map(|kind| kind as u8), [1, 2, 3, 4, 5]);
        assert_eq!([1, 2, 3, 4, 5].map(AccountKind::from_u8), AccountKind::ALL.map(Some));
        assert_eq!([0, 6].map(AccountKind::from_u8), [None, None]);
    }
}
