//! `hongbao treasury serve`: follows the events, and keeps the backup store up to date.
//!
//! ```text
//!   every treasury     reports to the nodes, and attends to its share of each unfinished event's winners
//!   the lease's holder also logs holds, revocations and the audit journal, saves snapshots, and rereads the store
//! ```
//! Invariants: it only makes calls. Lease and shares avoid duplicate work, and no safety rests on them.
//!
//! Not here: its office (crate `desk`).

mod attendant;
mod clock;
mod duty;
mod follower;
mod problems;
mod upkeep;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::backup::Store;
use admin::clients;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::standing;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kvsvr::api::Kv;
use parking_lot::Mutex;
use shell::cluster_dir::ClusterDir;
use ticket::control::{EventRecord, EventState};
use ticket::id::BuildId;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use treasurer::build::BuildDir;
use treasurer::release::Share;
use world::net::Tls;
use world::{Clock, UnixMs, rng};

use self::attendant::Attendant;
use self::clock::CorrectedClock;
use self::duty::Duty;
use self::problems::{Problems, Task};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const READ_STORE_EVERY: Duration = Duration::from_secs(2);
const ATTESTED_WITHIN: Duration = Duration::from_secs(8);

/// The parts that a treasury works with.
pub struct ServiceParts {
    /// A client with the treasury's certificate.
    pub connected: Connected,
    pub clock: Arc<dyn Clock>,
    /// The cluster's directory, if this machine has the operators' keys. It is then saved too.
    pub directory: Option<ClusterDir>,
    /// Its certificates, whose expiry it reports.
    pub tls: Option<Arc<Tls>>,
}

struct Shared {
    connected: Connected,
    store: Arc<Store>,
    kv: Arc<dyn Kv>,
    /// The same clock as `corrected`.
    clock: Arc<dyn Clock>,
    corrected: Arc<CorrectedClock>,
    directory: Option<ClusterDir>,
    tls: Option<Arc<Tls>>,
    /// The name of this process among the treasuries.
    instance: String,
    problems: Problems,
    has_lease: Sender<bool>,
    /// The id of a snapshot, and a later time at which the cluster was still the same.
    confirmed: Mutex<Option<(String, UnixMs)>>,
    rehearsed_ms: Mutex<Option<UnixMs>>,
}

pub struct Service(Arc<Shared>);

impl Service {
    /// Prepares a treasury. `Invalid` for a cluster without a store, and `Denied` without the store's keys.
    pub fn new(parts: ServiceParts) -> Result<Service> {
        let ServiceParts { connected, clock, directory, tls } = parts;
        let store = connected.store()?;
        store.keep_to_lane(0);
        let kv = Arc::new(clients::kv(&connected.cluster, &connected.net, None));
        let instance = rng::random_hex(8).context(ErrorKind::Other, "naming this treasury")?;
        let problems = Problems::default();
        let corrected = Arc::new(CorrectedClock::new(clock));
        Ok(Service(Arc::new(Shared {
            connected,
            store,
            kv,
            clock: corrected.clone(),
            corrected,
            confirmed: Mutex::default(),
            rehearsed_ms: Mutex::default(),
            directory,
            tls,
            instance,
            problems,
            has_lease: Sender::new(false),
        })))
    }

    /// Works until a restored cluster has taken the store over and the nodes know it, and returns that error.
    /// It can be dropped at any moment.
    pub async fn run(&self) -> OpError {
        let shared = &self.0;
        shared.begin().await;
        let (assigned, duty) = channel(Duty::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(shared).keep_beating(assigned));
        tasks.spawn(Arc::clone(shared).keep_reading());
        tasks.spawn(Arc::clone(shared).keep_probing());
        tasks.spawn(Arc::clone(shared).keep_answering());
        tokio::select! {
            biased;
            taken_over = shared.keep_attesting() => taken_over,
            never = Shared::follow_lease(shared, duty.clone()) => match never {},
            never = shared.follow_share(duty) => match never {},
        }
    }

