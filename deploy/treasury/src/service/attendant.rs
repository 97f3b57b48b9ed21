//! Attends to a share of one event until that has ended: follows it if it was launched so, and else only logs its
//! opens.
//!
//! Invariant: it asks for no approval. While it may not follow, it still logs the opens.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::api::EventReport;
use admin::clients;
use admin::cluster::discovery::discover;
use admin::connection::Connected;
use admin::doctor::Caller;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use admin::lifecycle::follow::supply_nodes;
use admin::lifecycle::{Frontend, Notice, Pending, Procedure};
use admin::money::release::{Ending, Followed, Progress, SETTLED_WITHIN, Share, Treasury};
use admin::money::{Money, payout};
use admin::{event, watch};
use futures_util::future::LocalBoxFuture;
use payment::restored;
use ticket::control::{EventRecord, EventState};
use ticket::id::BuildId;
use tokio::time::{Instant, sleep, timeout};
use world::backoff::Backoff;

use super::{LOOK_EVERY, READ_STORE_EVERY, Shared};

/// The beginning of the names under which attendants report problems.
pub(super) const ATTENDING: &str = "build ";
const SUPPLY_EVERY: Duration = Duration::from_secs(30);
const AGAIN_AFTER_MIN: Duration = Duration::from_secs(2);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(120);
/// Time for which a task must run before its earlier failure is forgotten.
const HEALTHY_AFTER: Duration = Duration::from_secs(20);

pub(super) struct Attendant<'a> {
    shared: &'a Shared,
    build: BuildId,
    share: Share,
    /// The version of the event at which nothing was left to do.
    done_at: Option<u64>,
    backoff: Backoff,
}

/// The frontend of a procedure that nobody watches.
struct Unattended;

pub(super) fn task_of(build: BuildId) -> String {
    format!("{ATTENDING}{build}")
}

fn needs_person<T>() -> Result<T> {
    Err(OpError::new(ErrorKind::Refused, "the treasury only follows: this step needs a treasurer"))
}

impl Frontend for Unattended {
    fn tell(&self, notice: Notice<'_>) {
        match notice {
            Notice::Step(what) => tracing::info!("{what}"),
            Notice::Warning(what) => tracing::warn!("{what}"),
            Notice::Waiting(what) => tracing::debug!("{what}"),
            Notice::Pushed(_) | Notice::Checked(_) => {}
        }
    }

    fn load_instant<'a>(&'a self, _run: &'a Procedure<'a>) -> Pending<'a, u64> {
        Box::pin(async { needs_person() })
    }

    fn caller(&self, _connected: &Connected) -> Result<Caller> {
        needs_person()
    }

    fn while_following(&self) -> &'static str {
        ""
    }

    fn review<'a>(&'a self, _run: &'a Procedure<'a>, _would: &'a EventReport) -> Pending<'a, ()> {
        Box::pin(async { needs_person() })
    }

    fn await_approval<'a>(&'a self, _run: &'a Procedure<'a>, refusal: OpError) -> Pending<'a, ()> {
        Box::pin(async { Err(refusal) })
    }
}

impl<'a> Attendant<'a> {
    pub fn new(shared: &'a Shared, build: BuildId, share: Share) -> Attendant<'a> {
        let backoff = Backoff::new(AGAIN_AFTER_MIN, AGAIN_AFTER_MAX);
        Attendant { shared, build, share, done_at: None, backoff }
    }

    /// Returns the build once its event has ended.
    pub fn run(mut self) -> LocalBoxFuture<'a, BuildId> {
        Box::pin(async move {
            loop {
                match records::event_of(&*self.shared.kv, self.build).await.map(|it| it.map(|it| it.record)) {
                    Ok(Some(event)) if event.state != EventState::Ended => {
                        let attended = Box::pin(self.attend(&event)).await;
                        self.note(attended.err().as_ref());
                    }
                    Ok(_) => break,
                    // The treasury's beat reports a cluster that does not answer.
                    Err(_) => {}
                }
                sleep(LOOK_EVERY).await;
            }
            self.note(None);
            self.build
        })
    }

    fn note(&self, error: Option<&OpError>) {
        self.shared.problems.note(&task_of(self.build), error);
    }

    async fn attend(&mut self, event: &EventRecord) -> Result<()> {
        if self.done_at == Some(event.steering.version) || self.shared.store.check_owner().is_err() {
            return Ok(());
        }
        let Shared { store, kv, clock, .. } = self.shared;
        let missing = "the backup store lacks it: run `hongbao backup save --build DIR` with its directory";
        let build = BuildDir::fetch(store, self.build, event.manifest)
            .await?
            .context(ErrorKind::NotFound, missing)?;
        build.records.refresh().await?;
        let connected = &discover(&self.shared.connected).await?;
        match restored::read(&**kv, self.build).await? {
            Some(restored) if restored.is_behind() => return self.supply_nodes(connected, &build).await,
            // The last journals of the lost cluster may be in a lane alone.
            Some(_) => store.read_build(self.build).await?,
            None => {}
        }
        let queue = Arc::new(clients::queue(&connected.cluster, &connected.net, None)?);
        let treasury = Treasury::new(Arc::clone(kv), queue, &build, clock);
        let started = Instant::now();
        if !build.is_followed_by_treasury() {
            tokio::select! {
                biased;
                recorded = self.record(connected, &treasury) => recorded?,
                () = await_request_to_follow(&build) => return Ok(()),
            }
        } else if let Err(error) = self.follow(connected, &treasury).await {
            self.note(Some(&error));
            self.backoff.reset_if_stable(started.elapsed());
            let pause = self.backoff.next_pause();
            if let Ok(recorded) = timeout(pause, treasury.record_opens(connected, self.share)).await {
                recorded?;
                sleep(pause).await;
            }
            return Err(error);
        }
        self.done_at = Some(event.steering.version);
        Ok(())
    }

