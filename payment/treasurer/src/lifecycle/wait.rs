//! Decides what the end of an event waits for, and says who can end that wait. Pure.
//!
//! Invariant: a lapse is advised only if all that is owed is unpayable.

use admin::advice::{Command, Next};
use admin::error::Reason;
use admin::money::payout::{BuildPayouts, unpaid};
use admin::text::{local_time, rfc3339};
use payment::payout::file::import::LATE_REQUESTS_WITHIN;
use payment::payout::mandate::Terms;
use payment::payout::settings::{Backend, DAY, next_midnight};
use serde::{Serialize, Serializer};
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;
use world::mutant::{Mutant, armed};
use world::text::grouped;

use crate::payout::overdue::Overdue;

/// Whole days for which a passed deadline is moved.
const EXTENSION_DAYS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "for", rename_all = "snake_case")]
pub enum Wait {
    Grace { until_ms: UnixMs },
    Queue { opens: u64 },
    Review { until_ms: UnixMs },
    Payouts { unpaid_fen: Fen, deadline_ms: UnixMs, cause: Unpaid },
}

/// The reason why released money is not paid yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unpaid {
    /// Payers are at work, or single purses are stuck. Only this wait can end without a person.
    Payers,
    Paused,
    Held,
    Withdrawals,
    Export,
    BankAnswer,
    /// Payers send nothing any more, and some of their orders have no final answer.
    OpenOrders,
    /// Payers have found that the back end will never pay some open orders.
    ExpiredOrders,
    /// Payers have got no final answer, and nothing that they sent is on its way any more.
    BackEndAnswer,
    /// The nodes no longer have the event's back end.
    Reroute,
    /// Since a restore, the back end has not answered about some users, whom exports and lapses leave out.
    CatchUp,
    /// The books were restored, and nothing is exported or lapses before their check.
    Check,
    Lapse,
    /// The deadline has passed, and payers can go on until this new one.
    #[serde(untagged, serialize_with = "name_extension")]
    Extension(UnixMs),
}

/// Writes the cause as a word, like the others. The advised command has the new deadline.
fn name_extension<S: Serializer>(_: &UnixMs, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str("extension")
}

impl Unpaid {
    /// Returns the command that moves such money on, or shows it.
    pub fn next(self, build: BuildId) -> Next {
        Next { build: Some(build), ..self.command() }
    }

    fn command(self) -> Next {
        match self {
            Unpaid::Payers | Unpaid::Held | Unpaid::Withdrawals | Unpaid::OpenOrders => {
                Command::PayoutStatus.with(["--stuck"])
            }
            Unpaid::Paused => Command::PayoutStatus.into(),
            Unpaid::Export => Command::PayoutExport.with(["--out", "orders.xlsx", "--new"]),
            Unpaid::BankAnswer | Unpaid::BackEndAnswer => Command::PayoutImport.with(["result.xlsx"]),
            Unpaid::ExpiredOrders => Command::PayoutClose.into(),
            Unpaid::CatchUp => Command::MoneyCatchUp.with(["--statement", "statement.csv"]),
            Unpaid::Check => Command::MoneyCheck.into(),
            Unpaid::Reroute => Command::PayoutReroute.into(),
            Unpaid::Extension(deadline) => Command::PayoutExtend.with(["--deadline", &rfc3339(deadline)]),
            Unpaid::Lapse => Command::PayoutLapse.into(),
        }
    }

