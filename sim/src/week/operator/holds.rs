//! A risk team's steps: it holds users, frees some of them, and reviews winners while a follower's delay runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin::error::Result;
use admin::money::holds::HoldStep;
use futures_util::FutureExt;
use payment::payout::log::Reach;
use rand::seq::SliceRandom;
use ticket::id::{PacketId, UserId};
use ticket::user::Login;
use treasurer::build::BuildDir;
use treasurer::payout::hold::Holds;

use super::users::{ALL_RELEASED_PERCENT, App};
use super::{AGAIN_AFTER, Done, Operator, Phase, REASON, TREASURER, skip_to};
use crate::env::disk::SimDisk;
use crate::env::time;
use crate::history::week::{DelayedPacket, SeenHold};
use crate::schedule;
use crate::week::outside::now;

const DELAY: Duration = Duration::from_secs(1_800);
/// Time before the end of the delay at which the purses are read.
const CHECKED_BEFORE: Duration = Duration::from_secs(60);
/// Time that a follower gets to release a packet too early.
const FOLLOWED_FOR: Duration = Duration::from_secs(2);
/// Time in which a follower releases a due packet, even one that a killed node could not journal.
const RELEASED_WITHIN_MS: u64 = 75_000;
/// Time in which a payer ends an attempt that it began before a hold.
const LANDED_WITHIN: Duration = Duration::from_secs(2);

impl Operator {
    fn all_users(&self) -> Vec<Login> {
        (1..=self.knobs.users).map(|user| Login::Number(UserId(user))).collect()
    }

    /// Returns the users who may be held, and the others.
    pub(super) fn held_and_free(&self, number: usize) -> (Vec<Login>, Vec<Login>) {
        let build = self.dir(number).manifest.build;
        self.all_users().into_iter().partition(|user| self.outside().history.may_be_held(build, user))
    }

    fn half_of(&mut self, mut users: Vec<Login>) -> Vec<Login> {
        users.shuffle(&mut self.chance);
        users.truncate(users.len().div_ceil(2));
        users
    }

    async fn review(&self, number: usize, step: HoldStep, users: &[Login]) -> Result<()> {
        let build = self.dir(number);
        let treasurer = self.treasurer(build)?;
        let kv = &*treasurer.money().sources().kv;
        self.command(async |connected| {
            let holds = Holds { connected, kv, build };
            holds.take(step, users, REASON, &|_| {}).await.map(drop)
        })
        .await?;
        self.upsets.lock().reviewed_ms = Some(time::elapsed_ms());
        Ok(())
    }

    /// Holds users from a machine that has the build directory, and no key of the backup store.
    pub(super) async fn hold_keyless(&mut self, number: usize) -> Done {
        if !self.can_hold(number) {
            return Ok(None);
        }
        let users = self.half_of(self.all_users());
        let first = self.outside().history.holds.len();
        self.attempt_holds(number, &users);
        let connected = &self.connect_as(TREASURER)?;
        let disk = SimDisk::new();
        let path = &self.dir(number).path;
        self.disk.copy_tree(path, &disk, path);
        let build = &BuildDir::load(Arc::new(disk.mount()), path)?.attach(connected);
        let treasurer = self.treasurer(build)?;
        let holds = Holds { connected, kv: &*treasurer.money().sources().kv, build };
        self.command(async |_| holds.take(HoldStep::Hold(Reach::ThisEvent), &users, REASON, &|_| {}).await)
            .await?;
        self.upsets.lock().reviewed_ms = Some(time::elapsed_ms());
        tokio::time::sleep(LANDED_WITHIN).await;
        self.bar_payments(first);
        Ok(Some(format!("users {} of event {number}", schedule::list(&users))))
    }

    /// Returns the first event of a user's hold that has carried over to this one, or was made in it.
    fn origin_of_hold(&self, number: usize, user: &Login) -> Option<usize> {
        self.carried_holds.get(user).copied().filter(|origin| *origin <= number)
    }

    /// Changes the records of the holds that freeing these users in an event lifts.
    fn record_holds(&self, number: usize, users: &[Login], change: impl Fn(&mut SeenHold)) {
        let builds: Vec<_> = (0..self.events.len()).map(|other| self.dir(other).manifest.build).collect();
        for hold in &mut self.outside().history.holds {
            let is_carried = self
                .origin_of_hold(number, &hold.user)
                .is_some_and(|origin| builds[origin..].contains(&hold.build));
            let applies =
                hold.build == builds[number] || is_carried || self.lasting_holds.contains(&hold.user);
            if applies && users.contains(&hold.user) && !hold.is_lifted {
                change(hold);
            }
        }
    }

    pub(super) async fn hold(&mut self, number: usize) -> Done {
        if !self.can_hold(number) {
            return Ok(None);
        }
        let users = self.half_of(self.all_users());
        for user in &users {
            self.carried_holds.entry(*user).or_insert(number);
        }
        self.hold_users(number, Reach::Onward, &users).await?;
        Ok(Some(format!("users {} of event {number}", schedule::list(&users))))
    }

    fn can_hold(&self, number: usize) -> bool {
        self.events[number].phase < Phase::Finished && self.seen(number).cash.paid_lists.is_empty()
    }

