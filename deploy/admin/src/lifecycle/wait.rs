//! Decides what the end of an event waits for, and says who can end that wait. Pure.

use payment::payout::settings::Backend;
use serde::Serialize;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;
use world::text::grouped;

use crate::advice::{Command, Next};
use crate::error::Reason;
use crate::money::payout::{BuildPayouts, unpaid};
use crate::text::local_time;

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
    /// The deadline has passed, and some orders have no final answer.
    OpenOrders,
    Lapse,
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
            Unpaid::Export => Command::PayoutExport.with(["--out", "orders.xlsx"]),
            Unpaid::BankAnswer => Command::PayoutImport.with(["result.xlsx"]),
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
            Unpaid::Export => "They are paid by a bank file. To write it, run",
            Unpaid::BankAnswer => "They wait for the bank. Save its answer as result.xlsx, and run",
            Unpaid::OpenOrders => {
                "Some orders are still open: close them, or import their results. To list them, run"
            }
            Unpaid::Lapse => "Move the deadline, pay them by file, or return them to the sponsors with",
        }
    }
}

impl Wait {
    /// Returns the wait for a build's payouts; `None` once all is paid or has lapsed.
    pub fn of_payouts(payouts: &BuildPayouts, now: UnixMs) -> Option<Wait> {
        let unpaid_fen = Some(unpaid(&payouts.sums)).filter(|fen| !fen.is_zero())?;
        let terms = payouts.mandate.terms();
        let has_orders = !payouts.sums.sending.is_zero();
        let is_late = terms.deadline_ms <= now;
        let cause = match terms.backend {
            _ if payouts.mandate.paused.is_some() => Unpaid::Paused,
            Backend::File if has_orders => Unpaid::BankAnswer,
            _ if is_late && has_orders => Unpaid::OpenOrders,
            _ if is_late => Unpaid::Lapse,
            _ if unpaid_fen == payouts.held.fen => Unpaid::Held,
            Backend::File => Unpaid::Export,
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
    use payment::payout::mandate::Pause;
    use payment::payout::sums::Sums;
    use ticket::money::Tally;

    use super::*;
    use crate::money::payout::testing::{DEADLINE, mandate};

    const EARLY: UnixMs = UnixMs(0);

    fn payouts(backend: Backend, owed: u64, sending: u64) -> BuildPayouts {
        let sums = Sums { owed: Fen::new(owed), sending: Fen::new(sending), ..Sums::default() };
        BuildPayouts { mandate: mandate(backend), sums, held: Tally::default() }
    }

    fn cause(payouts: &BuildPayouts, now: UnixMs) -> Option<Unpaid> {
        let Wait::Payouts { cause, .. } = Wait::of_payouts(payouts, now)? else { panic!("another wait") };
        Some(cause)
    }

    #[test]
    fn no_second_export_is_suggested_while_the_bank_has_a_file() {
        assert_eq!(cause(&payouts(Backend::File, 100, 0), EARLY), Some(Unpaid::Export));
        for now in [EARLY, DEADLINE] {
            assert_eq!(cause(&payouts(Backend::File, 100, 1), now), Some(Unpaid::BankAnswer));
        }
    }

    #[test]
    fn a_lapse_is_suggested_only_after_the_deadline_and_the_last_order() {
        assert_eq!(cause(&payouts(Backend::Wallet, 100, 0), EARLY), Some(Unpaid::Payers));
        assert_eq!(cause(&payouts(Backend::Wallet, 100, 1), DEADLINE), Some(Unpaid::OpenOrders));
        assert_eq!(cause(&payouts(Backend::Wallet, 100, 0), DEADLINE), Some(Unpaid::Lapse));
        assert_eq!(cause(&payouts(Backend::Wallet, 0, 0), DEADLINE), None);
    }

    #[test]
    fn payers_are_awaited_only_for_money_that_they_may_send() {
        assert_eq!(cause(&payouts(Backend::Wechat, 100, 0), EARLY), Some(Unpaid::Withdrawals));
        let mut owing = payouts(Backend::Wallet, 100, 0);
        owing.held.fen = Fen::new(99);
        assert_eq!(cause(&owing, EARLY), Some(Unpaid::Payers));
        owing.held.fen = Fen::new(100);
        assert_eq!(cause(&owing, EARLY), Some(Unpaid::Held));
        owing.mandate.paused = Some(Pause { by: "ada".to_owned(), reason: String::new(), at_ms: EARLY });
        assert_eq!(cause(&owing, EARLY), Some(Unpaid::Paused));
    }
}
