//! The steps about the backup store and the treasury: treasuries pay, die and stand by, and the store fails.
//!
//! Invariant: a treasury releases only in an event that `launch-followed` has launched, or within a step that asks it
//! to. Otherwise it only logs the opens, so the steps that rely on unreleased money stay valid.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use admin::error::{Context, ErrorKind, Result};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ticket::id::PacketId;
use tokio::time::{sleep, timeout};
use treasurer::release::{FollowOptions, FollowRequest};

use super::events::Amendment;
use super::launches::Launch;
use super::restores::{Choice, Opens};
use super::users::{ALL_RELEASED_PERCENT, HALF_PERCENT};
use super::{AGAIN_AFTER, Done, Operator, Phase, REASON, broken, not_yet, skip_to};
use crate::env::disk::SimDisk;
use crate::env::time;
use crate::week::Power;
use crate::week::outside::now;
use crate::week::steps::Step;
use crate::week::store::TREASURY_HOSTS;

/// Time after the last open in which a treasury releases it, also one that has to wait for a dead one's lease.
const RELEASED_WITHIN_MS: u64 = 10_000;
/// Time in which a treasury renews its lease.
const BEAT_WITHIN: Duration = Duration::from_secs(2);
/// Time in which a release ends that the store has taken already.
const LANDED_WITHIN: Duration = Duration::from_secs(1);
/// Longer than a release takes, and than an append waits for the store.
const RELEASE_TRIED_FOR: Duration = Duration::from_secs(6);
/// Time beyond its delay for which a step has the treasury follow.
const FOLLOWED_FOR: Duration = Duration::from_secs(600);
/// Time in which a new treasury begins to follow.
const FOLLOWS_WITHIN_MS: u64 = 20_000;

