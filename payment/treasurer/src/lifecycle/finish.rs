//! Takes an event from its last slot to its archive.
//!
//! Invariants: a repeated run never prolongs the grace period. Nothing is refunded or archived past a finding that
//! the caller has not accepted, or while released money is unpaid.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin::api::{EventRequest, Step};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event;
use admin::money::payout::{self, BuildPayouts, PayoutStep};
use admin::money::{deletion, restored};
use admin::security::agenda::{AgendaStep, PayLimits};
use admin::security::journal::{End, Outcome};
use admin::text::title_of;
use payment::archive::Archive;
use payment::cash::Way;
use payment::events::Backlog;
use payment::payout::mandate::Scope;
use payment::payout::settings::Settings;
use payment::reconcile::{FindingKind, Report};
use ticket::control::{EventRecord, EventState};
use ticket::money::yuan;
use tokio::time::{Instant, sleep};
use world::UnixMs;
use world::mutant::{Mutant, armed};
use world::poll::Poll;

use super::wait::{Unpaid, Wait};
use super::{Notice, Pending, Procedure, unpaid};
use crate::agenda::AgendaOptions;
use crate::archive;
use crate::gate::{self, Gap, Objection};
use crate::release::{ReleaseOptions, ReleaseOutcome};

/// The longest wait for which a person's command stays.
pub const PATIENCE: Duration = Duration::from_secs(2 * 3_600);
/// Time without progress after which the queue or the payers count as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// Time in which a running follower notices that the event is over.
const FOLLOWER_ENDS_WITHIN: Duration = Duration::from_secs(8);
/// The maximum by which nodes disagree about the time. A grace period is not shortened by less.
const CLOCKS_DIFFER_MAX: Duration = Duration::from_secs(2);
/// Runs that may meet an election or a timeout. Their operator has often left during the grace period.
const ATTEMPTS_MAX: usize = 3;
const ATTEMPT_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Reconciles that a late open may spoil before the run gives up.
const RECONCILES_MAX: usize = 3;

#[derive(Clone, Debug)]
pub struct FinishOptions {
    /// The script's by default. For a closed event it counts only if it ends the grace period sooner.
    pub grace_ms: Option<u64>,
    /// Time for reviews between the last open and the release. The build's by default.
    pub delay: Option<Duration>,
    /// Kinds of findings that the treasurer accepts.
    pub accept: Vec<FindingKind>,
    pub archive: PathBuf,
    /// The longest time that one step waits.
    pub patience: Duration,
}

/// The steps that a finish still has to take.
#[derive(Clone, Debug)]
pub struct FinishPlan {
    pub event: EventRecord,
    pub now: UnixMs,
    /// True if the event has to be closed, or its grace period shortened.
    pub closes: bool,
    /// The last moment for opens, if the event is closed now.
    pub opens_until: UnixMs,
    /// Time for reviews after the last open.
    pub delay: Duration,
    pub is_refunded: bool,
    /// The limits of the payouts; `None` if the winners are only credited, and finance pays them by hand.
    pub pay_limits: Option<PayLimits>,
}

pub enum FinishOutcome {
    Archived {
        report: Box<Report>,
        archive: Arc<Archive>,
    },
    /// The run has to be repeated later.
    Waiting(Wait),
    Stopped {
        report: Box<Report>,
        objection: Objection,
    },
}

/// Returns the new end of the grace period; `None` if the event is closed, and its own end stays.
fn new_grace_end(event: &EventRecord, grace_ms: Option<u64>, now: UnixMs) -> Option<UnixMs> {
    let end_after = |grace_ms| UnixMs(now.0.saturating_add(grace_ms)).min(event.last_ticket_ends());
    match event.state {
        _ if event.is_still_to_come(now) => Some(now),
        EventState::Open | EventState::Paused => Some(end_after(grace_ms.unwrap_or(event.open_grace_ms))),
        EventState::Closed => {
            let until = event.opens_until_ms?;
            grace_ms.map(end_after).filter(|end| end.plus(CLOCKS_DIFFER_MAX) < until)
        }
        EventState::Ended => None,
    }
}

/// Returns true if some treasurer has a grant to release.
fn may_release(payouts: &BuildPayouts, now: UnixMs) -> bool {
    payouts.mandate.grants.iter().any(|grant| grant.scope == Scope::Release && now < grant.until_ms)
}

