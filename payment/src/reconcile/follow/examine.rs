//! Judges rows, and credits and releases those that plan and journals confirm.
//!
//! Invariants: rows that are examined together are released only if none of them is a finding that stops the
//! follower. A row is credited only after its purse has passed the limits and the ceiling, and the purse is
//! stored only after the credit.

use std::collections::BTreeSet;

use ticket::control::{EventRecord, decode, key_list_key};
use ticket::id::PacketId;
use ticket::keys::KeyList;
use ticket::money::{Fen, Tally};
use ticket::user::Login;

use super::Follower;
use super::known::{Aside, Verdict};
use super::marks::Spot;
use super::outcome::{FollowError, Stop};
use crate::books::Command;
use crate::payout::id::PurseId;
use crate::payout::releaser::Obstacle;
use crate::payout::store;
use crate::reconcile::journals::claimant;
use crate::reconcile::plan::Difference;
use crate::row::{Row, RowState};
use crate::{bulk, names};

/// Writes that may have taken effect. Their figures are kept, because a repeat finds less to do.
pub(super) struct Unanswered {
    pub packets: Vec<PacketId>,
    credited: Tally,
    released: Tally,
}

impl Follower {
    pub(super) async fn examine(&mut self, mut rows: Vec<Row>) -> Result<(), FollowError> {
        rows.retain(|row| self.known.is_own(Spot::of(row)));
        if rows.is_empty() {
            return Ok(());
        }
        let event = self.event().await?;
        if self.known.name_key.is_none() && rows.iter().any(|row| row.name.is_some()) {
            self.known.name_key = names::name_key(&*self.sources.kv).await?;
        }
        let planned = self.records.packets(rows.iter().map(Spot::of))?;
        let keys = self.current_keys().await?;
        let mut confirmed = Vec::new();
        let mut unjournalled = Vec::new();
        for row in rows {
            match self.known.judge(&row, planned.get(&Spot::of(&row)), &keys) {
                Verdict::Done => {}
                Verdict::Confirmed if self.only_confirms => {
                    self.known.finish(&row);
                    self.unreleased.push(row);
                }
                Verdict::Confirmed => {
                    if self.delay.defer(&row, self.sources.clock.now()) {
                        self.known.set_aside(&row, Aside::Delayed);
                        self.unreleased.push(row);
                    } else {
                        confirmed.push(row);
                    }
                }
                Verdict::Unjournalled => unjournalled.push(row),
                Verdict::Left => self.known.set_aside(&row, Aside::Left),
                Verdict::Rejected => self.known.forget(row.packet),
                Verdict::Differs(difference) => self.differs(&row, difference)?,
            }
        }
        confirmed.extend(self.explain(&unjournalled, event.as_ref(), &keys).await?);
        if self.only_confirms {
            return Ok(());
        }
        self.release_within_ceiling(confirmed).await
    }

    /// Reads the list of usable data keys, which may change at any moment.
    async fn current_keys(&self) -> Result<KeyList, FollowError> {
        let key = key_list_key(self.records.manifest().build);
        let pair = self.sources.kv.get(key.as_bytes()).await?;
        let pair = pair.ok_or_else(|| Stop::unreadable("the build's key list is missing"))?;
        Ok(decode(&key, &pair.value).map_err(Stop::unreadable)?)
    }

    fn differs(&mut self, row: &Row, difference: Difference) -> Result<(), Stop> {
        self.found(Stop::row(row, difference))?;
        self.known.set_aside(row, Aside::Left);
        Ok(())
    }

