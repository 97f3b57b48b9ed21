//! The mark that a restore leaves on each build until treasurers have compared its books with the bank's statement.
//!
//! ```text
//!   hongbao/unchecked/<build>     written by the last restore, and answered by an entry of the cash book
//! ```
//! A copy of the backup store looks whole although it lacks the last files and transfers. Only the bank knows those.
//!
//! Invariant: no money of a marked build is exported, lapses, is refunded or funds a plan.
//!
//! Not here: catching up with the log (`restored`), which comes first.

use std::collections::BTreeMap;
use std::time::Duration;

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{FORMAT, decode};
use ticket::id::BuildId;
use ticket::money::{Fen, Tally};
use world::UnixMs;

use crate::cash::{self, RestoreCheck};
use crate::payout::id::OrderId;
use crate::payout::purse::{Order, OrderState};
use crate::payout::settings::DAY;
use crate::payout::store::{self, StoreError};
use crate::restored;

pub const PREFIX: &str = "hongbao/unchecked/";
/// Time in which a bank carries out a file or a transfer.
pub const PAID_WITHIN: Duration = DAY.saturating_mul(3);
const PURSES_PER_READ: usize = 1_000;

pub fn key(build: BuildId) -> String {
    format!("{PREFIX}{build}")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unchecked {
    pub format: u32,
    pub build: BuildId,
    /// The time after which the books may lack a payment.
    pub since_ms: UnixMs,
    pub restored_ms: UnixMs,
}

/// The side that pays a build's winners, which decides what its check needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PaidBy {
    Orders,
    Hand,
    /// The event is deleted.
    Nobody,
}

/// The reason why a check does not lift the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortcoming {
    /// The bank may still be paying what it got before the restore.
    TooEarly,
    /// The statement ends before the bank has paid all that.
    TooShort,
    /// hongbao pays the winners, and no statement of the paying account was compared with the purses.
    NoStatement,
    /// Nobody has said what the statement shows as sent to sponsors.
    NoTransfers,
    /// Finance pays the winners, and nobody has said what it has paid.
    NoHandPayments,
}

impl Unchecked {
    /// Returns the time that a statement has to reach.
    pub fn paid_by_ms(&self) -> UnixMs {
        self.restored_ms.plus(PAID_WITHIN)
    }

    /// Returns the key of the entry that lifts it.
    pub fn check_key(&self) -> String {
        cash::prefix(self.build) + &cash::check_name(self.restored_ms)
    }

    pub fn judge(&self, check: &RestoreCheck, paid_by: PaidBy, now: UnixMs) -> Result<(), Shortcoming> {
        match check {
            RestoreCheck { accepts_loss: true, .. } => Ok(()),
            _ if now < self.paid_by_ms() => Err(Shortcoming::TooEarly),
            RestoreCheck { stated: None, .. } if paid_by == PaidBy::Orders => Err(Shortcoming::NoStatement),
            RestoreCheck { until_ms, .. } if *until_ms < Some(self.paid_by_ms()) => {
                Err(Shortcoming::TooShort)
            }
            RestoreCheck { transferred: None, .. } => Err(Shortcoming::NoTransfers),
            RestoreCheck { paid_by_hand: None, .. } if paid_by == PaidBy::Hand => {
                Err(Shortcoming::NoHandPayments)
            }
            RestoreCheck { .. } => Ok(()),
        }
    }
}

/// Reads the mark of a build's last restore, also if that is lifted.
pub async fn last(kv: &dyn Kv, build: BuildId) -> Result<Option<Unchecked>, KvError> {
    if let Some(pair) = kv.get(key(build).as_bytes()).await? {
        // Treating an unreadable mark as absent would let money move.
        return decode(&key(build), &pair.value).map_err(|error| KvError::Unavailable(error.to_string()));
    }
    let restored = restored::read(kv, build).await?.filter(|restored| restored.may_lack_bank_files);
    Ok(restored.map(|it| Unchecked {
        format: FORMAT,
        build,
        since_ms: it.saved_ms,
        restored_ms: it.restored_ms,
    }))
}

/// Reads a build's mark; `None` if it has none, or if that is lifted.
pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<Option<Unchecked>, KvError> {
    let Some(mark) = last(kv, build).await? else { return Ok(None) };
    Ok(kv.get(mark.check_key().as_bytes()).await?.is_none().then_some(mark))
}