    /// Forgets the last failure once the task beside it has run for a while.
    async fn note_recovery(&self) -> Infallible {
        sleep(HEALTHY_AFTER).await;
        self.note(None);
        std::future::pending().await
    }

    async fn record(&self, connected: &Connected, treasury: &Treasury) -> Result<()> {
        tokio::select! {
            biased;
            recorded = treasury.record_opens(connected, self.share) => recorded,
            never = self.keep_supplying(connected, treasury.build()) => match never {},
            never = self.note_recovery() => match never {},
        }
    }

    async fn follow(&self, connected: &Connected, treasury: &Treasury) -> Result<()> {
        // An approval is sure to cover only the first plan. The procedure finds out how far it covers later ones.
        let in_force = treasury.build();
        let first = in_force.manifest.amendments.first().map_or(in_force.digest, |amendment| amendment.base);
        let original = BuildDir::fetch(&self.shared.store, self.build, first).await?;
        let build = original.as_ref().unwrap_or(in_force);
        let sources = treasury.money().sources();
        let money = &Money::new(Arc::clone(&sources.kv), Arc::clone(&sources.queue), build, &sources.clock);
        let procedure = Procedure { connected, build, money, frontend: &Unattended, reason: "" };
        let mut tell = |_: &Progress| {};
        // Nodes that were restored need their files before they can answer a follower.
        if let Err(error) = self.supply_nodes(connected, in_force).await {
            tracing::warn!("{error}");
        }
        let followed = tokio::select! {
            biased;
            followed = procedure.follow_share(self.share, None, &mut tell) => followed,
            never = beat_after_start(connected, self.build) => match never {},
            never = self.note_recovery() => match never {},
        };
        match followed {
            Ok(Some(followed)) if followed.ending == Ending::EventOver => {}
            Ok(Some(followed)) => {
                verdict(&followed)?;
                self.check_all_released(connected).await?;
            }
            Ok(None) => self.check_all_released(connected).await?,
            // A treasury that starts after the approved time has nothing to follow.
            Err(error) if error.kind == ErrorKind::Refused && self.has_expired(connected).await? => {
                self.check_all_released(connected).await?;
            }
            Err(error) => return Err(error),
        }
        watch::follower_beat(connected, self.build, true).await
    }

    /// Sends nodes the files that they lack, if this is the first treasury.
    async fn supply_nodes(&self, connected: &Connected, build: &BuildDir) -> Result<()> {
        if self.share.is_first() { supply_nodes(connected, build).await } else { Ok(()) }
    }

    async fn keep_supplying(&self, connected: &Connected, build: &BuildDir) -> Infallible {
        loop {
            if let Err(error) = self.supply_nodes(connected, build).await {
                tracing::warn!("{error}");
            }
            sleep(SUPPLY_EVERY).await;
        }
    }

    async fn has_expired(&self, connected: &Connected) -> Result<bool> {
        let (event, now) = event::of_build(connected, self.build).await?;
        Ok(event.is_none_or(|event| event.last_ticket_ends().plus(SETTLED_WITHIN) <= now))
    }

    /// Fails if winners still wait. The report that following is over would silence the notices about them.
    async fn check_all_released(&self, connected: &Connected) -> Result<()> {
        let unreleased = payout::unreleased_of(connected, self.build).await?;
        if unreleased.is_zero() {
            return Ok(());
        }
        let message = format!(
            "following has ended with {unreleased} yuan unreleased: run `hongbao reconcile run --release`"
        );
        Err(OpError::new(ErrorKind::Refused, message))
    }
}

/// Tells the nodes that the build is followed, unless the attempt is refused at once.
async fn beat_after_start(connected: &Connected, build: BuildId) -> Infallible {
    sleep(AGAIN_AFTER_MIN).await;
    watch::keep_beating(connected, build).await
}

/// Judges a follower's end. A finding names users, so only the log gets it.
fn verdict(followed: &Followed) -> Result<()> {
    let Err(error) = followed.verdict() else { return Ok(()) };
    tracing::warn!("{error}");
    let why = match followed.ending {
        Ending::Ceiling { .. } => "at the approved ceiling: repeat the launch with --follow",
        Ending::Amended => {
            "at an amendment that the backup store lacks: run `hongbao backup save --build DIR`"
        }
        _ => "at a finding: `hongbao reconcile run` shows it",
    };
    Err(OpError::new(error.kind, format!("following has stopped {why}")))
}

async fn await_request_to_follow(build: &BuildDir) {
    while !build.is_followed_by_treasury() {
        sleep(READ_STORE_EVERY).await;
        // The treasury reports a store that is down.
        let _ = build.records.refresh().await;
    }
}
