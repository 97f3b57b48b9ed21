//! One row of a bank's results, and the reasons why it cannot be booked.
//!
//! Not here: reading the file (crate `finance`).

use std::fmt;

use ticket::money::{Fen, yuan};
use world::UnixMs;

use crate::payout::command::Conclusion;
use crate::payout::id::OrderId;
use crate::payout::purse::{Order, OrderState};

/// One row of a result. `P` is its place in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<P> {
    pub id: OrderId,
    /// `Open` for a row without a result.
    pub state: OrderState,
    pub amount: Option<Fen>,
    pub payee: Option<String>,
    pub paid_ms: Option<UnixMs>,
    /// The reason for a refusal.
    pub reason: String,
    pub place: P,
}

impl<P> Entry<P> {
    pub(super) fn conclusion(&self, order: Order) -> Conclusion {
        match self.state {
            OrderState::Paid => Conclusion::Paid(order.amount),
            _ => Conclusion::Refused(self.reason.clone()),
        }
    }
}

/// The reason why an entry cannot be booked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem<P> {
    /// The entry at this place has the same id.
    Duplicate(P),
    OtherBuild,
    NoPurse,
    NotSigned,
    /// The books lack the order, and payouts are not paused as they are after a restore.
    NoOrder,
    /// The books lack the order, and it cannot be the next one of its purse.
    DoesNotFollow,
    /// The books lack the order, and its purse owes only this much.
    NotOwed(Fen),
    /// The books lack the order, and make none while its user is held.
    Held,
    NoAmount,
    /// The order is for this amount.
    OtherAmount(Fen),
    /// The order is for this user.
    OtherPayee(String),
    /// The order has this result, and the import may not correct it.
    Contradiction(OrderState),
    /// The order's result was corrected at this time, and the entry is not known to be later.
    Superseded(UnixMs),
    /// A refused order was paid after all, but its money is in this open order.
    OrderedAgain(OrderId),
    /// The payment came back, but its user still has the overpayment with this id.
    Overpaid(OrderId),
    /// The back end's last word was that it holds the order.
    Waiting,
    /// A payer may send the order, or a request of one may arrive, until this time.
    WithPayer(UnixMs),
}

impl<P: fmt::Display> Problem<P> {
    /// Says what is wrong with an entry, and what to do. `time` formats a time for people.
    pub fn describe(&self, entry: &Entry<P>, time: impl Fn(UnixMs) -> String) -> String {
        let id = entry.id;
        let amount = yuan(entry.amount.unwrap_or_default().get());
        match self {
            Problem::Duplicate(first) => {
                format!("order {id} is also in {first}; keep one row for each order")
            }
            Problem::OtherBuild => format!("order {id} belongs to another build; import it with that build"),
            Problem::NoPurse => format!(
                "there is no order {id}; correct the id or, after a restore, repeat `hongbao reconcile run --release`"
            ),
            Problem::NotSigned => {
                format!("the purse of order {id} does not bear finance's signature; remove the row")
            }
            Problem::NoOrder => format!(
                "there is no order {id}; correct the id or, if a restore lost the order, run `hongbao payout pause` and repeat the import"
            ),
            Problem::DoesNotFollow => format!(
                "there is no order {id}, and its user's previous order is missing or open; import that result first"
            ),
            Problem::NotOwed(owed) => format!(
                "there is no order {id}, and its user is owed {} yuan, not {amount}; \
                 after a restore, repeat `hongbao reconcile run --release`",
                yuan(owed.get())
            ),
            Problem::Held => format!(
                "there is no order {id}, and its user is held; while payouts are paused, run `hongbao payout \
                 unhold`, import the file, and hold the user again"
            ),
            Problem::NoAmount => format!("order {id} has no amount; fill it in"),
            Problem::OtherAmount(ordered) => format!(
                "order {id} is for {} yuan, not {amount}; correct the amount, or leave the status empty",
                yuan(ordered.get())
            ),
            Problem::OtherPayee(user) => {
                let payee = entry.payee.as_deref().unwrap_or_default();
                format!(
                    "order {id} is for user {user:?}, not {payee:?}; check that the rows were not mixed up"
                )
            }
            Problem::Contradiction(OrderState::Paid) => format!(
                "order {id} is already booked as paid; if the money came back, repeat the command with --correct"
            ),
            Problem::Contradiction(_) => format!(
                "order {id} is already booked as refused; if the bank paid it after all, repeat the command with \
                 --correct before the next export"
            ),
            Problem::Superseded(at) => format!(
                "order {id} was corrected at {}; remove the row or, if it is newer, give it a later paid_at",
                time(*at)
            ),
            Problem::OrderedAgain(open) => format!(
                "the money of order {id} was ordered again; stop order {open} at the bank, and add it as refused"
            ),
            Problem::Overpaid(first) => {
                format!(
                    "the user of order {id} was overpaid by order {first}; list that one as returned, with the time"
                )
            }
            Problem::Waiting => format!(
                "the back end still holds order {id}, and may pay it; have it refused there, which payers then book"
            ),
            Problem::WithPayer(until) => format!(
                "order {id} is not from an export, and the back end may still pay it; import it after {}",
                time(*until)
            ),
        }
    }
}