    pub(super) async fn hold_lasting(&mut self, number: usize) -> Done {
        if !self.can_hold(number) {
            return Ok(None);
        }
        let users = self.half_of(self.all_users());
        self.lasting_holds.extend(&users);
        self.hold_users(number, Reach::Lasting, &users).await?;
        Ok(Some(format!("users {}", schedule::list(&users))))
    }

    /// Records that the holds which outlast their event apply to a new one.
    pub(super) fn expect_earlier_holds(&self, number: usize) {
        let first = self.outside().history.holds.len();
        let users = self.lasting_holds.iter().chain(self.carried_holds.keys());
        self.attempt_holds(number, &Vec::from_iter(users.copied()));
        self.bar_payments(first);
    }

    async fn hold_users(&self, number: usize, reach: Reach, users: &[Login]) -> Result<()> {
        let first = self.outside().history.holds.len();
        let applies = |other: &usize| match reach {
            Reach::ThisEvent => *other == number,
            Reach::Onward => *other >= number,
            Reach::Lasting => self.events[*other].phase < Phase::Finished,
        };
        for other in (0..self.events.len()).filter(applies) {
            self.attempt_holds(other, users);
        }
        self.review(number, HoldStep::Hold(reach), users).await?;
        tokio::time::sleep(LANDED_WITHIN).await;
        self.bar_payments(first);
        Ok(())
    }

    /// Records holds before their command, because one that fails may have held the users too.
    fn attempt_holds(&self, number: usize, users: &[Login]) {
        let build = self.dir(number).manifest.build;
        let filed = self.outside().filed.clone();
        let attempted = |user: &Login| SeenHold {
            build,
            user: *user,
            barred_ms: Default::default(),
            filed: filed.clone(),
            is_lifted: false,
        };
        self.outside().history.holds.extend(users.iter().map(attempted));
    }

    /// Records that the holds from the `first` on are in force.
    fn bar_payments(&self, first: usize) {
        for hold in &mut self.outside().history.holds[first..] {
            hold.barred_ms = time::elapsed_ms()..u64::MAX;
        }
    }

    pub(super) async fn unhold(&mut self, number: usize) -> Done {
        let (held, _) = self.held_and_free(number);
        if held.is_empty() {
            return Ok(None);
        }
        let users = self.half_of(held);
        self.record_holds(number, &users, |hold| {
            hold.barred_ms.end = hold.barred_ms.end.min(time::elapsed_ms())
        });
        self.review(number, HoldStep::Lift, &users).await?;
        self.record_holds(number, &users, |hold| hold.is_lifted = true);
        self.lasting_holds.retain(|user| !users.contains(user));
        self.carried_holds.retain(|user, origin| number < *origin || !users.contains(user));
        self.watch_payments(number).await?;
        Ok(Some(format!("users {} of event {number}", schedule::list(&users))))
    }

    pub(super) async fn follow_delayed(&mut self, number: usize) -> Done {
        let can_follow = self.can_follow(number);
        let Some(visit) = self.next_visit(ALL_RELEASED_PERCENT).filter(|_| can_follow) else {
            return Ok(None);
        };
        skip_to(visit).await;
        let suspects = self.half_of(self.all_users());
        let request = self.request_following(number, DELAY).await?;
        self.events[number].apps = self.win_and_review(number, &suspects).boxed_local().await?;
        self.watch_payments(number).await?;
        self.await_follow_end(number, &request).await?;
        Ok(Some(format!("event {number}; users {} were held meanwhile", schedule::list(&suspects))))
    }

    /// Lets users win, holds the suspects during the delay, and records when the new packets are released.
    async fn win_and_review(&self, number: usize, suspects: &[Login]) -> Result<Vec<App>> {
        let earlier = self.told_packets(number);
        let first_open = now();
        let apps = self.shake_all(number).await?;
        let last_open = now();
        let new = &self.told_packets(number) - &earlier;
        self.hold_users(number, Reach::ThisEvent, suspects).await?;

        skip_to(first_open.plus(DELAY - CHECKED_BEFORE)).await;
        tokio::time::sleep(FOLLOWED_FOR).await;
        let before = self.released_packets(number).await?;
        skip_to(last_open.plus(DELAY)).await;
        let until_ms = time::elapsed_ms() + RELEASED_WITHIN_MS;
        let mut after = before.clone();
        while !new.is_subset(&after) && time::elapsed_ms() < until_ms {
            tokio::time::sleep(AGAIN_AFTER).await;
            after = self.released_packets(number).await?;
        }
        let seen = |packet: PacketId| DelayedPacket {
            packet,
            is_released_before: before.contains(&packet),
            is_released_after: after.contains(&packet),
        };
        self.outside().history.delayed.extend(new.into_iter().map(seen));
        Ok(apps)
    }

    pub(super) fn told_packets(&self, number: usize) -> BTreeSet<PacketId> {
        self.seen(number).told.keys().map(|(_, packet)| *packet).collect()
    }

    pub(super) async fn released_packets(&self, number: usize) -> Result<BTreeSet<PacketId>> {
        let credits = self.purses(number).await?.into_iter().flat_map(|purse| purse.release.credits);
        Ok(credits.map(|credit| credit.packet).collect())
    }
}
