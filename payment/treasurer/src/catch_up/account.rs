//! The account with which catching up ends: what was recovered, what is lost, and for whom.
//!
//! Invariant: the lost wins and the write-offs are read from the books, so a later repeat shows what is still lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use admin::error::Result;
use admin::money::users::UserIds;
use kvsvr::api::Kv;
use payment::payout::purse::{OrderState, Purse};
use payment::payout::store::{self, Purses};
use payment::payout::sums::Sums;
use payment::reconcile::recover::{Evidence, RecoverError, Recovered, Win, WinState};
use payment::reconcile::statement::StatedPayments;
use payment::restored::{self, Restored};
use serde::Serialize;
use ticket::control::{EventRecord, EventState, SlotWindow};
use ticket::edition::AmendmentId;
use ticket::id::{BuildId, PacketId, SlotNo, UserId};
use ticket::money::{self, Fen, PacketTally, Tally};
use ticket::user::Login;
use world::UnixMs;

use super::doubts::PLAIN_NUMBERS;
use crate::build::BuildDir;
use crate::payout::hold::Replayed;

/// A packet that was won before the restore, and that the books lack. Its user may or may not have opened it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LostWin {
    pub user: UserId,
    pub packet: PacketId,
    pub fen: Fen,
    /// Time until which the user's app can open the ticket again; `None` if the event takes no opens.
    pub opens_until_ms: Option<UnixMs>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UserSum {
    pub user_id: Login,
    pub fen: Fen,
}

/// A user's money in an event that the snapshot lacks, or whose first release the log lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnbookedPurse {
    pub user_id: Login,
    pub released_fen: Fen,
    /// As far as the log's imports and the statement show it.
    pub paid_fen: Fen,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Account {
    pub event: String,
    pub build: BuildId,
    /// The directory that is in force.
    pub dir: PathBuf,
    /// `None` for an event that began after the snapshot, of which nothing can be booked.
    pub restored: Option<Restored>,
    pub amendments_applied: Vec<AmendmentId>,
    pub amendments_withdrawn: Vec<AmendmentId>,
    /// The reason why later slots may not run.
    pub plan_doubt: Option<String>,
    /// Slots that had run ahead of the snapshot's timetable.
    pub ended_slots: Vec<String>,
    pub holds: Replayed,
    /// The packets that this run has released again.
    #[serde(with = "PacketTally")]
    pub released: Tally,
    /// The number of opens that this run has booked again, and that are not released.
    pub opens: u64,
    /// The number of logged opens that two treasurers can book only once payouts have begun.
    pub waiting_opens: u64,
    /// The steps that had begun, and whose results the backup store lacks.
    pub unfinished_steps: Vec<String>,
    #[serde(rename = "paid_fen")]
    pub paid: Fen,
    #[serde(rename = "lapsed_fen")]
    pub lapsed: Fen,
    /// True if the build's payouts have begun. They stay paused.
    pub has_payouts: bool,
    /// The build's payouts afterwards.
    pub sums: Sums,
    pub lost: Vec<LostWin>,
    pub unbooked: Vec<UnbookedPurse>,
    /// Payments that no known packet explains. No sponsor is charged for them.
    pub written_off: Vec<UserSum>,
    /// Money that a directory released whose log is missing.
    #[serde(rename = "unlogged_fen")]
    pub unlogged: Fen,
    /// True if files that went to a bank after the snapshot have to be imported by hand.
    pub needs_bank_files: bool,
    /// True if a refund of the event has begun, in this cluster or the lost one.
    pub was_refunded: bool,
    /// Other builds that have not caught up.
    pub still_behind: Vec<Restored>,
    /// The ids of the lost wins' users that a journal or a logged open has.
    #[serde(skip)]
    logins: BTreeMap<UserId, Login>,
}

/// The slots whose opens may be lost, each with the time until which its tickets open.
type SlotsAtRisk = BTreeMap<SlotNo, Option<UnixMs>>;

impl Account {
    pub(super) fn new(build: &BuildDir) -> Account {
        let event = build.manifest.event.clone();
        Account { event, build: build.manifest.build, dir: build.path.clone(), ..Account::default() }
    }

    /// Describes what this run has booked, for a person and for the journal.
    pub fn changes(&self) -> Vec<String> {
        let noun = if self.released.count == 1 { "packet" } else { "packets" };
        let mut changes = vec![
            format!("released again: {} {noun} of {} yuan", self.released.count, self.released.fen),
            format!("booked as paid: {} yuan", self.paid),
            format!("booked as lapsed: {} yuan", self.lapsed),
        ];
        changes.extend(
            (self.opens > 0).then(|| format!("opens booked again, not yet released: {}", self.opens)),
        );
        changes
    }

    /// Looks up the ids of the users whose wins are lost. If a journal keeps no names, one is known only from another
    /// of the user's packets.
    pub async fn user_ids(&self, kv: &dyn Kv) -> Result<UserIds> {
        let users = self.users_without_login().into_iter();
        let (plain, others): (BTreeSet<UserId>, BTreeSet<UserId>) =
            users.partition(|user| user.0 < PLAIN_NUMBERS);
        let mut ids = payment::trace::logins(kv, &others).await?;
        ids.extend(plain.into_iter().map(|user| (user, Login::Number(user))));
        ids.extend(&self.logins);
        Ok(UserIds(ids))
    }

