//! What outsiders saw of a week: users in their apps, sponsors and payees on their accounts, and treasurers in
//! the output of commands. Amounts are fen.
//!
//! Invariant: a restore takes nothing out of this history.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use oracles::invariants::Issue;
use oracles::invariants::i2_claims::ControlWrite;
use payment::payout::id::{OrderId, PurseId};
use ticket::id::{BatchId, BuildId, PacketId};
use ticket::user::Login;

use super::cash::SeenCash;

#[derive(Clone, Debug, Default)]
pub struct WeekHistory {
    pub events: Vec<SeenEvent>,
    pub payments: Vec<Payment>,
    /// Payees for whom the back end has failed at some time.
    pub troubled: BTreeSet<Login>,
    pub releases: Vec<SeenRelease>,
    pub restores: Vec<SeenRestore>,
    pub limits: Option<DailyLimits>,
    pub holds: Vec<SeenHold>,
    pub delayed: Vec<DelayedPacket>,
    /// Payments that a stale copy of the store lacked, and that no purse could take. No payer can count them.
    pub unbooked: BTreeSet<OrderId>,
    /// True if the operator follows advice.
    pub is_advised: bool,
}

/// One user's hold in one event.
#[derive(Clone, Debug)]
pub struct SeenHold {
    pub build: BuildId,
    pub user: Login,
    /// The time from when requests that were under way had landed to the first attempt to lift the hold.
    pub barred_ms: Range<u64>,
    /// Orders that the bank had before the hold.
    pub filed: BTreeSet<OrderId>,
    /// True once `payout unhold` has succeeded.
    pub is_lifted: bool,
}

/// A packet that was opened while a follower with a delay ran.
#[derive(Clone, Copy, Debug)]
pub struct DelayedPacket {
    pub packet: PacketId,
    /// True if its purse showed it shortly before the delay's end.
    pub is_released_before: bool,
    pub is_released_after: bool,
}

#[derive(Clone, Debug)]
pub struct SeenRestore {
    /// The time from the snapshot until the disks were lost.
    pub lost_ms: Range<u64>,
    pub day: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct DailyLimits {
    pub total: u64,
    pub user: u64,
}

#[derive(Clone, Debug)]
pub struct SeenEvent {
    pub build: BuildId,
    /// The sponsors' orders, by the last amendment that the operator saw come into force.
    pub funded: BTreeMap<BatchId, u64>,
    pub told: BTreeMap<(Login, PacketId), Told>,
    pub issuing: Vec<SeenIssuing>,
    pub first_lapse_ms: Option<u64>,
    /// The payments that the last catch-up with a statement has listed as unexplained.
    pub unexplained: BTreeMap<Login, u64>,
    /// `None` until the event is finished.
    pub outcome: Option<EventOutcome>,
    pub cash: SeenCash,
}

/// The records that nodes sealed during one visit of the users, and the claims that the cluster had afterwards.
#[derive(Clone, Debug)]
pub struct SeenIssuing {
    pub issues: Vec<Issue>,
    pub claims: Vec<(i64, ControlWrite)>,
}

/// A packet whose open was acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Told {
    pub fen: u64,
    /// Times of the first acknowledgement, and of the last one that the cluster had to store anew.
    pub first_ms: u64,
    pub last_ms: u64,
    /// True once a purse has shown it. The store has it then.
    pub is_released: bool,
    /// True if it was on lost disks only, or the account of a restore lists it as lost.
    pub may_be_lost: bool,
}

#[derive(Clone, Debug, Default)]
pub struct EventOutcome {
    pub refunded: u64,
    pub purses: BTreeMap<Login, ShownPurse>,
}

/// The output of `payout show`.
#[derive(Clone, Debug, Default)]
pub struct ShownPurse {
    pub packets: BTreeSet<PacketId>,
    pub paid: u64,
    /// Money that is owed, held or lapsed.
    pub unpaid: u64,
    /// What a lost cluster has paid for packets that no log has. The company bears it, and `paid` leaves it out.
    pub written_off: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PaidBy {
    Wallet,
    /// A wallet that the terms do not name.
    OtherWallet,
    Bank,
    /// Finance itself, from the list of winners.
    Hand,
}

#[derive(Clone, Copy, Debug)]
pub struct Payment {
    pub id: OrderId,
    pub payee: Login,
    pub fen: u64,
    pub by: PaidBy,
    pub at_ms: u64,
    pub day: u64,
    pub is_returned: bool,
}

/// A release after which payouts ran, and the wallet worked for all but the troubled payees.
#[derive(Clone, Debug)]
pub struct SeenRelease {
    pub build: BuildId,
    pub at_ms: u64,
    pub day: u64,
    /// All that was released so far to each payee who had no trouble until then.
    pub healthy: BTreeMap<Login, u64>,
    /// Each payee's open orders in events whose payouts are paused. They go out as soon as the pause ends.
    pub paused: BTreeMap<Login, u64>,
    /// Orders that were answered on this day. A payer cannot tell whether one was paid just before midnight.
    pub answered: BTreeSet<OrderId>,
}

impl SeenEvent {
    /// Returns what commands show as paid for a user's unknown packets. Only a catch-up shows that of a user without a purse.
    pub fn written_off(&self, user: &Login) -> u64 {
        let purse = self.outcome.as_ref().and_then(|outcome| outcome.purses.get(user));
        purse.map_or_else(
            || self.unexplained.get(user).copied().unwrap_or_default(),
            |purse| purse.written_off,
        )
    }
}

impl WeekHistory {
    pub fn may_be_held(&self, build: BuildId, user: &Login) -> bool {
        self.holds.iter().any(|hold| hold.build == build && hold.user == *user && !hold.is_lifted)
    }

    /// Adds up the payments that `counts` chooses.
    pub fn paid(&self, counts: impl Fn(&Payment) -> bool) -> u64 {
        self.payments.iter().filter(|payment| counts(payment)).map(|payment| payment.fen).sum()
    }

    /// Returns what a user has received in an event, and kept.
    pub fn received(&self, build: BuildId, user: &Login) -> u64 {
        let purse = PurseId::of(build, user);
        self.paid(|payment| payment.id.purse == purse && !payment.is_returned)
    }
}