    /// Sets aside rows that no journal has, and returns those to release because their process was killed. A row
    /// that nobody had claimed is a finding.
    async fn explain(
        &mut self,
        rows: &[Row],
        event: Option<&EventRecord>,
        keys: &KeyList,
    ) -> Result<Vec<Row>, FollowError> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let files: BTreeSet<_> = rows.iter().map(|row| row.file).collect();
        let claims = self.records.claims(&*self.sources.kv, files).await?;
        let vouched = self.in_purses(rows).await?;
        let mut explained = Vec::new();
        for row in rows {
            if vouched.contains(&row.packet) {
                self.known.set_aside(row, Aside::Vouched);
                continue;
            }
            let Some(owner) = claims.get(&row.file).and_then(|it| claimant(it, event, row)) else {
                self.differs(row, Difference::NotIssued)?;
                continue;
            };
            self.known.set_aside(row, Aside::Unjournalled);
            self.killed.note_waiting(row.packet, self.sources.clock.uptime());
            let is_revoked = keys.nodes.contains(&row.node) || keys.check(row.key).is_err();
            let is_delayed = self.delay.defer(row, self.sources.clock.now());
            if !is_revoked && self.killed.explains(owner, row) {
                let waits = is_delayed || self.only_confirms;
                let list = if waits { &mut self.unreleased } else { &mut explained };
                list.push(row.clone());
            }
        }
        self.keep_approved(&mut explained);
        Ok(explained)
    }

    /// Returns the packets that are in the purses of the credited rows' users.
    async fn in_purses(&self, rows: &[Row]) -> Result<BTreeSet<PacketId>, FollowError> {
        let build = self.records.manifest().build;
        let credited = rows.iter().filter(|row| row.state == RowState::Credited);
        let ids: Vec<PurseId> = credited.map(|row| PurseId::of(build, &row.login())).collect();
        let purses = store::purses(&*self.sources.kv, &ids).await?.into_iter().flatten();
        Ok(purses.flat_map(|purse| purse.release.credits).map(|credit| credit.packet).collect())
    }

    /// Releases confirmed rows. If they would exceed the ceiling, releases the earliest that fit, and fails.
    async fn release_within_ceiling(&mut self, mut rows: Vec<Row>) -> Result<(), FollowError> {
        let Err(error) = self.release(&rows).await else { return Ok(()) };
        let FollowError::Ceiling { ceiling } = error else { return Err(error) };
        let sums = store::sums(&*self.sources.kv, self.records.manifest().build).await?;
        let earlier = self.in_purses(&rows).await?;
        rows.sort_by_key(|row| (row.opened_ms, row.packet));
        let mut room: Option<Fen> = ceiling.checked_sub(sums.released);
        rows.retain(|row| {
            if earlier.contains(&row.packet) {
                return true;
            }
            room = room.and_then(|room| room.checked_sub(row.amount));
            room.is_some()
        });
        self.release(&rows).await?;
        Err(error)
    }

    async fn release(&mut self, rows: &[Row]) -> Result<(), FollowError> {
        let mut prepared = self.releaser.prepare(&*self.sources.kv, rows).await?;
        let mut blocked = BTreeSet::<Login>::new();
        for obstacle in std::mem::take(&mut prepared.obstacles) {
            let (Obstacle::NotSigned(user) | Obstacle::TooMany(user) | Obstacle::OverLimit { user, .. }) =
                &obstacle;
            blocked.insert(user.login());
            self.found(Stop::Obstacle(Box::new(obstacle)))?;
        }
        let (left, rows): (Vec<&Row>, Vec<&Row>) =
            rows.iter().partition(|row| blocked.contains(&row.login()));
        left.into_iter().for_each(|row| self.known.set_aside(row, Aside::Left));

        let mut credits = Vec::new();
        let mut credited = Tally::default();
        for row in rows.iter().filter(|row| row.state == RowState::Pending) {
            credits.push(Command::Finish((*row).clone(), None));
            credited.accumulate(Tally::one(row.amount));
        }
        let packets = rows.iter().map(|row| row.packet).collect();
        self.unanswered.get_or_insert(Unanswered { packets, credited, released: prepared.new });
        bulk::execute(&*self.sources.kv, &credits, None).await?;
        prepared.commit(&*self.sources.kv).await?;

        let Unanswered { credited, released, .. } = self.unanswered.take().expect("it was just set");
        self.credited.accumulate(credited);
        self.released.accumulate(released);
        rows.into_iter().for_each(|row| self.known.finish(row));
        Ok(())
    }
}