    fn users_without_login(&self) -> BTreeSet<UserId> {
        self.lost.iter().map(|win| win.user).filter(|user| !self.logins.contains_key(user)).collect()
    }

    pub(super) fn add_recovered(&mut self, recovered: Recovered, before: Sums, after: Sums) {
        self.released = recovered.released;
        self.opens = recovered.opens;
        self.paid = after.paid.checked_sub(before.paid).unwrap_or_default();
        self.lapsed = after.lapsed.checked_sub(before.lapsed).unwrap_or_default();
        self.written_off
            .extend(recovered.unexplained.into_iter().map(|(user_id, fen)| UserSum { user_id, fen }));
    }

    pub(super) async fn add_lost(&mut self, evidence: &mut Evidence<'_>, slots: &SlotsAtRisk) -> Result<()> {
        let mut add = |Win { row, has_login, state, .. }: Win| {
            if let Some(until) = slots.get(&row.slot).filter(|_| state == WinState::Unbooked) {
                self.lost.push(LostWin {
                    user: row.user,
                    packet: row.packet,
                    fen: row.amount,
                    opens_until_ms: *until,
                });
                self.logins.extend(has_login.then(|| (row.user, row.login())));
            }
        };
        evidence.each_win(&mut add).await?;
        self.lost.sort_by_key(|win| (win.user, win.packet));
        let users = self.users_without_login();
        if !users.is_empty() {
            let opens = evidence.logged_opens()?.into_iter().filter(|row| users.contains(&row.user));
            self.logins.extend(opens.map(|row| (row.user, row.login())));
        }
        Ok(())
    }

    /// Lists the logged purses, and takes their packets off the lost ones.
    pub(super) fn add_unbooked(
        &mut self,
        evidence: &Evidence<'_>,
        stated: Option<&StatedPayments>,
    ) -> Result<()> {
        let mut released = BTreeSet::new();
        for (user_id, purse) in evidence.logged_purses()? {
            released.extend(purse.release.credits.iter().map(|credit| credit.packet));
            let mut paid = stated.and_then(|stated| stated.get(&user_id)).cloned().unwrap_or_default();
            let imported = (0_u16..).zip(&purse.orders).filter(|(_, order)| order.state == OrderState::Paid);
            paid.extend(imported.map(|(number, order)| (number, order.amount)));
            let paid_fen = money::sum(paid.into_values()).unwrap_or(Fen::MAX);
            self.unbooked.push(UnbookedPurse { user_id, released_fen: purse.release.total(), paid_fen });
        }
        self.lost.retain(|win| !released.contains(&win.packet));
        Ok(())
    }

    /// Lists a statement's payments in a build whose first release is lost, so that no purse can take them.
    pub(super) fn add_stated(&mut self, stated: Option<&StatedPayments>) {
        for (user_id, paid) in stated.into_iter().flatten() {
            let paid_fen = money::sum(paid.values().copied()).unwrap_or(Fen::MAX);
            let unbooked = UnbookedPurse { user_id: *user_id, released_fen: Fen::ZERO, paid_fen };
            self.unbooked.extend((!paid_fen.is_zero()).then_some(unbooked));
        }
    }

    pub(super) async fn add_books(&mut self, kv: &dyn Kv) -> Result<()> {
        let mut purses = Purses::new(kv, self.build);
        while let Some(page) = purses.next_page().await.map_err(RecoverError::from)? {
            let unbacked = |purse: &Purse| UserSum { user_id: purse.release.login, fen: purse.written_off() };
            self.written_off.extend(page.iter().map(unbacked).filter(|sum| !sum.fen.is_zero()));
        }
        self.written_off.sort_by_key(|sum| sum.user_id);
        self.sums = store::sums(kv, self.build).await.map_err(RecoverError::from)?;
        self.still_behind = restored::read_all(kv).await?;
        self.still_behind.retain(Restored::is_behind);
        Ok(())
    }
}

/// Returns true if a slot issues nothing after the restore. That holds for all slots of what was a past event.
pub(super) fn had_begun(event: &EventRecord, restored: &Restored, slot: SlotNo) -> bool {
    event.steering.restored_ms != Some(restored.restored_ms) || event.may_lack_claims(slot)
}

pub(super) fn slots_at_risk(event: Option<&EventRecord>, restored: &Restored) -> SlotsAtRisk {
    let Some(event) = event.filter(|_| restored.took_opens) else { return SlotsAtRisk::new() };
    let at_risk = |window: &SlotWindow| {
        let end = event.tickets_end(window);
        let until = event.opens_until_ms.map_or(end, |closes| closes.min(end));
        let is_at_risk = had_begun(event, restored, window.slot) && end >= restored.saved_ms;
        is_at_risk.then_some((window.slot, (event.state != EventState::Ended).then_some(until)))
    };
    event.slots.iter().filter_map(at_risk).collect()
}