    /// Returns the words that lead to the [command](Unpaid::next).
    fn advice(self) -> &'static str {
        match self {
            Unpaid::Payers => "The payers go on. To see what holds them up, run",
            Unpaid::Paused => "Payouts are paused. To see why, run",
            Unpaid::Held => "Their winners are on hold: free them, or let the money lapse. To list them, run",
            Unpaid::Withdrawals => "Their winners have yet to withdraw them. To list those, run",
            Unpaid::Export => "They have to be paid by a bank file. To write it, run",
            Unpaid::BankAnswer => {
                "They wait for the bank. If it never got the file, see `hongbao payout export --help` for --again. \
                 Otherwise save its answer as result.xlsx, and run"
            }
            Unpaid::OpenOrders => {
                "Some orders are still open. Wait until a day after the deadline. To list them, run"
            }
            Unpaid::ExpiredOrders => {
                "The back end never took some orders. To free their money for a file, run"
            }
            Unpaid::BackEndAnswer => {
                "Look up each open order at the back end; `hongbao payout status --stuck` lists them. Save the \
                 results as result.xlsx, and run"
            }
            Unpaid::Reroute => {
                "The cluster no longer has their back end. Put it back, run `hongbao payout readdress` if it has only moved, or pay them by file with"
            }
            Unpaid::CatchUp => {
                "Since the restore, the back end has not said what it paid to some users. Save its statement as \
                 statement.csv, and run"
            }
            Unpaid::Check => {
                "The books were restored, and may lack a bank file. To compare them with a statement, run"
            }
            Unpaid::Extension(_) => "The deadline passed before they were paid. To let payers go on, run",
            Unpaid::Lapse => {
                "Their winners are on hold, were refused, or won too little for an order. Unless you can pay \
                 them by file, return the money to the sponsors with"
            }
        }
    }

    /// Returns the way to end the orders that are open after the deadline.
    fn of_open_orders(terms: &Terms, overdue: Overdue, now: UnixMs) -> Unpaid {
        if overdue.awaits_bank {
            Unpaid::BankAnswer
        } else if overdue.has_expired {
            Unpaid::ExpiredOrders
        } else if terms.deadline_ms.plus(LATE_REQUESTS_WITHIN) <= now {
            Unpaid::BackEndAnswer
        } else {
            Unpaid::OpenOrders
        }
    }

    /// Returns the way to pay money whose deadline has passed. `backend` is the one that the nodes have now.
    fn after_deadline(terms: &Terms, overdue: Overdue, backend: Option<Backend>, now: UnixMs) -> Unpaid {
        let has_payers = terms.backend != Backend::File && backend == Some(terms.backend);
        let latest = terms.rider.as_ref().map(|rider| rider.latest_ms);
        let tonight = next_midnight(now);
        match latest.filter(|latest| has_payers && !overdue.is_deadline_final && tonight < *latest) {
            Some(latest) => Unpaid::Extension(tonight.plus(DAY * EXTENSION_DAYS).min(latest)),
            None => Unpaid::Export,
        }
    }
}

impl Wait {
    /// Returns the wait for a build's payouts; `None` once all is paid or has lapsed. `backend` is the one that the
    /// nodes have now.
    pub fn of_payouts(
        payouts: &BuildPayouts,
        overdue: Overdue,
        backend: Option<Backend>,
        now: UnixMs,
    ) -> Option<Wait> {
        let unpaid_fen = Some(unpaid(&payouts.sums)).filter(|fen| !fen.is_zero())?;
        let terms = payouts.mandate.terms();
        let has_orders = !payouts.sums.sending.is_zero();
        let is_late = terms.deadline_ms <= now;
        let cause = match terms.backend {
            _ if payouts.mandate.paused.is_some() => Unpaid::Paused,
            Backend::File if overdue.awaits_back_end && !overdue.awaits_bank && overdue.has_payable => {
                Unpaid::Export
            }
            Backend::File if overdue.awaits_back_end => Unpaid::of_open_orders(terms, overdue, now),
            Backend::File if has_orders => Unpaid::BankAnswer,
            _ if is_late && has_orders => Unpaid::of_open_orders(terms, overdue, now),
            _ if is_late && unpaid_fen <= overdue.stopped => Unpaid::Payers,
            _ if is_late && (unpaid_fen <= overdue.unpayable || armed(Mutant::LapseAdvisedFirst)) => {
                Unpaid::Lapse
            }
            _ if is_late && Some(unpaid_fen) <= overdue.unpayable.checked_add(overdue.given_up) => {
                Unpaid::Export
            }
            _ if is_late => Unpaid::after_deadline(terms, overdue, backend, now),
            _ if unpaid_fen == payouts.held.fen => Unpaid::Held,
            Backend::File => Unpaid::Export,
            own if backend != Some(own) => Unpaid::Reroute,
            backend if backend.needs_withdrawal() && !has_orders => Unpaid::Withdrawals,
            _ => Unpaid::Payers,
        };
        Some(Wait::Payouts { unpaid_fen, deadline_ms: terms.deadline_ms, cause })
    }