    /// Works for one build, without a lease, as a command does while no treasury runs. It ends as [`Service::run`] does.
    pub(crate) async fn follow_alone(&self, build: BuildId) -> OpError {
        let shared = &self.0;
        shared.begin().await;
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(shared).keep_reading());
        tasks.spawn(Arc::clone(shared).keep_controls());
        tasks.spawn(Arc::clone(shared).keep_saving());
        tokio::select! {
            biased;
            taken_over = shared.keep_attesting() => taken_over,
            _ = Attendant::new(shared, build, Share::WHOLE).run() => shared.keep_attesting().await,
        }
    }

    /// Returns whether this treasury has the lease, now and at each change.
    pub fn has_lease(&self) -> Receiver<bool> {
        self.0.has_lease.subscribe()
    }

    /// Returns a function that takes the outcome of each message to the staff's chat. A failure that lasts is a notice.
    pub fn chat_listener(&self) -> impl Fn(Option<&OpError>) + Send + Sync + 'static {
        let shared = Arc::clone(&self.0);
        move |error| shared.problems.note(Task::TellChat, error)
    }

    /// Gives its lease or share up, so that the others need not wait for its end.
    pub async fn leave(&self) {
        tracing::info!("stopping");
        self.0.leave().await;
    }
}

fn is_unfinished(event: &EventRecord) -> bool {
    event.state != EventState::Ended && !event.is_migrated()
}

impl Shared {
    /// Reads the store and the nodes' time, before anything is decided by them.
    async fn begin(&self) {
        let read = async {
            // A store that hangs has to be reported.
            let _ = timeout(READ_STORE_EVERY, self.read_store()).await;
        };
        tokio::join!(biased; read, self.compare_clock());
    }

    async fn read_store(&self) {
        let read = self.store.refresh().await;
        let owned = self.store.check_owner().map_err(OpError::from);
        self.problems.note(Task::ReadStore, owned.and(read).err().as_ref());
    }

    async fn compare_clock(&self) {
        self.problems.note(Task::Clock, self.corrected.compare(&self.connected).await.as_ref());
    }

    async fn keep_reading(self: Arc<Shared>) {
        loop {
            sleep(READ_STORE_EVERY).await;
            self.read_store().await;
        }
    }

    /// Tells the nodes whose the store is, until they know that a restored cluster has taken it over.
    async fn keep_attesting(&self) -> OpError {
        loop {
            let attest = Box::pin(standing::attest(&self.connected, &self.store, &*self.kv));
            match timeout(ATTESTED_WITHIN, attest).await {
                Ok(Err(error)) if standing::is_replacement(&error) => return error,
                // The beat reports a cluster that does not answer.
                _ => sleep(READ_STORE_EVERY).await,
            }
            self.compare_clock().await;
        }
    }

    async fn events(&self) -> Result<Vec<EventRecord>> {
        Ok(records::events(&*self.kv).await?.into_iter().map(|event| event.record).collect())
    }

    /// Returns the events that have not ended; none while the cluster does not answer.
    async fn unfinished(&self) -> Vec<EventRecord> {
        let mut events = self.events().await.unwrap_or_default();
        events.retain(is_unfinished);
        events
    }

    /// Returns the unfinished events, and those whose problem an attendant has yet to take back.
    async fn to_attend(&self) -> Vec<EventRecord> {
        let mut events = self.events().await.unwrap_or_default();
        events.retain(|event| is_unfinished(event) || self.problems.has(Task::Follow(event.build)));
        events
    }

    /// Fetches the builds and their logs, so that it can take the first share at once.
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

    async fn attend(&self, share: Share) -> Infallible {
        let mut attended = BTreeSet::new();
        let mut attendants = FuturesUnordered::new();
        let mut looks = Box::pin(futures_util::stream::unfold(Duration::ZERO, async |pause| {
            sleep(pause).await;
            Some((self.to_attend().await, LOOK_EVERY))
        }));
        loop {
            tokio::select! {
                biased;
                Some(build) = attendants.next() => {
                    attended.remove(&build);
                }
                Some(events) = looks.next() => {
                    for event in events.iter().filter(|event| attended.insert(event.build)) {
                        attendants.push(Attendant::new(self, event.build, share).run());
                    }
                }
            }
        }
    }
}