impl Operator {
    pub(super) fn begin_about_store(&mut self, step: Step, number: usize) -> LocalBoxFuture<'_, Done> {
        match step {
            Step::LaunchFollowed if self.backend().is_none() => async { Ok(None) }.boxed_local(),
            Step::LaunchFollowed => self.next_event(Launch::Followed).boxed_local(),
            Step::Unattended => self.win_unattended(number).boxed_local(),
            Step::UndoAtStart => self.undo_at_start(number).boxed_local(),
            Step::Standby => async move { Ok(self.start_treasury().map(str::to_owned)) }.boxed_local(),
            Step::KillTreasury => self.kill_treasury(number).boxed_local(),
            Step::DamageStore => self.damage_store().boxed_local(),
            Step::RollBackStore => self.roll_back_store(number).boxed_local(),
            Step::Revoke => self.revoke(number).boxed_local(),
            Step::RestoreStale => self.restore_stale(number).boxed_local(),
            Step::ComeBack => self.bring_old_cluster_back().boxed_local(),
            Step::HoldKeyless => self.hold_keyless(number).boxed_local(),
            Step::Snapshot => self.keep_snapshot().boxed_local(),
            Step::Restore => self.restore(Choice::Kept, Opens::AfterCatchUp).boxed_local(),
            Step::RestoreEarlyOpens => self.restore(Choice::Kept, Opens::Early).boxed_local(),
            Step::RestoreOldest => self.restore(Choice::Oldest, Opens::AfterCatchUp).boxed_local(),
            Step::LoseLaunch => self.lose_launch().boxed_local(),
            Step::FlakyStore => {
                self.shared.store.make_flaky();
                async { Ok(Some("strikes later steps".to_owned())) }.boxed_local()
            }
            Step::BreakStore => Box::pin(async move {
                self.shared.store.set_down(true);
                let done = self.work_while_store_is_down(number).await;
                self.shared.store.set_down(false);
                self.upsets.lock().note_repair();
                done
            }),
            other => unreachable!("step {other} is not about the store"),
        }
    }

    /// Runs `backup init`, and starts a treasury.
    pub(super) async fn found_store(&mut self) -> Result<()> {
        self.command(async |connected| connected.store()?.found().await).await?;
        self.start_treasury();
        Ok(())
    }

    /// Asks the treasury to follow for some minutes beyond the delay, as `reconcile run --follow --until` does.
    pub(super) async fn request_following(&self, number: usize, delay: Duration) -> Result<FollowRequest> {
        let treasury = self.treasurer(self.dir(number))?;
        let options = FollowOptions {
            until: Some(now().plus(delay + FOLLOWED_FOR)),
            delay: Some(delay),
            reason: REASON.to_owned(),
            ..FollowOptions::default()
        };
        self.command(async |connected| treasury.request_following(connected, &options).await).await
    }

    /// Lets a request's time pass. Fails unless the treasuries then report an end without a failure.
    pub(super) async fn await_follow_end(&self, number: usize, request: &FollowRequest) -> Result<()> {
        let bounds = request.bounds.as_ref().context(ErrorKind::InvariantBroken, "the request has no end")?;
        skip_to(bounds.until_ms).await;
        let end = self.command(async |_| match request.end(&self.dir(number).records)? {
            Some(end) => Ok(end),
            None => not_yet("no treasury has reported the follower's end"),
        });
        end.await?.verdict()
    }

    fn switch_treasury(&self, host: &'static str, is_on: bool) {
        self.shared.power.send(Power::Treasury { host, is_on }).expect("the driver runs");
        self.upsets.lock().note_repair();
    }

    /// Starts a treasury on a new machine, and returns its host; `None` if two run.
    pub(super) fn start_treasury(&mut self) -> Option<&'static str> {
        let host = TREASURY_HOSTS.into_iter().find(|host| !self.treasuries.contains(host))?;
        self.shared.store.treasury_file.lock().clone_from(&self.cluster);
        self.switch_treasury(host, true);
        self.treasuries.push(host);
        Some(host)
    }

    pub(super) fn stop_treasuries(&mut self) {
        for host in std::mem::take(&mut self.treasuries) {
            self.switch_treasury(host, false);
        }
    }

    /// Restarts the treasuries if `cluster.toml` has changed.
    pub(super) fn update_treasuries(&self) {
        let earlier = std::mem::replace(&mut *self.shared.store.treasury_file.lock(), self.cluster.clone());
        if earlier != self.cluster {
            self.treasuries.iter().for_each(|host| self.switch_treasury(host, true));
        }
    }

    /// Lets time pass until users can win in an event that the treasury follows. Returns false if there is none.
    async fn skip_to_followed_slot(&self, number: usize) -> bool {
        let event = &self.events[number];
        let is_followed = event.is_followed && event.phase == Phase::Open && self.is_paid_by_cluster(number);
        let Some(visit) = self.next_visit(ALL_RELEASED_PERCENT).filter(|_| is_followed) else { return false };
        skip_to(visit).await;
        true
    }

    async fn win_unattended(&mut self, number: usize) -> Done {
        if !self.skip_to_followed_slot(number).await {
            return Ok(None);
        }
        let won = self.win_and_await_treasury(number).await?;
        Ok((won > 0).then(|| format!("the treasury released {won} packets of event {number}")))
    }

    /// Lets users win, and returns the number of their packets. Fails unless a treasury releases them all in time.
    pub(super) async fn win_and_await_treasury(&mut self, number: usize) -> Result<usize> {
        let earlier = self.told_packets(number);
        self.events[number].apps = self.shake_all(number).await?;
        let won = &self.told_packets(number) - &earlier;
        let until_ms = time::elapsed_ms() + RELEASED_WITHIN_MS;
        while let Some(packet) = (&won - &self.released_packets(number).await?).first() {
            if time::elapsed_ms() > until_ms {
                return broken(format!(
                    "no treasury released packet {packet} within {RELEASED_WITHIN_MS} ms"
                ));
            }
            sleep(AGAIN_AFTER).await;
        }
        self.watch_payments(number).await?;
        Ok(won.len())
    }

    /// Takes an amendment back while a follower is about to ask for a grant of the amended budget. The nodes refuse
    /// that grant, and the follower has to begin anew with the earlier plan.
    async fn undo_at_start(&mut self, number: usize) -> Done {
        if !self.skip_to_followed_slot(number).await {
            return Ok(None);
        }
        self.stop_treasuries();
        if let Err(failure) = self.amend(number, Amendment::RaisedBudget).boxed_local().await {
            self.start_treasury();
            return Err(failure);
        }
        // A follower signs its terms after it has chosen its edition, and calls the store before it asks the nodes.
        let disk = SimDisk::new();
        disk.watch(Some(Path::new(&self.dir(number).digest.to_string()).join("keys/sign.key")));
        *self.shared.store.next_disk.lock() = disk.clone();
        self.start_treasury();
        let until_ms = time::elapsed_ms() + FOLLOWS_WITHIN_MS;
        while !disk.is_watched_read() {
            if time::elapsed_ms() > until_ms {
                return broken("no follower began with the amended plan");
            }
            sleep(AGAIN_AFTER).await;
        }
        let undone = self.undo(number).boxed_local().await;
        disk.watch(None);
        undone?;
        let won = self.win_and_await_treasury(number).await?;
        Ok((won > 0).then(|| format!("the follower began anew, and released {won} packets")))
    }

    /// Kills the older treasury. In a followed event that happens in mid-slot, so that no skip ends its lease.
    async fn kill_treasury(&mut self, number: usize) -> Done {
        let is_in_slot = self.skip_to_followed_slot(number).await;
        sleep(BEAT_WITHIN).await;
        let killed = self.treasuries.remove(0);
        self.switch_treasury(killed, false);
        let heir = if self.treasuries.is_empty() { "a new machine" } else { "the standby" };
        if self.treasuries.is_empty() {
            self.start_treasury();
        }
        let won = if is_in_slot { self.win_and_await_treasury(number).await? } else { 0 };
        Ok(Some(format!("{heir} replaces {killed}, and releases {won} packets")))
    }

    /// Lets users win, the risk team hold and payers pay, and tries to release.
    async fn work_while_store_is_down(&mut self, number: usize) -> Done {
        if self.events[number].phase >= Phase::Finished {
            return Ok(None);
        }
        sleep(LANDED_WITHIN).await;
        let released = self.released_packets(number).await?;
        let won = self.win(HALF_PERCENT).boxed_local().await?.unwrap_or_else(|| "no packets".to_owned());
        self.hold(number).boxed_local().await?;
        self.release_in_vain(number, &released, "the backup store is down").await?;
        self.watch_payments(number).await?;
        Ok(Some(format!("users won {won}, and nothing was released")))
    }

    /// Tries a release that has to wait. Fails if it is refused for good, or if the purses get more than `released`.
    pub(super) async fn release_in_vain(
        &self,
        number: usize,
        released: &BTreeSet<PacketId>,
        obstacle: &str,
    ) -> Result<()> {
        // A command is repeated only after a transient failure.
        match timeout(RELEASE_TRIED_FOR, self.release(number, None).boxed_local()).await {
            Ok(outcome) => drop(outcome?),
            Err(_) => self.shared.state.happened("releases-waited"),
        }
        match (&self.released_packets(number).await? - released).first() {
            Some(packet) => broken(format!("packet {packet} was released although {obstacle}")),
            None => Ok(()),
        }
    }
}