    /// Says in one line what is waited for.
    pub fn summary(&self, timezone: &str) -> String {
        match *self {
            Wait::Grace { until_ms } => {
                format!("packets can be opened until {}", local_time(until_ms, timezone))
            }
            Wait::Queue { opens } => format!("{} opens are still in the queue", grouped(opens)),
            Wait::Review { until_ms } => {
                format!("the last winners can be reviewed until {}", local_time(until_ms, timezone))
            }
            Wait::Payouts { unpaid_fen, deadline_ms, .. } => {
                format!("{unpaid_fen} yuan are unpaid (deadline {})", local_time(deadline_ms, timezone))
            }
        }
    }

    /// Returns the reason of a command that stops because of this wait.
    pub fn reason(&self, build: BuildId) -> Reason {
        match *self {
            Wait::Grace { until_ms } => Reason::GracePeriod { build, until_ms: Some(until_ms) },
            Wait::Queue { .. } => Reason::OpensQueued,
            Wait::Review { until_ms } => Reason::ReviewPeriod { build, until_ms },
            Wait::Payouts { unpaid_fen, .. } => Reason::WinnersUnpaid { build, fen: unpaid_fen },
        }
    }

    /// Returns the command that ends the wait, or shows its cause; `None` if only time does.
    pub fn next(&self, build: BuildId) -> Option<Next> {
        match self {
            Wait::Grace { .. } | Wait::Review { .. } => None,
            Wait::Queue { .. } => Some(Command::Status.into()),
            Wait::Payouts { cause, .. } => Some(cause.next(build)),
        }
    }

    /// Says what a person can do about it.
    pub fn advice(&self) -> String {
        match self {
            Wait::Grace { .. } => "Wait until then, or shorten that time with --grace.".to_owned(),
            Wait::Queue { .. } => "To see why they are not settled, run `hongbao status`.".to_owned(),
            Wait::Review { .. } => "Wait until then, or shorten that time with --delay.".to_owned(),
            Wait::Payouts { cause, .. } => format!("{} `{} --build DIR`.", cause.advice(), cause.command()),
        }
    }
}

#[cfg(test)]
mod tests {
    use payment::payout::mandate::{Pause, Rider};
    use payment::payout::sums::Sums;
    use ticket::money::Tally;

    use super::*;
    use crate::payout::testing::{DEADLINE, mandate};

    const EARLY: UnixMs = UnixMs(0);

    fn payouts(backend: Backend, owed: u64, sending: u64) -> BuildPayouts {
        let sums = Sums { owed: Fen::new(owed), sending: Fen::new(sending), ..Sums::default() };
        BuildPayouts { mandate: mandate(backend), sums, held: Tally::default() }
    }

    fn cause(payouts: &BuildPayouts, now: UnixMs) -> Option<Unpaid> {
        cause_if(payouts, Overdue::default(), now)
    }

    fn cause_if(payouts: &BuildPayouts, overdue: Overdue, now: UnixMs) -> Option<Unpaid> {
        let wait = Wait::of_payouts(payouts, overdue, Some(Backend::Wallet), now)?;
        let Wait::Payouts { cause, .. } = wait else { panic!("another wait") };
        Some(cause)
    }

    /// Returns payouts that owe 100 fen, and whose deadline can move by this many days.
    fn extensible(backend: Backend, days: u32) -> BuildPayouts {
        let mut payouts = payouts(backend, 100, 0);
        let latest_ms = next_midnight(DEADLINE).plus(DAY * days);
        let rider = Rider { latest_ms, ..Rider::default() };
        payouts.mandate.signed.terms.rider = Some(rider);
        payouts
    }

    #[test]
    fn a_passed_deadline_is_moved_as_far_as_the_back_end_allows() {
        let moved_by = |days: u32| Some(Unpaid::Extension(next_midnight(DEADLINE).plus(DAY * days)));
        assert_eq!(cause(&extensible(Backend::Wallet, 60), DEADLINE), moved_by(EXTENSION_DAYS));
        assert_eq!(cause(&extensible(Backend::Wallet, 1), DEADLINE), moved_by(1));
        assert_eq!(serde_json::json!(moved_by(1)), "extension");
    }