/// Returns those of a statement's payments that the purses lack.
pub async fn unbooked(kv: &dyn Kv, paid: &BTreeMap<OrderId, Fen>) -> Result<Tally, StoreError> {
    let mut missing = Tally::default();
    for some in Vec::from_iter(paid).chunks(PURSES_PER_READ) {
        let purses = store::purses(kv, &Vec::from_iter(some.iter().map(|(id, _)| id.purse))).await?;
        for ((id, fen), purse) in some.iter().zip(purses) {
            let order = purse.as_ref().and_then(|purse| purse.orders.get(usize::from(id.number)));
            if !order.is_some_and(|order| explains(order, **fen)) {
                missing.add(**fen);
            }
        }
    }
    Ok(missing)
}

/// Returns true if an order accounts for a payment. A payer books its own open order, and never pays that twice.
fn explains(order: &Order, fen: Fen) -> bool {
    let is_payers = order.state == OrderState::Open && !order.by_file;
    order.amount == fen && (order.state == OrderState::Paid || is_payers)
}

#[cfg(test)]
mod tests {
    use ticket::control::encode;

    use super::*;

    const SAMPLE: &str =
        r#"{"format":1,"build":"07070707070707070707070707070707","since_ms":100,"restored_ms":200}"#;

    fn mark() -> Unchecked {
        decode("a mark", SAMPLE.as_bytes()).expect("a mark")
    }

    #[test]
    fn the_bytes_of_a_mark_are_frozen() {
        assert_eq!(encode(&mark())[..], *SAMPLE.as_bytes());
    }

    #[test]
    fn only_a_statement_that_reaches_past_the_banks_time_lifts_the_mark() {
        let paid_by = mark().paid_by_ms();
        let before = UnixMs(paid_by.0 - 1);
        let whole = RestoreCheck {
            restored_ms: mark().restored_ms,
            until_ms: Some(paid_by),
            stated: Some(Tally::default()),
            transferred: Some(Fen::ZERO),
            paid_by_hand: None,
            accepts_loss: false,
        };
        assert_eq!(mark().judge(&whole, PaidBy::Orders, paid_by), Ok(()));
        assert_eq!(mark().judge(&whole, PaidBy::Orders, before), Err(Shortcoming::TooEarly));
        for until_ms in [None, Some(before)] {
            let short = RestoreCheck { until_ms, ..whole };
            assert_eq!(mark().judge(&short, PaidBy::Orders, paid_by), Err(Shortcoming::TooShort));
        }
        let silent = RestoreCheck { transferred: None, ..whole };
        assert_eq!(mark().judge(&silent, PaidBy::Orders, paid_by), Err(Shortcoming::NoTransfers));
        let by_word = RestoreCheck { stated: None, ..whole };
        assert_eq!(mark().judge(&by_word, PaidBy::Orders, paid_by), Err(Shortcoming::NoStatement));
        assert_eq!(mark().judge(&by_word, PaidBy::Nobody, paid_by), Ok(()));
        assert_eq!(mark().judge(&by_word, PaidBy::Hand, paid_by), Err(Shortcoming::NoHandPayments));
        let with_lists = RestoreCheck { paid_by_hand: Some(Fen::ZERO), ..by_word };
        assert_eq!(mark().judge(&with_lists, PaidBy::Hand, paid_by), Ok(()));
        assert_eq!(
            mark().judge(&RestoreCheck { accepts_loss: true, ..by_word }, PaidBy::Orders, before),
            Ok(())
        );
    }

    #[test]
    fn an_exported_order_explains_a_payment_only_once_it_is_booked_as_paid() {
        let amount = Fen::new(120);
        let order = |state, by_file| Order { amount, by_file, made_ms: UnixMs(1), state, concluded_ms: None };
        assert!(explains(&order(OrderState::Paid, true), amount));
        assert!(explains(&order(OrderState::Open, false), amount));
        assert!(!explains(&order(OrderState::Open, true), amount));
        assert!(!explains(&order(OrderState::Refused, false), amount));
        assert!(!explains(&order(OrderState::Paid, true), Fen::new(121)));
    }
}
