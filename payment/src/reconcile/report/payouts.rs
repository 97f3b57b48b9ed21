//! The part of a report about payouts. Only a comparison with a statement fills it.

use serde::Serialize;
use ticket::id::PacketId;
use ticket::money::Tally;
use ticket::user::Login;
use world::UnixMs;

use super::kind::FindingKind;
use crate::payout::id::OrderId;
use crate::payout::sums::Sums;

/// A difference between rows, purses and statement, with all that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PayoutFinding {
    #[serde(flatten)]
    pub what: Discrepancy,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<OrderId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_id: Option<Login>,
    /// Places in the statement, each as `file:line`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

/// The way in which a purse's credit differs from its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RowFault {
    Missing,
    NotCredited,
    OtherUser,
    OtherAmount,
}

/// The kinds of differences. `fen` is what the books say, and `statement_fen` the sum of an order's lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Discrepancy {
    /// A packet in a purse that is not a credited row of this user with this amount.
    ReleasedBeyondCredit {
        packet: PacketId,
        fen: u64,
        row: RowFault,
    },
    UnsignedPurse {
        fen: u64,
    },
    /// A total that the groups keep, and that differs from the sum of the purses.
    PayoutSums {
        figure: &'static str,
        in_purses: u64,
        in_sums: u64,
    },
    AboveCeiling {
        released_fen: u64,
        ceiling_fen: u64,
    },
    /// A payment whose order is still open, or is missing from its user's purse.
    PaidOnlyThere {
        statement_fen: i64,
        is_open: bool,
    },
    PaidOnlyHere {
        fen: u64,
    },
    OtherAmount {
        fen: u64,
        statement_fen: i64,
    },
    OtherPayee {
        payee: String,
    },
    PaidTwice {
        payments: u64,
        statement_fen: i64,
    },
    /// A paid order whose money came back, in whole or in part.
    Returned {
        fen: u64,
        returned_fen: u64,
    },
    OpenTooLong {
        fen: u64,
        days: u64,
    },
    PaidButRefused {
        statement_fen: i64,
    },
    /// A payment that the books do not count, to a user whose money has gone back to the sponsors.
    PaidButLapsed {
        statement_fen: i64,
        lapsed_fen: u64,
    },
    /// An id that begins as this build's do, and is no order of any purse.
    ForeignOrder {
        reference: String,
        statement_fen: i64,
    },
}

impl Discrepancy {
    pub fn kind(&self) -> FindingKind {
        match self {
            Discrepancy::ReleasedBeyondCredit { .. } => FindingKind::ReleasedBeyondCredit,
            Discrepancy::UnsignedPurse { .. } => FindingKind::UnsignedPurse,
            Discrepancy::PayoutSums { .. } => FindingKind::PayoutSums,
            Discrepancy::AboveCeiling { .. } => FindingKind::AboveCeiling,
            Discrepancy::PaidOnlyThere { .. } => FindingKind::PaidOnlyThere,
            Discrepancy::PaidOnlyHere { .. } => FindingKind::PaidOnlyHere,
            Discrepancy::OtherAmount { .. } => FindingKind::OtherAmount,
            Discrepancy::OtherPayee { .. } => FindingKind::OtherPayee,
            Discrepancy::PaidTwice { .. } => FindingKind::PaidTwice,
            Discrepancy::Returned { .. } => FindingKind::Returned,
            Discrepancy::OpenTooLong { .. } => FindingKind::OpenTooLong,
            Discrepancy::PaidButRefused { .. } => FindingKind::PaidButRefused,
            Discrepancy::PaidButLapsed { .. } => FindingKind::PaidButLapsed,
            Discrepancy::ForeignOrder { .. } => FindingKind::ForeignOrder,
        }
    }

    /// Returns true if money has left that the books do not explain, or if a payer would send such money.
    pub fn calls_for_pause(&self) -> bool {
        match self {
            Discrepancy::ReleasedBeyondCredit { .. }
            | Discrepancy::OtherPayee { .. }
            | Discrepancy::PaidTwice { .. }
            | Discrepancy::PaidButRefused { .. }
            | Discrepancy::PaidButLapsed { .. } => true,
            Discrepancy::PaidOnlyThere { is_open, .. } => !is_open,
            Discrepancy::OtherAmount { fen, statement_fen } => i128::from(*fen) < i128::from(*statement_fen),
            Discrepancy::ForeignOrder { statement_fen, .. } => 0 < *statement_fen,
            // Payers stop by themselves for a missing signature and above the ceiling.
            Discrepancy::UnsignedPurse { .. }
            | Discrepancy::AboveCeiling { .. }
            | Discrepancy::PayoutSums { .. }
            | Discrepancy::PaidOnlyHere { .. }
            | Discrepancy::Returned { .. }
            | Discrepancy::OpenTooLong { .. } => false,
        }
    }
}

/// One file of a statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StatementFile {
    pub name: String,
    /// Its movements of money, including those that are not this build's.
    pub lines: u64,
    /// Beginning of the time for which it was taken as complete; `None` for no limit.
    pub from_ms: Option<UnixMs>,
    pub until_ms: Option<UnixMs>,
}

/// The figures of a comparison with a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PayoutFigures {
    /// The sum of all purses.
    #[serde(flatten)]
    pub sums: Sums,
    /// Credited packets that are in no purse yet.
    pub unreleased: Tally,
    pub files: Vec<StatementFile>,
    /// Paid orders that the statement confirms to the fen.
    pub confirmed: Tally,
    /// Orders that only a statement for another time can confirm.
    pub outside_period: Tally,
    /// Lines that an earlier file has too.
    pub repeated_lines: u64,
    pub other_builds_lines: u64,
    /// Lines about payments that hongbao did not make.
    pub unrelated_lines: u64,
    /// True if this comparison paused the payouts.
    pub paused: bool,
}