    #[test]
    fn what_payers_cannot_pay_any_more_goes_by_file() {
        let is_final = Overdue { is_deadline_final: true, ..Overdue::default() };
        assert_eq!(cause_if(&extensible(Backend::Wallet, 60), is_final, DEADLINE), Some(Unpaid::Export));
        for (backend, days) in [(Backend::Wallet, 0), (Backend::File, 60), (Backend::Alipay, 20)] {
            assert_eq!(cause(&extensible(backend, days), DEADLINE), Some(Unpaid::Export), "{backend}");
        }
    }

    #[test]
    fn no_second_export_is_suggested_while_the_bank_has_a_file() {
        assert_eq!(cause(&payouts(Backend::File, 100, 0), EARLY), Some(Unpaid::Export));
        for now in [EARLY, DEADLINE] {
            assert_eq!(cause(&payouts(Backend::File, 100, 1), now), Some(Unpaid::BankAnswer));
        }
    }

    #[test]
    fn a_lapse_is_suggested_only_when_nothing_else_can_be_paid() {
        assert_eq!(cause(&payouts(Backend::Wallet, 100, 0), EARLY), Some(Unpaid::Payers));
        assert_eq!(cause(&payouts(Backend::Wallet, 100, 1), DEADLINE), Some(Unpaid::OpenOrders));
        let with_unpayable = |fen| {
            let overdue = Overdue { unpayable: Fen::new(fen), ..Overdue::default() };
            cause_if(&payouts(Backend::Wallet, 100, 0), overdue, DEADLINE)
        };
        assert_eq!(with_unpayable(99), Some(Unpaid::Export));
        assert_eq!(with_unpayable(100), Some(Unpaid::Lapse));
        assert_eq!(cause(&payouts(Backend::Wallet, 0, 0), DEADLINE), None);
    }

    #[test]
    fn every_open_order_gets_a_command_that_ends_it() {
        let open = payouts(Backend::Wallet, 100, 1);
        let of = |overdue| cause_if(&open, overdue, DEADLINE);
        assert_eq!(of(Overdue { awaits_bank: true, ..Overdue::default() }), Some(Unpaid::BankAnswer));
        assert_eq!(of(Overdue { has_expired: true, ..Overdue::default() }), Some(Unpaid::ExpiredOrders));
        assert_eq!(cause(&open, DEADLINE.plus(DAY)), Some(Unpaid::BackEndAnswer));
    }

    #[test]
    fn the_open_orders_of_a_replaced_back_end_keep_nobody_else_waiting() {
        let of = |has_payable| {
            let overdue = Overdue { awaits_back_end: true, has_payable, ..Overdue::default() };
            cause_if(&payouts(Backend::File, 100, 1), overdue, EARLY)
        };
        assert_eq!([of(true), of(false)], [Some(Unpaid::Export), Some(Unpaid::OpenOrders)]);
    }

    #[test]
    fn payers_are_awaited_only_for_money_that_they_may_send() {
        let of_wechat = payouts(Backend::Wechat, 100, 0);
        let wait = Wait::of_payouts(&of_wechat, Overdue::default(), Some(Backend::Wechat), EARLY);
        assert!(matches!(wait, Some(Wait::Payouts { cause: Unpaid::Withdrawals, .. })), "{wait:?}");
        assert_eq!(cause(&of_wechat, EARLY), Some(Unpaid::Reroute), "the nodes have a wallet");
        let mut owing = payouts(Backend::Wallet, 100, 0);
        owing.held.fen = Fen::new(99);
        assert_eq!(cause(&owing, EARLY), Some(Unpaid::Payers));
        owing.held.fen = Fen::new(100);
        assert_eq!(cause(&owing, EARLY), Some(Unpaid::Held));
        owing.mandate.paused = Some(Pause { by: "ada".to_owned(), reason: String::new(), at_ms: EARLY });
        assert_eq!(cause(&owing, EARLY), Some(Unpaid::Paused));
    }
}
