//! Pays the winners of a launched event until it is over, through its amendments.
//!
//! Invariant: the follower's ceiling rises only with an approval that covers the new plan.

use std::sync::Arc;
use std::time::Duration;

use ticket::control::{EventRecord, EventState};
use ticket::money::Fen;
use tokio::time::{Instant, sleep};
use world::UnixMs;
use world::poll::Poll;

use super::{Notice, Pending, Procedure};
use crate::connection::Connected;
use crate::error::{Context, ErrorKind, OpError, Reason, Result};
use crate::event::distribute::BuildDir;
use crate::event::{self, copies};
use crate::money::release::{
    ApprovedLimits, Ending, FollowOptions, Followed, Progress, SETTLED_WITHIN, Share, Treasury,
};
use crate::security::agenda::{self, AgendaStep, PayLimits};
use crate::text::{local_time, span};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Time between two searches for nodes that were down during a push.
const PUSH_EVERY: Duration = Duration::from_secs(30);

/// The result of following under one set of limits.
enum FollowRun {
    Ended(Option<Box<Followed>>),
    /// The limits have to be renewed.
    Outgrown,
    /// The plan was switched while the follower began.
    Overtaken,
}

fn is_overtaken(error: &OpError) -> bool {
    matches!(error.reason(), Some(Reason::NotInForce { .. }))
}

/// Sends a build's keys and files to the nodes that answer and lack some.
pub async fn supply_nodes(connected: &Connected, build: &BuildDir) -> Result<()> {
    let stored = copies::ask(connected, &build.roster).await;
    for lacking in stored.iter().filter(|node| node.verified < node.expected) {
        let Ok(node) = connected.cluster.node(lacking.node) else { continue };
        if connected.reach(node).await.is_ok() {
            let pushed = build.push(connected).await;
            return pushed
                .map(drop)
                .map_err(|error| error.prefixed(format!("cannot send {} its files", node.id)));
        }
    }
    Ok(())
}

