//! Takes a build from its directory to a running event.
//!
//! Invariant: the second treasurer is asked only after every check has passed, and users see nothing before the
//! approval.

mod directory;
mod held;
mod reuse;
mod rules;

use std::collections::BTreeSet;
use std::time::Duration;

use admin::api::history::EventList;
use admin::api::history::EventSummary;
use admin::api::{Accept, EventOutcome, EventReport};
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::event::resources::ResourceDir;
use admin::money::delay::in_ms;
use admin::money::deletion;
use admin::security::agenda::{AgendaStep, PayLimits};
use admin::text::event_title;
use admin::{doctor, event};
use ticket::control::EventRecord;
use ticket::digest::Digest;
use ticket::money::Fen;
use world::UnixMs;

pub use self::directory::{Found, LaunchInputs, judge_existing, load_existing};
pub use self::held::warnings as hold_warnings;
pub use self::reuse::Refusal;
pub use self::rules::{check_may_follow, check_timetable, check_vacant, nodes_per_zone};
use super::{Notice, Pending, Procedure};
use crate::agenda::AgendaOptions;
use crate::build::{Schedule, began_elsewhere};
use crate::release::FollowRequest;
use crate::release::payable::Demand;

/// The times at which the slots are to run.
#[derive(Clone, Copy, Debug, Default)]
pub enum Timing {
    #[default]
    AsPlanned,
    /// In quick succession, counted from the activation.
    Rehearsal { start_in: Duration, slot: Duration, gap: Duration },
}

impl Timing {
    /// Returns the schedule, counted from the cluster's current time: people may take a while to agree.
    pub async fn schedule(self, connected: &Connected) -> Result<Schedule> {
        let Timing::Rehearsal { start_in, slot, gap } = self else { return Ok(Schedule::AsPlanned) };
        let first = connected.event().await?.now_ms.plus(start_in);
        Ok(Schedule::Compressed { first, slot, gap })
    }
}

#[derive(Default)]
pub struct LaunchOptions {
    pub timing: Timing,
    pub accept: BTreeSet<Accept>,
    pub pages: Option<ResourceDir>,
    /// True if the treasury is to pay the winners as they open their packets.
    pub follows: bool,
    /// That follower's time for reviews, which the approval binds.
    pub delay: Duration,
}

/// Refuses the id of an earlier event that was not cancelled. The same workbook would hand out its whole budget a second time.
pub async fn check_id_is_new(connected: &Connected, id: &str) -> Result<()> {
    let EventList { events, .. } = connected.get("/v1/events").await?;
    let mut namesakes = events.iter().filter(|earlier| earlier.event.as_deref() == Some(id));
    let Some(earlier) = namesakes.find(|earlier| !earlier.was_cancelled()) else {
        return check_id_was_not_lost(connected, id, &events).await;
    };
    let message = format!(
        "event {} has run here before (build {}), and this would hand out a whole budget again: for a new \
         event, change the event's id in the workbook or script",
        event_title(id, earlier.name.as_deref().unwrap_or_default()),
        earlier.build
    );
    let reason = Reason::EventIdUsed { event: id.to_owned(), build: earlier.build };
    Err(OpError::new(ErrorKind::Conflict, message).because(reason))
}

/// Refuses the id of an event that only the backup store knows, because the cluster was restored from before it.
async fn check_id_was_not_lost(connected: &Connected, id: &str, known: &[EventSummary]) -> Result<()> {
    let store = connected.store()?;
    store.refresh().await?;
    let is_known = |build| known.iter().any(|event| event.build == build);
    for earlier in store.builds()?.iter().filter(|stored| stored.event == id && !is_known(stored.build)) {
        let records = store.records(earlier.build);
        records.refresh().await?;
        if began_elsewhere(&records, connected) {
            let message = format!(
                "event {} (build {}) ran before this cluster was restored, and this would hand out its whole budget \
                 again: `hongbao money catch-up --build DIR` lists what its users won",
                event_title(id, &earlier.name),
                earlier.build
            );
            let reason = Reason::EventIdUsed { event: id.to_owned(), build: earlier.build };
            return Err(OpError::new(ErrorKind::Conflict, message).because(reason));
        }
    }
    Ok(())
}

