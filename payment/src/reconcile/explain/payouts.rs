//! The findings about payouts as sentences. Each names its order, its user and its lines in the statement.

use std::fmt;

use ticket::money::yuan;
use world::text::{grouped, printable_line};

use crate::reconcile::report::{Discrepancy, PayoutFinding, RowFault};

impl fmt::Display for PayoutFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Users may choose their names, and a name must not add lines to a report.
        let user = self.user_id.map(|login| printable_line(&login.to_string()));
        let user = user.unwrap_or_default();
        let order = self.order.map(|id| format!("Order {id} of user {user}")).unwrap_or_default();
        f.write_str(&sentence(&self.what, &order, &user))?;
        if !self.lines.is_empty() {
            write!(f, " See {}.", self.lines.join(", "))?;
        }
        Ok(())
    }
}

fn sentence(what: &Discrepancy, order: &str, user: &str) -> String {
    let shows = |fen: &i64| format!("the statement shows {} yuan as paid", yuan(*fen));
    match what {
        Discrepancy::ReleasedBeyondCredit { packet, fen, row } => {
            format!("Packet {packet} ({} yuan) is released to user {user}, but {row}.", yuan(*fen))
        }
        Discrepancy::UnsignedPurse { fen } => {
            format!("The purse of user {user} ({} yuan) does not bear finance's signature.", yuan(*fen))
        }
        Discrepancy::PayoutSums { figure, in_purses, in_sums } => describe_sums(figure, *in_purses, *in_sums),
        Discrepancy::AboveCeiling { released_fen, ceiling_fen } => format!(
            "{} yuan are released for payment, but treasurers approved only {} yuan.",
            yuan(*released_fen),
            yuan(*ceiling_fen)
        ),
        Discrepancy::PaidOnlyThere { statement_fen, is_open: true } => {
            format!("{order} is still open in the books, but {}.", shows(statement_fen))
        }
        Discrepancy::PaidOnlyThere { statement_fen, is_open: false } => {
            format!("{order} is not in the books, but {}.", shows(statement_fen))
        }
        Discrepancy::PaidOnlyHere { fen } => {
            format!("{order} is booked as paid with {} yuan, but the statement does not list it.", yuan(*fen))
        }
        Discrepancy::OtherAmount { fen, statement_fen } => {
            format!("{order} is for {} yuan, but {}.", yuan(*fen), shows(statement_fen))
        }
        Discrepancy::OtherPayee { payee } => format!("{order} went to another payee, {payee:?}."),
        Discrepancy::PaidTwice { payments, statement_fen } => {
            format!(
                "{order} was paid {} times, with {} yuan in all.",
                grouped(*payments),
                yuan(*statement_fen)
            )
        }
        Discrepancy::Returned { fen, returned_fen } => format!(
            "{order} is booked as paid with {} yuan, but {} yuan came back. Book the return with \
             `hongbao payout import --correct`.",
            yuan(*fen),
            yuan(*returned_fen)
        ),
        Discrepancy::OpenTooLong { fen, days } => {
            format!("{order} ({} yuan) has had no result for {days} days.", yuan(*fen))
        }
        Discrepancy::PaidButRefused { statement_fen } => {
            format!("{order} is booked as refused, but {}.", shows(statement_fen))
        }
        Discrepancy::PaidButLapsed { statement_fen, lapsed_fen } => format!(
            "{order} is not booked as paid, and {} yuan of this user went back to the sponsors, but {}.",
            yuan(*lapsed_fen),
            shows(statement_fen)
        ),
        Discrepancy::ForeignOrder { reference, statement_fen } => format!(
            "The statement lists {} yuan under {reference:?}, which looks like an order of this build, but is none.",
            yuan(*statement_fen)
        ),
    }
}

fn describe_sums(figure: &str, in_purses: u64, in_sums: u64) -> String {
    match figure.strip_suffix("_fen") {
        Some(state) => format!(
            "The purses have {} yuan {state}, but the books' totals say {} yuan.",
            yuan(in_purses),
            yuan(in_sums)
        ),
        None => format!(
            "There are {} {}, but the books' totals say {}.",
            grouped(in_purses),
            figure.replace('_', " "),
            grouped(in_sums)
        ),
    }
}

impl fmt::Display for RowFault {
    /// Writes a clause that completes "The packet is released, but …".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RowFault::Missing => "the books have no row for it",
            RowFault::NotCredited => "it is not credited",
            RowFault::OtherUser => "it is credited to another user",
            RowFault::OtherAmount => "it is credited with another amount",
        })
    }
}