impl<'a> Procedure<'a> {
    /// Checks that the event can be finished from this directory, and returns what is left. Changes nothing.
    pub fn plan_finish(self, options: &'a FinishOptions) -> Pending<'a, FinishPlan> {
        Box::pin(async move {
            let kv = &*self.money.sources().kv;
            deletion::check_kept(kv, self.build.manifest.build).await?;
            restored::check_caught_up(kv, self.build.manifest.build).await?;
            self.treasurer().key()?;
            // With an outdated file, the sponsors would be refunded and the winners left unpaid.
            if self.connected.cluster.payout.is_none()
                && payout::report(self.connected).await?.backend.is_some()
            {
                let message =
                    "the nodes pay winners, but this cluster.toml has no [payout]: get the current file";
                return Err(OpError::new(ErrorKind::Conflict, message));
            }
            let event = self.money.active_event().await?;
            let now = self.connected.event().await?.now_ms;
            let grace_end = new_grace_end(&event, options.grace_ms, now);
            let opens_until = grace_end.or(event.opens_until_ms).unwrap_or(now);
            let is_refunded = self.money.is_refunded().await?;
            let delay = self.money.delay(options.delay).await?;
            let pay_limits = self.pay_limits().await?;
            Ok(FinishPlan {
                event,
                now,
                closes: grace_end.is_some(),
                opens_until,
                delay,
                is_refunded,
                pay_limits,
            })
        })
    }

    /// Closes the event, pays its winners, refunds its sponsors, and writes its archive.
    pub fn finish(self, options: &'a FinishOptions) -> Pending<'a, FinishOutcome> {
        Box::pin(async move {
            for _ in 1..ATTEMPTS_MAX {
                match self.try_finish(options).await {
                    Err(error) if error.is_transient() => {
                        let cause = error.message.lines().next().unwrap_or_default();
                        self.warn(&format!("{cause}; trying again"));
                        sleep(ATTEMPT_AGAIN_AFTER.min(options.patience)).await;
                    }
                    outcome => return outcome,
                }
            }
            self.try_finish(options).await
        })
    }

    fn try_finish(self, options: &'a FinishOptions) -> Pending<'a, FinishOutcome> {
        Box::pin(async move {
            let pays = Box::pin(self.approve_and_close(options)).await?.is_some();
            let mut report = match Box::pin(self.reconcile_when_settled(options, pays)).await? {
                Ok(report) => report,
                Err(wait) => return Ok(FinishOutcome::Waiting(wait)),
            };
            if let Err(objection) = gate::check(&report, &options.accept) {
                return Ok(FinishOutcome::Stopped { report, objection });
            }
            // Accepted findings need an approval of their own.
            while let Err(refusal) = Box::pin(self.release(&mut report, options, pays)).await {
                self.frontend.await_approval(&self, refusal).await?;
            }
            if let Some(wait) = self.wait_while(options.patience, &|| self.unpaid()).await? {
                return Ok(FinishOutcome::Waiting(wait));
            }
            restored::check_checked(&*self.money.sources().kv, self.build.manifest.build).await?;
            if !self.money.is_refunded().await? || self.treasurer().lacks_refund_entries().await? {
                self.step("refunding the sponsors");
                Box::pin(self.money.refund_recorded(self.connected)).await?;
            }
            Box::pin(self.end_grants(options.patience.min(FOLLOWER_ENDS_WITHIN))).await?;
            self.step("checking the final books");
            *report = self.money.reconcile(self.connected).await?;
            if let Err(objection) = gate::check(&report, &options.accept) {
                return Ok(FinishOutcome::Stopped { report, objection });
            }
            if !options.accept.contains(&FindingKind::ReleasedBeyondCredit) {
                Box::pin(self.money.check_purses(&report)).await?;
            }
            if !pays && self.treasurer().pays_by_hand().await? {
                Box::pin(self.treasurer().list_for_hand(self.connected, self.reason)).await?;
            }
            self.step("writing the archive");
            let archive =
                archive::write_reconciled(self.money, self.connected, &options.archive, &report).await?;
            Ok(FinishOutcome::Archived { report, archive })
        })
    }

    /// Returns the limits of the build's payouts; `None` if its winners are only credited.
    async fn pay_limits(&self) -> Result<Option<PayLimits>> {
        let configured = self.connected.cluster.payout.as_ref();
        let way = self.treasurer().way().await?;
        let backend = match (way, configured) {
            (_, Some(settings)) if armed(Mutant::WayFromSettings) => settings.backend,
            _ if self.build.check_deployable().is_err() => return Ok(None),
            (Some(Way::ByHand), _) | (None, None) => return Ok(None),
            (Some(Way::Through(backend)), _) => backend,
            (None, Some(settings)) => {
                self.treasurer().check_unpaid().await?;
                settings.backend
            }
        };
        let days = Settings::for_backend(configured, backend).deadline_days();
        Ok(Some(PayLimits { ceiling: self.build.manifest.amount_fen, deadline_ms: None, days }))
    }

    /// Returns the limits of the payouts, as the plan does.
    async fn approve_and_close(&self, options: &FinishOptions) -> Result<Option<PayLimits>> {
        let grace_ms = options.grace_ms;
        let plan = self.plan_finish(options).await?;
        if plan.event.state == EventState::Ended {
            return Ok(plan.pay_limits);
        }
        let mut steps = Vec::from_iter(plan.closes.then_some(AgendaStep::Close { grace_ms }));
        steps.push(plan.pay_limits.map_or(AgendaStep::Credit, AgendaStep::Release));
        steps.push(AgendaStep::Refund);
        let shorter_delay_ms = self.money.shorter_delay_ms(self.connected, plan.delay).await?;
        self.obtain_approval(&steps, &AgendaOptions { shorter_delay_ms, ..AgendaOptions::default() }).await?;

        // The event may have changed while the second treasurer thought about it.
        let FinishPlan { event, closes, .. } = self.plan_finish(options).await?;
        if closes {
            self.step("closing the event");
            let close = EventRequest::new(&event, Step::Close { grace_ms });
            let request = EventRequest { build: Some(event.build), reason: self.reason.to_owned(), ..close };
            event::change(self.connected, request).await?;
        }
        Ok(plan.pay_limits)
    }

    /// Waits for the grace period, the queue and the reviews, and reconciles. Returns a wait that takes too long.
    async fn reconcile_when_settled(
        &self,
        options: &FinishOptions,
        pays: bool,
    ) -> Result<Result<Box<Report>, Wait>> {
        let patience = options.patience;
        let mut opens = 0;
        for _ in 0..RECONCILES_MAX {
            if let Some(wait) = self.wait_while(patience, &|| self.unsettled()).await? {
                return Ok(Err(wait));
            }
            if pays && let Some(wait) = Box::pin(self.await_review(options)).await? {
                return Ok(Err(wait));
            }
            self.await_follower(patience.min(FOLLOWER_ENDS_WITHIN)).await?;
            self.step("reconciling");
            let money = self.money.clone();
            let money = if pays { money.for_release() } else { money };
            let report = money.reconcile(self.connected).await?;
            if Gap::of(&report) != Some(Gap::Queued) {
                return Ok(Ok(Box::new(report)));
            }
            opens = report.outstanding.ready;
        }
        Ok(Err(Wait::Queue { opens }))
    }

    /// Waits until the last packet has had its time for a review. Returns the wait if that takes too long.
    async fn await_review(&self, options: &FinishOptions) -> Result<Option<Wait>> {
        let delay = self.money.delay(options.delay).await?;
        if delay.is_zero() {
            return Ok(None);
        }
        if let Some((payouts, _)) = self.payouts().await?
            && payout::unreleased(self.connected, &payouts).await?.is_zero()
        {
            return Ok(None);
        }
        let Some(until_ms) = self.money.review_end(self.connected, delay).await? else { return Ok(None) };
        self.wait_while(options.patience, &|| self.unreviewed(until_ms)).await
    }

    /// Gives a follower time to end. It shares its grant with this run's release, and the first to end gives that up.
    async fn await_follower(&self, patience: Duration) -> Result<()> {
        let mut poll = Poll::within(patience);
        while let Some((payouts, now)) = self.payouts().await?
            && may_release(&payouts, now)
            && !payout::unreleased(self.connected, &payouts).await?.is_zero()
        {
            if !poll.again().await {
                break;
            }
        }
        Ok(())
    }

    /// Gives up this treasurer's grant to release, and gives another's follower time to do so. The final
    /// reconcile then reads books that nobody is changing.
    async fn end_grants(&self, patience: Duration) -> Result<()> {
        if !self.has_releaser().await? {
            return Ok(());
        }
        let end = End { outcome: Outcome::Done, message: String::new(), changes: Vec::new() };
        let step = PayoutStep::Finish { scope: Scope::Release, end };
        payout::request(self.connected, self.build.manifest.build, step, self.reason).await?;
        let mut poll = Poll::within(patience);
        while self.has_releaser().await? && poll.again().await {}
        Ok(())
    }

    async fn has_releaser(&self) -> Result<bool> {
        Ok(self.payouts().await?.is_some_and(|(payouts, now)| may_release(&payouts, now)))
    }

    async fn release(&self, report: &mut Report, options: &FinishOptions, pays: bool) -> Result<()> {
        let accept = options.accept.clone();
        if !pays {
            self.step("crediting the winners");
            return self
                .money
                .credit_with_approval(self.connected, report, &accept, self.reason)
                .await
                .map(drop);
        }
        self.step("releasing the winners' money");
        let release =
            ReleaseOptions { deadline: None, delay: options.delay, reason: self.reason.to_owned(), accept };
        let ReleaseOutcome { left, obstacles, .. } =
            self.treasurer().release(self.connected, report, &release).await?;
        if left.count == 0 && obstacles.is_empty() {
            return Ok(());
        }
        let message = format!(
            "{} yuan are credited but cannot be released; `hongbao reconcile run --release` says why",
            yuan(left.fen.get())
        );
        if options.accept.is_empty() || !obstacles.is_empty() {
            return Err(OpError::new(ErrorKind::Unverified, message));
        }
        self.warn(&message);
        Ok(())
    }

    /// Looks until there is nothing to wait for. Returns a wait that needs a person, has stalled, or takes too long.
    async fn wait_while(
        &self,
        patience: Duration,
        look: &dyn Fn() -> Pending<'a, Option<(Wait, UnixMs)>>,
    ) -> Result<Option<Wait>> {
        let started = Instant::now();
        let mut changed = started;
        let mut answered = started;
        let mut last = None;
        let mut poll = Poll::endless();
        loop {
            let (wait, now) = match look().await {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(None),
                Err(error) if error.is_transient() && answered.elapsed() < patience.min(STALLED_AFTER) => {
                    poll.again().await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            answered = Instant::now();
            if last != Some(wait) {
                changed = answered;
            }
            let will_end = match wait {
                Wait::Grace { until_ms } | Wait::Review { until_ms } => until_ms.since(now) <= patience,
                Wait::Queue { .. } | Wait::Payouts { cause: Unpaid::Payers, .. } => {
                    started.elapsed() < patience && changed.elapsed() < STALLED_AFTER
                }
                Wait::Payouts { .. } => false,
            };
            if !will_end {
                return Ok(Some(wait));
            }
            let line = format!("waiting: {}", wait.summary(&self.build.manifest.timezone));
            match last.replace(wait) {
                None => self.step(&line),
                Some(earlier) if earlier != wait => self.frontend.tell(Notice::Waiting(&line)),
                Some(_) => {}
            }
            poll.again().await;
        }
    }

    fn unsettled(self) -> Pending<'a, Option<(Wait, UnixMs)>> {
        Box::pin(async move {
            let now = self.connected.event().await?.now_ms;
            let event = self.money.active_event().await?;
            if event.accepts_opens(now) {
                let reopened =
                    format!("event {} was reopened: repeat the command to close it again", title_of(&event));
                let until_ms = event.opens_until_ms.filter(|_| event.state == EventState::Closed);
                return Ok(Some((
                    Wait::Grace { until_ms: until_ms.context(ErrorKind::Conflict, reopened)? },
                    now,
                )));
            }
            let sources = self.money.sources();
            let queued = Backlog::count::<OpError>(&*sources.kv, &*sources.queue, event.build.tag()).await?;
            let opens = queued.ready + queued.in_flight + queued.delayed;
            Ok((opens > 0).then_some((Wait::Queue { opens }, now)))
        })
    }

    fn unreviewed(self, until_ms: UnixMs) -> Pending<'a, Option<(Wait, UnixMs)>> {
        Box::pin(async move {
            let now = self.connected.event().await?.now_ms;
            Ok((now < until_ms).then_some((Wait::Review { until_ms }, now)))
        })
    }

    fn unpaid(self) -> Pending<'a, Option<(Wait, UnixMs)>> {
        Box::pin(async move {
            let report = payout::report(self.connected).await?;
            let kv = &*self.money.sources().kv;
            let wait = unpaid::read(self.connected, kv, &report, self.build.manifest.build, Some(self.build))
                .await?;
            Ok(wait.map(|wait| (wait, report.now_ms)))
        })
    }

    async fn payouts(&self) -> Result<Option<(BuildPayouts, UnixMs)>> {
        let report = payout::report(self.connected).await?;
        let own = report.builds.into_iter().find(|it| it.mandate.terms().build == self.build.manifest.build);
        Ok(own.map(|payouts| (payouts, report.now_ms)))
    }
}
