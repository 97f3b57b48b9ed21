//! The sponsors' bank accounts and the tax returns of one event, in a week with advice. Amounts are fen.

use std::collections::{BTreeMap, BTreeSet};

use ticket::id::BatchId;
use ticket::user::Login;

/// The simulated tax. At this rate it equals the winner's money, so nothing is rounded.
pub const TAX_HUNDREDTHS_OF_PERCENT: u32 = 5_000;

#[derive(Clone, Debug, Default)]
pub struct SeenCash {
    pub accounts: BTreeMap<u32, SponsorAccount>,
    /// The sponsor of each row that a budget has had.
    pub sponsors: BTreeMap<BatchId, u32>,
    /// By month.
    pub tax_returns: BTreeMap<String, TaxReturn>,
    /// Users who were held when money lapsed.
    pub held_at_lapse: BTreeSet<Login>,
    /// The refunds that the bank has sent.
    pub transfers: Vec<Transfer>,
    /// The numbers of the lists that finance has paid by hand.
    pub paid_lists: BTreeSet<u32>,
    /// A paid list whose entry the stale copy of the store lacks. Finance has booked it, and so would pay it again.
    pub forgotten_list: Option<u32>,
    /// True once the advice has led to the event's deletion.
    pub has_ended: bool,
}

#[derive(Clone, Debug)]
pub struct Transfer {
    pub sponsor_id: u32,
    pub fen: u64,
    pub reference: String,
}

/// A sponsor's bank account.
#[derive(Clone, Copy, Debug, Default)]
pub struct SponsorAccount {
    pub paid_in: u64,
    pub got_back: u64,
    /// The money that is still with the organiser, by the sponsor's last statement.
    pub stated_rest: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct TaxReturn {
    pub filed: i64,
    /// The tax of the same month in finance's last export.
    pub last_exported: i64,
}