impl<'a> Procedure<'a> {
    /// Waits for the first slot, and then releases each packet a `delay` after it is opened. Returns `None` if the
    /// event was over before that. It waits out failures of the cluster.
    pub fn follow(
        self,
        delay: Option<Duration>,
        tell: &'a mut (dyn FnMut(&Progress) + Send),
    ) -> Pending<'a, Option<Followed>> {
        self.follow_share(Share::WHOLE, delay, tell)
    }

    /// Does the same for a share of the winners.
    pub fn follow_share(
        self,
        share: Share,
        delay: Option<Duration>,
        tell: &'a mut (dyn FnMut(&Progress) + Send),
    ) -> Pending<'a, Option<Followed>> {
        Box::pin(async move {
            let mut options = FollowOptions {
                share,
                delay,
                reason: self.reason.to_owned(),
                is_renewed: true,
                ..FollowOptions::default()
            };
            let mut build = self.build.clone();
            loop {
                match Box::pin(self.follow_run(&mut build, &mut options, tell)).await {
                    Ok(FollowRun::Ended(followed)) => return Ok(followed.map(|followed| *followed)),
                    Ok(FollowRun::Outgrown) => {}
                    Ok(FollowRun::Overtaken) => sleep(LOOK_EVERY).await,
                    // Another follower may ask for its grant at the same moment.
                    Err(error) if error.reason() == Some(&Reason::Contended) => sleep(LOOK_EVERY).await,
                    Err(error) if error.is_transient() => {
                        self.frontend.tell(Notice::Waiting(&format!("waiting for the cluster: {error}")));
                        sleep(LOOK_EVERY).await;
                    }
                    Err(error) => self.frontend.await_approval(&self, error).await?,
                }
            }
        })
    }

    async fn follow_run(
        &self,
        build: &mut BuildDir,
        options: &mut FollowOptions,
        tell: &mut (dyn FnMut(&Progress) + Send),
    ) -> Result<FollowRun> {
        // The first slot may be days away, and this command may not live to see it.
        if let Some(delay) = options.delay {
            self.money.remember_delay(self.connected, delay, self.reason).await?;
            options.delay = None;
        }
        if !self.await_first_slot(options.share).await? {
            return Ok(FollowRun::Ended(None));
        }
        build.records.refresh().await?;
        let approved = options.ceiling.unwrap_or(build.manifest.amount_fen);
        let in_force = self.in_force().await?;
        if in_force.digest != build.digest {
            let merged = in_force.payout_log().merge(&build.payout_log()).await;
            merged.context(ErrorKind::Other, "copying the payout log")?;
        }
        options.ceiling = Some(self.ceiling_for(&in_force, approved).await?);
        *build = in_force;

        let treasury = self.treasury_of(build);
        let limits = match treasury.plan_follow(self.connected, options).await {
            Err(error) if is_overtaken(&error) => return Ok(FollowRun::Overtaken),
            limits => limits?,
        };
        if let Some(warning) = treasury.deadline_warning(&limits.terms).await? {
            self.warn(&warning);
        }
        if !limits.delay.is_zero() {
            self.step(&format!("each packet waits {} for a review", span(limits.delay.as_secs() * 1_000)));
        }
        self.step(&format!(
            "paying the winners, up to {} yuan{}",
            limits.ceiling,
            self.frontend.while_following()
        ));
        let followed = tokio::select! {
            biased;
            followed = treasury.follow(self.connected, options, tell) => followed,
            () = self.watch(options, &limits) => return Ok(FollowRun::Outgrown),
        };
        let followed = match followed {
            Err(error) if is_overtaken(&error) => return Ok(FollowRun::Overtaken),
            followed => followed?,
        };
        if followed.ending == Ending::Amended && self.in_force().await?.digest != build.digest {
            return Ok(FollowRun::Outgrown);
        }
        Ok(FollowRun::Ended(Some(Box::new(followed))))
    }

    /// Waits until packets go out, because the first release starts the time that a back end allows. Returns false
    /// if there is nothing to follow.
    async fn await_first_slot(&self, share: Share) -> Result<bool> {
        let mut told = None;
        let mut poll = Poll::endless();
        let mut push_at = Instant::now() + PUSH_EVERY;
        loop {
            let (event, now) = event::of_build(self.connected, self.build.manifest.build).await?;
            let Some(event) = event else { return Ok(false) };
            if !event.accepts_opens(now) {
                return self.has_leftovers(&event, now).await;
            }
            if event.slots.iter().any(|window| event.has_begun(window.slot, now)) {
                return Ok(true);
            }
            let Some(start) = event.slots.iter().map(|window| window.start_ms).min() else {
                return Ok(false);
            };
            if told.replace(start) != Some(start) {
                let start = local_time(start, &event.timezone);
                self.step(&format!(
                    "waiting for the first slot at {start}{}",
                    self.frontend.while_following()
                ));
            }
            self.supply_nodes(share, &mut push_at).await;
            poll.again().await;
        }
    }

    /// Returns true if an event that takes no more opens may have some to release, as a treasury finds when it takes
    /// over from another one.
    async fn has_leftovers(&self, event: &EventRecord, now: UnixMs) -> Result<bool> {
        if !self.build.records.is_in_store() || event.state == EventState::Ended {
            return Ok(false);
        }
        let end = event.last_ticket_ends().plus(SETTLED_WITHIN).plus(self.money.delay(None).await?);
        Ok(now.plus(LOOK_EVERY) < end && event.slots.iter().any(|window| event.has_begun(window.slot, now)))
    }

    /// Returns once the event has an approved budget or an end beyond the follower's limits.
    async fn watch(&self, options: &FollowOptions, limits: &ApprovedLimits) {
        let mut seen = None;
        let mut push_at = Instant::now() + PUSH_EVERY;
        loop {
            sleep(LOOK_EVERY).await;
            self.supply_nodes(options.share, &mut push_at).await;
            let Ok((event, _)) = event::active(self.connected).await else { continue };
            let plan = Some((event.manifest, event.last_ticket_ends()));
            if event.build != self.build.manifest.build || plan == seen {
                continue;
            }
            match Box::pin(self.is_outgrown(options, limits)).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) if error.is_transient() => continue,
                Err(error) => self.warn(&format!("the follower keeps its ceiling and its end: {error}")),
            }
            seen = plan;
        }
    }

    async fn is_outgrown(&self, options: &FollowOptions, limits: &ApprovedLimits) -> Result<bool> {
        let in_force = self.in_force().await?;
        let ceiling = Some(self.ceiling_for(&in_force, limits.ceiling).await?);
        let options = FollowOptions { ceiling, ..options.clone() };
        let renewed = self.treasury_of(&in_force).plan_follow(self.connected, &options).await?;
        Ok(renewed.ceiling > limits.ceiling || renewed.until > limits.until)
    }

    /// Returns the budget of a plan, as far as it is approved.
    async fn ceiling_for(&self, build: &BuildDir, approved: Fen) -> Result<Fen> {
        let budget = build.manifest.amount_fen;
        let follow = Vec::from_iter(PayLimits::of(self.connected, build).map(AgendaStep::Follow));
        if budget <= approved || agenda::is_approved(self.connected, build, &follow).await? {
            return Ok(budget);
        }
        self.warn(&format!(
            "the budget is now {budget} yuan, and the approval covers {approved}: to cover all, restart this command"
        ));
        Ok(approved)
    }

    /// Sends keys and files to nodes that have returned, if that is due and this is the first follower. A failure
    /// waits for the next time.
    async fn supply_nodes(&self, share: Share, push_at: &mut Instant) {
        if !share.is_first() || Instant::now() < *push_at {
            return;
        }
        *push_at = Instant::now() + PUSH_EVERY;
        let Ok(build) = self.in_force().await else { return };
        if let Err(error) = supply_nodes(self.connected, &build).await {
            self.warn(&error.message);
        }
    }

    /// Finds the directory in force, which is an earlier one after an amendment is taken back.
    async fn in_force(&self) -> Result<BuildDir> {
        let (event, _) = event::of_build(self.connected, self.build.manifest.build).await?;
        let event = event.context(ErrorKind::NotFound, "the cluster no longer has this event")?;
        self.build.in_force(self.connected, &event).await
    }

    fn treasury_of(&self, build: &BuildDir) -> Treasury {
        let sources = self.money.sources();
        Treasury::new(Arc::clone(&sources.kv), Arc::clone(&sources.queue), build, &sources.clock)
    }
}
