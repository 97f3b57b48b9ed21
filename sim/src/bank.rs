//! Models the payment back end (the bank): its books, its failure modes and its answers.
//!
//! Invariant: in every failure mode the bank keeps the contract of `payment::ledger::backend`. It pays a
//! packet at most once, and a refusal is final.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use payment::ledger::backend::Payment;
use rand::RngExt;
use ticket::id::{PacketId, UserId};
use ticket::money::Fen;
use world::rng::Stream;

use crate::env::time;
use crate::schedule::BankFault;

/// Time after which a late bank reports a payment.
const LATE_BY_MS: u64 = 4_000;
/// Maximum delay of a slow bank. Some callers time out before then.
const SLOW_MS_MAX: u64 = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureMode {
    pub fault: BankFault,
    pub percent: u32,
    pub until_ms: u64,
}

/// Decision of the bank on one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub user: UserId,
    pub amount: Fen,
    /// False: refused.
    pub paid: bool,
    /// Time from which the bank reports the decision.
    pub known_at_ms: u64,
}

#[derive(Clone, Debug, Default)]
pub struct BankBooks {
    pub entries: BTreeMap<PacketId, Entry>,
    /// Packets that were requested again with a different user or amount. Must stay empty.
    pub changed: BTreeSet<PacketId>,
}

/// Books and failure mode of the bank; they outlive every connection.
#[derive(Default)]
pub struct Bank {
    books: Mutex<BankBooks>,
    failure: Mutex<Option<FailureMode>>,
}

/// Delay and decision (true: paid), or `None` if the bank does not answer.
type Reply = Option<(Duration, bool)>;

impl Bank {
    pub fn set_failure(&self, failure: FailureMode) {
        *self.failure.lock() = Some(failure);
    }

    pub fn books(&self) -> BankBooks {
        self.books.lock().clone()
    }

    /// Returns true while the bank reports each payment to two workers.
    pub(crate) fn reports_twice(&self) -> bool {
        self.failure(time::elapsed_ms()).is_some_and(|failure| failure.fault == BankFault::DoubleCallback)
    }

    fn failure(&self, now_ms: u64) -> Option<FailureMode> {
        self.failure.lock().filter(|failure| now_ms < failure.until_ms)
    }

    /// Decides on a payment. Also returns the name of the fault that affected it, if any.
    pub(crate) fn act(&self, payment: Payment, chance: &mut Stream) -> (Reply, Option<&'static str>) {
        let Payment { packet, user, amount, is_due } = payment;
        let now_ms = time::elapsed_ms();
        let hit = chance.random_range(0..100);
        let fault = self.failure(now_ms).filter(|failure| hit < failure.percent).map(|failure| failure.fault);
        let mut books = self.books.lock();
        // After a refusal the packet may be paid to another user.
        if books.entries.get(&packet).is_some_and(|entry| !entry.paid && entry.user != user) {
            books.entries.remove(&packet);
        }
        let known = books.entries.get(&packet).copied();
        if known.is_some_and(|entry| (entry.user, entry.amount) != (user, amount)) {
            books.changed.insert(packet);
            return (None, None);
        }
        if fault == Some(BankFault::TimeoutNotPaid) {
            return (None, Some("bank-did-not-pay-nor-answer"));
        }
        let paid = is_due && fault != Some(BankFault::Refused);
        let known_at_ms = now_ms + if fault == Some(BankFault::LateCallback) { LATE_BY_MS } else { 0 };
        let entry = *books.entries.entry(packet).or_insert(Entry { user, amount, paid, known_at_ms });
        let answer = (entry.known_at_ms <= now_ms).then_some((Duration::ZERO, entry.paid));
        match (fault, known) {
            (Some(BankFault::TimeoutButPaid), _) => (None, Some("bank-paid-silently")),
            (Some(BankFault::LateCallback), None) => (None, Some("bank-knew-late")),
            (Some(BankFault::Refused), None) => (answer, Some("bank-refused")),
            (Some(BankFault::DoubleCallback), Some(_)) => (answer, Some("bank-reported-twice")),
            (Some(BankFault::Slow), _) => {
                let takes = Duration::from_millis(chance.random_range(200..=SLOW_MS_MAX));
                (answer.map(|(_, paid)| (takes, paid)), Some("bank-was-slow"))
            }
            _ => (answer, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::BatchId;
    use world::rng::Seed;

    use super::*;

    fn payment(is_due: bool, serial: u64, fen: u64) -> Payment {
        let packet = PacketId { build_tag: [1; 4], batch: BatchId(1), serial };
        Payment { packet, user: UserId(7), amount: Fen::new(fen), is_due }
    }

    /// Checks the answer in a failure mode, and the answer to the same request afterwards.
    fn check(fault: BankFault, then: Option<bool>, later: Option<bool>, paid: Option<bool>) {
        time::enter(1);
        let bank = Bank::default();
        let mut chance = Seed::from_number(1).stream(1);
        bank.set_failure(FailureMode { fault, percent: 100, until_ms: 1 });
        let said = |reply: Reply| reply.map(|(_, paid)| paid);
        assert_eq!(said(bank.act(payment(true, 1, 5), &mut chance).0), then, "{fault:?}");
        assert_eq!(bank.books().entries.values().next().map(|entry| entry.paid), paid, "{fault:?}");
        time::advance(Duration::from_millis(LATE_BY_MS));
        assert_eq!(said(bank.act(payment(true, 1, 5), &mut chance).0), later, "{fault:?}");
        time::leave();
    }

    #[test]
    fn a_bank_pays_once_in_every_failure_mode_and_tells_in_the_end() {
        check(BankFault::TimeoutButPaid, None, Some(true), Some(true));
        check(BankFault::TimeoutNotPaid, None, Some(true), None);
        check(BankFault::LateCallback, None, Some(true), Some(true));
        check(BankFault::Slow, Some(true), Some(true), Some(true));
        check(BankFault::Refused, Some(false), Some(false), Some(false));
    }

    #[test]
    fn what_was_cancelled_or_paid_stays_so_and_no_payment_changes_its_amount() {
        time::enter(1);
        let bank = Bank::default();
        let mut chance = Seed::from_number(1).stream(1);
        let mut said =
            |is_due, serial, fen| bank.act(payment(is_due, serial, fen), &mut chance).0.map(|(_, paid)| paid);
        assert_eq!((said(false, 1, 5), said(true, 1, 5)), (Some(false), Some(false)));
        assert_eq!((said(true, 2, 5), said(false, 2, 5)), (Some(true), Some(true)));
        assert_eq!((said(true, 2, 6), bank.books().changed.len()), (None, 1));
        time::leave();
    }
}
