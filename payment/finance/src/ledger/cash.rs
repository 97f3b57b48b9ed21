//! The ledger's transactions that come from the cash book. Each has the day on which it was booked.

use std::collections::BTreeMap;

use jiff::civil::Date;
use payment::balance::{Movement, MovementKind};
use payment::cash::Fact;
use payment::cash::by_hand::LAPSE_NAME;
use payment::payout::file::overpaid::Overpayment;
use ticket::id::BatchId;
use ticket::money::Fen;

use super::Journal;
use super::postings::{Account, Kind, Transaction};
use crate::error::{Result, damaged};
use crate::source::Source;

/// Returns the fen by which the sponsors' movements change the event's cash.
pub(super) fn net_movement(source: &Source) -> i128 {
    let movements = source.accounts.keys().flat_map(|sponsor_id| source.movements(*sponsor_id));
    movements.map(|it| i128::from(it.fen.get()) * if it.kind.is_inward() { 1 } else { -1 }).sum()
}

impl Journal<'_> {
    pub(super) fn add_paid_by_hand(&mut self) -> Result<()> {
        let source = self.source;
        for (entry, mut rest, held) in source.cash.hand_payments() {
            let date = self.date(entry.booked_ms)?;
            let held: BTreeMap<BatchId, Fen> = held.iter().copied().collect();
            for batch in source.manifest.batches.iter().map(|batch| batch.batch) {
                let owed = self.owed(Account::Winners(batch), Date::MAX);
                let payable = owed.checked_sub(held.get(&batch).copied().unwrap_or_default());
                let amount = rest.min(payable.unwrap_or_default());
                rest = rest.checked_sub(amount).expect("it is the lesser");
                self.add(Transaction::sum(date, Kind::Paid, batch, amount))?;
            }
            if !rest.is_zero() {
                return Err(damaged(format!(
                    "the cash book has {rest} yuan more as paid than the books owe; after a restore, finish the event \
                     again"
                )));
            }
        }
        let Some(lapse) = source.cash.get(LAPSE_NAME) else { return Ok(()) };
        let date = self.date(lapse.booked_ms)?;
        for (batch, fen) in source.cash.lapsed_by_hand() {
            self.add(Transaction::sum(date, Kind::Lapsed, *batch, *fen))?;
        }
        Ok(())
    }

    pub(super) fn add_overpayments(&mut self) -> Result<()> {
        for entry in self.source.cash.entries() {
            let (kind, Overpayment { order, fen, batch }) = match entry.fact {
                Fact::Overpaid(overpayment) => (Kind::Overpaid, overpayment),
                Fact::Recalled(overpayment) => (Kind::Recalled, overpayment),
                _ => continue,
            };
            let sum = Transaction::sum(self.date(entry.booked_ms)?, kind, batch, fen);
            self.add(Transaction { reference: order.to_string(), ..sum })?;
        }
        Ok(())
    }

    pub(super) fn add_movements(&mut self) -> Result<()> {
        for sponsor_id in self.source.accounts.keys() {
            for movement in self.source.movements(*sponsor_id) {
                self.add_movement(*sponsor_id, movement)?;
            }
        }
        Ok(())
    }

    /// Adds a movement. Money that leaves comes from the sponsor's balance first, and then from its batches' refunds.
    fn add_movement(
        &mut self,
        sponsor_id: u32,
        Movement { at_ms, kind, fen, reference }: Movement,
    ) -> Result<()> {
        let date = self.date(at_ms)?;
        let is_inward = kind.is_inward();
        let kind = match kind {
            MovementKind::Surplus => Kind::Funded,
            MovementKind::Shortfall | MovementKind::TakenBack => Kind::TakenBack,
            MovementKind::Transferred => Kind::Transferred,
            MovementKind::Reversed => Kind::Reversed,
            MovementKind::CarriedOver => Kind::CarriedOver,
        };
        let whole = Transaction {
            reference: reference.clone(),
            ..Transaction::of_balance(date, kind, sponsor_id, fen)
        };
        if is_inward {
            return self.add(whole);
        }
        let own = self.source.manifest.batches.iter().filter(|batch| batch.sponsor_id == sponsor_id);
        let of_batches = own.map(|batch| Transaction {
            reference: reference.clone(),
            ..Transaction::sum(date, kind, batch.batch, fen)
        });
        let parts: Vec<Transaction> = [whole.clone()].into_iter().chain(of_batches).collect();
        let amount = self.divide(fen, &parts)?;
        self.add(Transaction { amount, ..whole })
    }

    /// Adds each part with as much of a sum as its debited account owes, and returns the rest.
    fn divide(&mut self, mut undivided: Fen, parts: &[Transaction]) -> Result<Fen> {
        // Money that was due on that day comes first, so that a later lapse changes no earlier transfer.
        for is_of_day in [true, false] {
            for part in parts {
                let amount =
                    undivided.min(self.owed(part.debit(), if is_of_day { part.date } else { Date::MAX }));
                undivided = undivided.checked_sub(amount).expect("it is the lesser");
                self.add(Transaction { amount, ..part.clone() })?;
            }
        }
        Ok(undivided)
    }

    /// Returns what an account owes, without the money that lapsed after a day.
    fn owed(&self, account: Account, until: Date) -> Fen {
        let lapsed = match account {
            Account::Refund(batch) | Account::Winners(batch) => self.lapsed.get(&batch),
            _ => None,
        };
        let later: i128 =
            lapsed.into_iter().flatten().filter(|(date, _)| until < **date).map(|(_, fen)| fen).sum();
        let owed = -self.balances.get(&account).copied().unwrap_or_default() - later;
        Fen::new(u64::try_from(owed).unwrap_or_default())
    }
}
