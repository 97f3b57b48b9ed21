//! Begins and ends a follower: obtains its grant, runs its loop, and gives the grant up.
//!
//! Invariant: followers divide the winners only while the ceiling covers the whole budget. Each of them would
//! otherwise take the same room below it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use payment::reconcile::Sources;
use payment::reconcile::follow::{Follower, Progress, Share, Stop};
use serde_json::json;
use world::poll::Poll;

use super::cluster_clock::ClusterClock;
use super::collector::Collector;
use super::follow_loop::FollowLoop;
use super::{ApprovedLimits, Ending, FollowOptions, Followed, Request, Treasury, changes};
use crate::connection::Connected;
use crate::error::{Context, ErrorKind, Result};
use crate::money::users::UserIds;
use crate::money::{gate, payout};
use crate::security::journal::End;

/// Time without a release after which the other followers count as done. One that is not asks for the grant again.
const OTHERS_IDLE_AFTER: Duration = Duration::from_secs(4);

impl Treasury {
    /// Credits and releases packets as they are opened, and calls `tell` a few times a second. `Refused` until
    /// a second treasurer has approved it. Once it has begun, it waits out failures of the cluster.
    pub fn follow<'a>(
        &'a self,
        connected: &'a Connected,
        options: &'a FollowOptions,
        tell: &'a mut (dyn FnMut(&Progress) + Send),
    ) -> BoxFuture<'a, Result<Followed>> {
        Box::pin(async move {
            let limits = self.plan_follow(connected, options).await?;
            let ApprovedLimits { terms, ceiling, until, delay, accept } = limits.clone();
            let clock = Arc::new(ClusterClock::ask(connected, &self.money.sources().clock).await?);
            let sources = Sources { clock: Arc::clone(&clock) as _, ..self.money.sources().clone() };
            let releaser = self.releaser(ceiling)?;
            let follower = Follower::open(sources, releaser, &accept);
            let follower = follower.context(ErrorKind::Unverified, "reading the build")?.with_delay(delay);
            let covers_budget = self.build.manifest.amount_fen <= ceiling;
            let share = if covers_budget { options.share } else { options.share.undivided() };
            let follower = follower.with_share(share);
            let collector = Collector::open(connected, self.kv(), &self.build)?;
            let accept = gate::findings_to_follow(&accept, ceiling);
            let shorter_delay_ms = self.money.shorter_delay_ms(connected, delay).await?;
            let request = Request { terms, ceiling, until: Some(until), accept, shorter_delay_ms };
            // First, so that the second treasurer sees it. After a restore, only the build directory may have it.
            if shorter_delay_ms.is_none() && (options.delay.is_some() || connected.cluster.treasurers > 1) {
                self.money.remember_delay(connected, delay, &options.reason).await?;
            }
            self.obtain_grant(connected, request, &options.reason).await?;

            let mut follow_loop = FollowLoop::new(follower, &collector, &self.build, &*clock, &limits)?;
            follow_loop.is_renewed = options.is_renewed;
            follow_loop.controls = connected.store()?.map(|store| (store, self.kv()));
            let is_delay_shared = connected.cluster.treasurers > 1 || follow_loop.controls.is_some();
            follow_loop.delay_from = is_delay_shared.then(|| self.kv());
            let ending = tokio::select! {
                biased;
                error = collector.run() => Err(error),
                ending = follow_loop.run(tell) => ending,
                () = clock.keep_in_step(connected) => unreachable!("it never returns"),
            };
            let progress = follow_loop.progress();
            let changes = changes(progress.credited.count, progress.released);
            let followed = match ending {
                Ok(ending) => Ok(Followed { progress, user_ids: self.user_ids(&ending).await, ending }),
                Err(error) => Err(error),
            };
            let end = match &followed {
                Ok(followed) => End::of(&followed.verdict(), changes),
                Err(_) => End::of(&followed, changes),
            };
            match followed.as_ref().map(|followed| &followed.ending) {
                // The caller begins anew, with the same grant.
                Ok(Ending::Amended) if share.is_divided() => return followed,
                Ok(Ending::EventOver) if share != Share::WHOLE => self.await_other_shares(connected).await,
                _ => {}
            }
            self.finish(connected, end).await;
            followed
        })
    }

    /// Waits while the other followers release, because treasuries have one grant in common.
    async fn await_other_shares(&self, connected: &Connected) {
        let mut last = None;
        let mut poll = Poll::within(OTHERS_IDLE_AFTER);
        while poll.again().await {
            let Ok(unreleased) = payout::unreleased_of(connected, self.build.manifest.build).await else {
                continue;
            };
            if unreleased.is_zero() {
                return;
            }
            if last.replace(unreleased) != Some(unreleased) {
                poll = Poll::within(OTHERS_IDLE_AFTER);
            }
        }
    }

    /// Looks up the users that a finding names. If that fails, they are shown by their numbers.
    async fn user_ids(&self, ending: &Ending) -> UserIds {
        let Ending::Finding(Stop::Finding(finding)) = ending else { return UserIds::default() };
        UserIds::of(self.kv(), &json!(finding)).await.unwrap_or_default()
    }
}
