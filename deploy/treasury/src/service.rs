//! `hongbao treasury serve`: follows the events, and keeps the backup store up to date.
//!
//! ```text
//!   every treasury     reads the store, and reports to the nodes; they give one of them a lease
//!   the one with it    logs holds and revocations, saves snapshots, and attends to each unfinished event
//! ```
//! Invariants: it only makes calls, and opens no port. The lease avoids duplicate work, and no safety rests on it.

mod attendant;
mod problems;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::backup::Store;
use admin::backup::controls::{self, Look};
use admin::clients;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use admin::watch::{self, TREASURY_BEAT_EVERY, TreasuryBeat};
use data_encoding::HEXLOWER;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kvsvr::api::Kv;
use payment::records::StoreFault;
use shell::cluster_dir::ClusterDir;
use ticket::control::{EventRecord, EventState};
use tokio::sync::watch::{Sender, channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use world::backoff::Backoff;
use world::{Clock, UnixMs, rng};

use self::attendant::Attendant;
use self::problems::Problems;
use crate::{directory, snapshots};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const READ_STORE_EVERY: Duration = Duration::from_secs(2);
/// Looks after which the controls are read although no command has run, while an event is unfinished.
const FULL_LOOK_EVERY: u32 = 3;
/// Time between two offers of the lease by a treasury that cannot read the store.
const YIELD_EVERY: Duration = Duration::from_secs(60);
const READING: &str = "reading the store, for which all releases wait";
const REPORTING: &str = "reporting to the nodes";
const SAVE_AGAIN_AFTER_MAX: Duration = Duration::from_secs(60);

/// The parts that a treasury works with.
pub struct ServiceParts {
    /// A client with the treasury's certificate.
    pub connected: Connected,
    pub clock: Arc<dyn Clock>,
    /// The cluster's directory, if this machine has the operators' keys. It is then saved too.
    pub directory: Option<ClusterDir>,
    pub certificate_expires: Option<UnixMs>,
}

struct Shared {
    connected: Connected,
    store: Arc<Store>,
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    directory: Option<ClusterDir>,
    certificate_expires: Option<UnixMs>,
    /// The name of this process among the treasuries.
    instance: String,
    problems: Problems,
}

pub struct Service(Arc<Shared>);

impl Service {
    /// Prepares a treasury. `Invalid` for a cluster without a store, and `Denied` without the store's keys.
    pub fn new(parts: ServiceParts) -> Result<Service> {
        let ServiceParts { connected, clock, directory, certificate_expires } = parts;
        let missing = "a treasury needs a backup store, and cluster.toml has no table [backup]: run `hongbao backup init`";
        let store = connected.store()?.context(ErrorKind::Invalid, missing)?;
        let kv = Arc::new(clients::kv(&connected.cluster, &connected.net, None));
        let random = rng::secret_bytes().context(ErrorKind::Other, "naming this treasury")?;
        let instance = HEXLOWER.encode(&random[..8]);
        let problems = Problems::default();
        Ok(Service(Arc::new(Shared {
            connected,
            store,
            kv,
            clock,
            directory,
            certificate_expires,
            instance,
            problems,
        })))
    }

    /// Works until a restored cluster has taken the store over, and returns that error. It can be dropped at any moment.
    pub async fn run(&self) -> OpError {
        let shared = &self.0;
        if let Err(taken_over) = shared.read_store().await {
            return taken_over;
        }
        let (lease, mut has_lease) = channel(false);
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(shared).keep_beating(lease));
        let work = async {
            loop {
                tracing::info!("standing by");
                tokio::select! {
                    biased;
                    _ = has_lease.wait_for(|has_lease| *has_lease) => {}
                    never = shared.keep_warm() => match never {},
                }
                tracing::info!("this treasury has the lease, and works");
                tokio::select! {
                    biased;
                    _ = has_lease.wait_for(|has_lease| !*has_lease) => shared.problems.clear_all(),
                    never = Shared::work(shared) => match never {},
                }
            }
        };
        tokio::select! {
            biased;
            taken_over = shared.keep_reading() => taken_over,
            never = work => never,
        }
    }

    /// Gives the lease up, so that a standby need not wait for its end.
    pub async fn leave(&self) {
        tracing::info!("stopping");
        self.0.leave().await;
    }
}

impl Shared {
    fn beat(&self) -> TreasuryBeat {
        let snapshots = self.store.snapshots().unwrap_or_default();
        TreasuryBeat {
            instance: self.instance.clone(),
            snapshot_ms: snapshots.first().map(|newest| newest.saved_ms),
            saved_settings: self.store.directory().ok().flatten().map(|saved| saved.settings),
            certificate_expires_ms: self.certificate_expires,
            problems: self.problems.lasting(),
            is_leaving: false,
        }
    }

    async fn leave(&self) {
        let beat = TreasuryBeat { is_leaving: true, ..self.beat() };
        // Otherwise the lease expires.
        let _ = watch::treasury_beat(&self.connected, &beat).await;
    }