impl<'a> Procedure<'a> {
    /// Deploys and activates the build. If it is active already, the nodes only get what they lack.
    pub fn launch(self, options: &'a LaunchOptions) -> Pending<'a, EventOutcome> {
        Box::pin(async move {
            if options.follows {
                check_may_follow(&self.connected.cluster)?;
            }
            let build = self.build.manifest.build;
            deletion::check_kept(&*self.money.sources().kv, build).await?;
            if let (Some(event), _) = event::of_build(self.connected, build).await? {
                return Box::pin(self.resume_launch(&event, options)).await;
            }
            // A large build takes a while to upload, so the second treasurer is asked afterwards.
            self.build.begin_step(self.connected).await?;
            self.push().await?;
            self.frontend.load_instant(&self).await?;
            if let Some(pages) = &options.pages {
                self.publish(pages).await?;
            }
            self.check_health().await?;
            let would = self.activate(options, true).await?;
            self.check_payable(&would.report, options)?;
            for warning in hold_warnings(&*self.money.sources().kv).await? {
                self.warn(&warning);
            }
            self.frontend.review(&self, &would.report).await?;

            let mut steps = vec![AgendaStep::Activate { accept: options.accept.clone() }];
            steps.extend(self.follow_step(options));
            let is_as_planned = matches!(options.timing, Timing::AsPlanned);
            let slots = if is_as_planned { None } else { Some(would.report.active()?.slots.clone()) };
            let shown = AgendaOptions {
                delay_ms: in_ms(options.delay),
                slots,
                warnings: self.frontend.input_warnings(),
                shorter_delay_ms: None,
            };
            self.obtain_approval(&steps, &shown).await?;
            self.check_in_place()?;
            if let Some(pages) = &options.pages {
                pages.roll_out_at_once(self.connected).await?;
            }
            if options.follows {
                self.build.begin_step(self.connected).await?;
                self.money.promise_delay(options.delay).await?;
                FollowRequest::make(&self.build.records, None).await?;
            } else {
                FollowRequest::withdraw(&self.build.records).await?;
            }
            self.step("activating the event");
            self.activate(options, false).await
        })
    }

    async fn resume_launch(&self, event: &EventRecord, options: &LaunchOptions) -> Result<EventOutcome> {
        self.build.check_event(event)?;
        // The answer to the activation may have been lost.
        self.build.note_begun().await;
        let report = self.connected.event().await?;
        if report.event.as_ref().is_none_or(|active| active.build != event.build)
            || !event.accepts_opens(report.now_ms)
        {
            let message = format!(
                "{} holds event {}, which has run, and a build runs only once: name a new directory with --build",
                self.build.path.display(),
                self.build.title()
            );
            let reason = Reason::BudgetSpent { build: event.build };
            return Err(OpError::new(ErrorKind::Refused, message).because(reason));
        }
        self.push().await?;
        if let Some(pages) = &options.pages {
            self.publish(pages).await?;
            self.roll_out_if_new(pages).await?;
        }
        if let Some(follow) = self.follow_step(options) {
            self.check_follower_lasts(event, options, report.now_ms).await?;
            let shown = AgendaOptions { delay_ms: in_ms(options.delay), ..AgendaOptions::default() };
            self.obtain_approval(&[follow], &shown).await?;
            self.build.begin_step(self.connected).await?;
            if !options.delay.is_zero() {
                self.money.remember_delay(self.connected, options.delay, self.reason).await?;
            }
            FollowRequest::make(&self.build.records, None).await?;
        }
        Ok(EventOutcome { report, changed: false, warnings: Vec::new() })
    }

    /// Refuses an event whose winners could not be paid in time.
    fn check_payable(&self, would: &EventReport, options: &LaunchOptions) -> Result<()> {
        let Some(settings) = &self.connected.cluster.payout else { return Ok(()) };
        let manifest = &self.build.manifest;
        let demand = Demand::of(would.active()?, manifest, options.delay, would.now_ms);
        demand.check_before_payouts(settings, options.follows, &manifest.timezone)
    }

    /// Refuses to start a running event's first follower if the back end cannot pay until the event ends. It ignores
    /// the size of prizes, because the other winners still have to be paid.
    async fn check_follower_lasts(
        &self,
        event: &EventRecord,
        options: &LaunchOptions,
        now: UnixMs,
    ) -> Result<()> {
        let Some(settings) = &self.connected.cluster.payout else { return Ok(()) };
        if self.treasurer().terms_in_force().await?.is_some() {
            return Ok(());
        }
        let manifest = &self.build.manifest;
        let demand = Demand { largest_packet: Fen::ZERO, ..Demand::of(event, manifest, options.delay, now) };
        demand.check_before_payouts(settings, true, &manifest.timezone)
    }

    /// Runs the checks of `doctor`. `Unhealthy` unless the cluster is ready for the build.
    async fn check_health(&self) -> Result<()> {
        self.step("checking the cluster");
        let caller = self.frontend.caller(self.connected)?;
        let checks =
            doctor::examine_for_launch(self.connected, &caller, Some(self.build.roster.clone())).await;
        self.frontend.tell(Notice::Checked(&checks));
        checks.verdict()
    }

    /// Fails if a later launch has moved the directory aside while this one waited for people.
    fn check_in_place(&self) -> Result<()> {
        let manifest = self.build.disk.read(&self.build.path.join("manifest.json"));
        if manifest.is_ok_and(|bytes| Digest::of(&bytes) == self.build.digest) {
            return Ok(());
        }
        let message = format!(
            "{} was replaced while this command waited, so nothing was activated: repeat the command",
            self.build.path.display()
        );
        Err(OpError::new(ErrorKind::Conflict, message))
    }

    fn follow_step(&self, options: &LaunchOptions) -> Option<AgendaStep> {
        PayLimits::of(self.connected, &self.build.manifest)
            .filter(|_| options.follows)
            .map(AgendaStep::Follow)
    }

    async fn activate(&self, options: &LaunchOptions, dry_run: bool) -> Result<EventOutcome> {
        let schedule = options.timing.schedule(self.connected).await?;
        self.build.activate(self.connected, schedule, &options.accept, dry_run).await
    }
}