    async fn keep_beating(self: Arc<Shared>, lease: Sender<bool>) {
        let mut yield_at = Instant::now();
        loop {
            // A standby may still reach the store. Without one, this treasury takes the lease again, and reports.
            if *lease.borrow() && self.problems.lasts(READING) && yield_at <= Instant::now() {
                self.leave().await;
                sleep(2 * TREASURY_BEAT_EVERY).await;
                yield_at = Instant::now() + YIELD_EVERY;
            }
            let answer = watch::treasury_beat(&self.connected, &self.beat()).await;
            self.problems.note(REPORTING, answer.as_ref().err());
            // Without an answer, the work goes on: it waits for the cluster by itself.
            if let Ok(has_lease) = answer {
                lease.send_replace(has_lease);
            }
            sleep(TREASURY_BEAT_EVERY).await;
        }
    }

    /// Reads the catalogue. It fails only if a restored cluster has taken the store over.
    async fn read_store(&self) -> Result<()> {
        let read = self.store.refresh().await;
        match self.store.check_owner() {
            Err(error) if error.fault() == Some(StoreFault::TakenOver) => return Err(error.into()),
            owned => self.problems.note(READING, read.and(owned.map_err(OpError::from)).err().as_ref()),
        }
        Ok(())
    }

    async fn keep_reading(&self) -> OpError {
        loop {
            sleep(READ_STORE_EVERY).await;
            if let Err(taken_over) = self.read_store().await {
                return taken_over;
            }
        }
    }

    async fn events(&self) -> Result<Vec<EventRecord>> {
        Ok(records::events(&*self.kv).await?.into_iter().map(|event| event.record).collect())
    }

    /// Returns the events that have not ended; none while the cluster does not answer.
    async fn unfinished(&self) -> Vec<EventRecord> {
        let mut events = self.events().await.unwrap_or_default();
        events.retain(|event| event.state != EventState::Ended && !event.is_migrated());
        events
    }

    /// Fetches the builds and their logs as a standby, so that it can begin at once.
    async fn keep_warm(&self) -> Infallible {
        loop {
            sleep(READ_STORE_EVERY).await;
            for event in self.unfinished().await {
                // The treasury that works reports what fails.
                if let Ok(Some(build)) = BuildDir::fetch(&self.store, event.build, event.manifest).await {
                    let _ = build.records.refresh().await;
                }
            }
        }
    }

    async fn work(shared: &Arc<Shared>) -> Infallible {
        // On tasks of their own, so that a large snapshot delays no payment.
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(shared).keep_controls());
        tasks.spawn(Arc::clone(shared).keep_saving());
        let mut attended = BTreeSet::new();
        let mut attendants = FuturesUnordered::new();
        let mut looks = Box::pin(futures_util::stream::unfold(Duration::ZERO, async |pause| {
            sleep(pause).await;
            Some((shared.unfinished().await, LOOK_EVERY))
        }));
        loop {
            tokio::select! {
                biased;
                Some(build) = attendants.next() => {
                    attended.remove(&build);
                }
                Some(events) = looks.next() => {
                    for event in events.iter().filter(|event| attended.insert(event.build)) {
                        attendants.push(Attendant::new(shared, event.build).run());
                    }
                }
            }
        }
    }

    async fn keep_controls(self: Arc<Shared>) {
        for round in (0..FULL_LOOK_EVERY).cycle() {
            let is_full = round == 0 && !self.unfinished().await.is_empty();
            let look = if is_full { Look::Always } else { Look::AfterCommands };
            if self.store.check_owner().is_ok() {
                let kept = controls::keep(&self.store, &*self.kv, look).await;
                self.problems.note("logging holds and revocations", kept.err().as_ref());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn keep_saving(self: Arc<Shared>) {
        let new_backoff = || Backoff::new(LOOK_EVERY, SAVE_AGAIN_AFTER_MAX);
        let mut backoff = new_backoff();
        let mut is_directory_saved = false;
        loop {
            let saved = self.save_if_due(&mut is_directory_saved).await;
            self.problems.note("saving a backup", saved.as_ref().err());
            // An attempt costs nothing while the store or the cluster is down, and a launch may wait for the next.
            if saved.is_ok() || self.problems.has(READING) || self.problems.has(REPORTING) {
                backoff = new_backoff();
            }
            sleep(backoff.next_pause()).await;
        }
    }

    async fn save_if_due(&self, is_directory_saved: &mut bool) -> Result<()> {
        if self.store.check_owner().is_err() {
            return Ok(());
        }
        let now = self.clock.now();
        let events = self.events().await?;
        if snapshots::is_due(self.store.snapshots()?.first(), self.store.cluster(), &events, now) {
            let saved = snapshots::save(&self.connected, &self.store, now).await?;
            tracing::info!(snapshot = saved.number, bytes = saved.blob.bytes, "saved a snapshot");
        }
        if let Some(dir) = self.directory.as_ref().filter(|_| !*is_directory_saved) {
            directory::save(dir, &self.store, now).await?;
            *is_directory_saved = true;
        }
        Ok(())
    }
}
