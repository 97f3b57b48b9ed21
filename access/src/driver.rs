//! The background loop of an access node. It reads the store, claims ranges on demand and returns what is
//! left.
//!
//! ```text
//!   each turn:  view of the last look (or the last good one)
//!               build: roster, seal key, boot epoch                  once per build
//!               over, idle, superseded: close the range, return the rest
//!               demand: read the records, claim them, put them on the shelf
//!               snapshots for issuer and status: swapped whole
//!   woken by:   a look at the store, a shake that found nothing, a change of claims
//! ```
//! Per-build state is dropped with the build: its users, its journal and its exposures. The journal and the
//! exposures each have a task.
//!
//! Invariants: a range is on the shelf only if the store showed a claim with this node and this process's
//! boot epoch. A range is closed before it is returned. While the outcome of a claim is unknown, no other
//! claim is made.

mod announce;
mod arrival;
mod boot;
mod edition;
mod look;
mod supply;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::ArcSwap;
use kvsvr::api::Kv;
use ticket::control::{ClaimPlace, EventRecord, EventState, SlotWindow, ZoneState};
use ticket::edition::Edition;
use ticket::file::{CheckedFile, RecordRange};
use ticket::id::{FileNo, SlotNo};
use ticket::manifest::Roster;
use ticket::seal::NodeSealer;
use ticket::sign::SigningKey;
use ticket::token::event_tag;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use world::disk::Disk;
use world::mutant::{Mutant, armed};
use world::{Clock, UnixMs};

use self::boot::register;
use self::look::{Look, Looks};
use crate::claim::{ClaimIntent, HeldFile, RoundTrips, SlotFiles, holdings};
use crate::claimer::Returns;
use crate::deployed::{NodeConfig, load_build};
use crate::exposures::{self, Exposures};
use crate::follower::Follower;
use crate::issuer::{Issuer, IssuerSnapshot};
use crate::journal::{self, Journal};
use crate::mirror::Reading;
use crate::records::View;
use crate::shake::{Terms, phase};
use crate::shelf::{Meter, ShelfRange};
use crate::status::StatusSnapshot;
use crate::ticket_history::HistorySealer;
use crate::user_state::UserStates;
use world::blocking::off_the_scheduler;

/// Time that a stopping node has to return its ranges to the store.
const SHUTDOWN_WITHIN: Duration = Duration::from_millis(1_000);
/// Time between two attempts to read a damaged file.
const FAULT_RETRY: Duration = Duration::from_secs(2);
/// The store counts as unreachable if it has not been read for this long.
const STORE_SILENT: Duration = Duration::from_secs(1);
/// Shortest pause between two turns, so that a crowd that finds nothing costs little.
const TURN_PAUSE_MIN: Duration = Duration::from_millis(5);

struct Serving {
    roster: Roster,
    holdings: BTreeMap<SlotNo, SlotFiles>,
    /// Files whose content was found to be the roster's.
    checked: BTreeMap<FileNo, CheckedFile>,
    follower: Follower,
    /// State that shakes are served from, without the ranges on the shelf.
    snapshot: IssuerSnapshot,
    /// The exposures to adjust. It is dropped with the build, which ends their adjustment.
    adjusted: watch::Sender<Arc<Exposures>>,
}

impl Serving {
    fn is_of(&self, event: &EventRecord) -> bool {
        (self.roster.build, &self.roster.event) == (event.build, &event.event)
    }
}

struct Pending {
    intent: ClaimIntent,
    file: HeldFile,
    records: RecordRange,
    is_in_doubt: bool,
}

#[derive(Clone, Copy, Default)]
struct SlotProgress {
    slot: SlotNo,
    claims_made: u32,
    meter: Meter,
    /// The last claim and its end, until the store can see that none of it is still held.
    last: Option<(ClaimPlace, u32)>,
}

pub struct Driver {
    config: NodeConfig,
    kv: Arc<dyn Kv>,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    issuer: Arc<Issuer>,
    status: Arc<ArcSwap<StatusSnapshot>>,
    /// Tasks that write journals and adjust exposures, until their build is not served any more.
    keepers: JoinSet<()>,
    returns: Returns,
    view: View,
    state: StatusSnapshot,
    /// True between a claim that the store rejected and the next look.
    is_outdated: bool,
    serving: Option<Serving>,
    progress: SlotProgress,
    pending: Option<Pending>,
    round_trips: RoundTrips,
    faults: BTreeMap<FileNo, String>,
    faults_at: Instant,
    /// The last slot whose files were found on the disk.
    arrived: Option<(Edition, SlotNo)>,
}

impl Drop for Driver {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.issuer.set_snapshot(None);
            let problems = vec![
                "the task that claims packets panicked and is restarting: see the node's log".to_owned(),
            ];
            self.status.store(Arc::new(StatusSnapshot { problems, ..StatusSnapshot::default() }));
        }
    }
}

impl Driver {
    pub fn new(
        config: NodeConfig,
        (kv, disk, clock): (Arc<dyn Kv>, Arc<dyn Disk>, Arc<dyn Clock>),
        (issuer, status): (Arc<Issuer>, Arc<ArcSwap<StatusSnapshot>>),
    ) -> Driver {
        let returns = Returns::load(&*disk, &config.own_dir());
        Driver {
            config,
            kv,
            disk,
            clock,
            issuer,
            status,
            keepers: JoinSet::new(),
            returns,
            view: View::default(),
            state: StatusSnapshot::default(),
            is_outdated: false,
            serving: None,
            progress: SlotProgress::default(),
            pending: None,
            round_trips: RoundTrips::default(),
            faults: BTreeMap::new(),
            faults_at: Instant::now(),
            arrived: None,
        }
    }

    /// Takes turns until the node stops, then returns all unissued records.
    pub async fn run(mut self, readings: watch::Receiver<Reading>, mut stopped: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stopped.changed() => {}
            () = self.take_turns(readings) => {}
        }
        self.shut_down().await;
    }

    async fn take_turns(&mut self, mut readings: watch::Receiver<Reading>) {
        let issuer = Arc::clone(&self.issuer);
        let mut looks = Looks::default();
        readings.mark_changed();
        loop {
            // Nothing may be issued that no journal keeps.
            if let Some(Err(ended)) = self.keepers.try_join_next()
                && let Ok(panic) = ended.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
            let is_new = readings.has_changed().is_ok_and(|is_new| is_new);
            let reading = is_new.then(|| readings.borrow_and_update().clone());
            let look = reading.and_then(|reading| looks.look(reading, self.config.node, self.clock.now()));
            let pause = self.turn(look).await;
            let least = tokio::time::sleep(TURN_PAUSE_MIN);
            tokio::select! {
                biased;
                () = tokio::time::sleep(pause) => {}
                Ok(()) = readings.changed() => readings.mark_changed(),
                () = issuer.demand.missed() => {}
                () = self.follow() => {}
            }
            least.await;
        }
    }

    async fn follow(&mut self) {
        match &mut self.serving {
            Some(serving) => serving.follower.follow().await,
            None => std::future::pending().await,
        }
    }

    /// Takes one turn; returns the time until the next one, unless something wakes the driver.
    async fn turn(&mut self, look: Option<Look>) -> Duration {
        let mut problems = match look {
            Some(look) => self.take_in(look).await,
            None => self.state.problems.clone(),
        };
        self.retire();
        self.publish();
        let supplied = async {
            // A claim says how much its process has not issued, and waiting returns are not part of that.
            self.returns.write(self.config.node, &*self.kv, &*self.disk).await?;
            self.supply().await
        };
        let pause = match supplied.await {
            Ok(pause) => pause,
            Err(problem) => {
                // Users are not asked to wait for a store that does not answer.
                self.issuer.demand.set_claimable_at(None);
                problems.push(problem);
                self.config.poll
            }
        };
        self.note_problems(problems);
        self.publish();
        pause
    }

    async fn take_in(
        &mut self,
        Look { view, resources, sessions, name_key, has_leak, closing, at }: Look,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        self.is_outdated = false;
        match view {
            Ok(view) => {
                self.view = view;
                let zone = self.view.zone.as_ref().map(|seen| seen.record.state);
                self.state.failed_over = zone == Some(ZoneState::Failed);
                self.state.event = self.view.event.as_ref().map(|seen| seen.record.event.clone());
                self.state.record = self.view.event.as_ref().map(|seen| Arc::new(seen.record.clone()));
                // Users who log in for the next event need not wait for it.
                let current = self.view.event.as_ref().filter(|seen| seen.record.state != EventState::Ended);
                self.state.event_tag = current.map_or(0, |seen| event_tag(&seen.record.event));
                self.state.build = self.view.event.as_ref().map(|seen| seen.record.build);
                self.state.viewed_at = Some(at);
                problems.extend(has_leak.map(|found| self.state.trusts = !found).err());
            }
            Err(problem) => problems.push(problem),
        }
        problems.extend(closing.map(|found| self.state.closing = found).err());
        problems.extend(resources.map(|found| self.state.resources = found).err());
        problems.extend(sessions.map(|found| self.state.sessions = found).err());
        problems.extend(name_key.map(|found| self.state.name_key = found).err());
        let loaded = self.load_build().await;
        problems.extend(self.load_edition().err());
        self.check_files();
        if FAULT_RETRY <= self.faults_at.elapsed() {
            self.faults_at = Instant::now();
            self.faults = BTreeMap::new();
        }
        self.apply_rules();
        self.state.announcement = self.announcement();
        let node = self.config.node;
        let ours = self.state.boot_epoch;
        let seen = self.view.boot.as_ref().map(|seen| seen.record.boot_epoch);
        // After an error the later epoch may be this process's own, whose answer was lost.
        if loaded.is_ok() && ours.is_some() && ours < seen && !self.state.superseded {
            tracing::error!(%node, ours, seen, "a newer process of this node is running, so this one stops serving");
            self.state.superseded = true;
        }
        problems.extend(loaded.err());
        problems
    }

    /// Loads the event's build and takes a boot epoch for it, unless the build is loaded or the node does not
    /// issue. A superseded process takes no epoch, because that would invalidate the claims of the newer
    /// process.
    async fn load_build(&mut self) -> Result<(), String> {
        let Some(event) = self.view.event.as_ref().map(|seen| &seen.record) else {
            // The event was deleted. Its files keep their space for as long as they are open.
            self.close(|_| true);
            self.serving = None;
            return Ok(());
        };
        let is_over = !self.config.issues || self.state.superseded || event.is_migrated();
        if is_over || self.serving.as_ref().is_some_and(|serving| serving.is_of(event)) {
            return Ok(());
        }
        let event = Arc::new(event.clone());
        let node = self.config.node;
        let load = || load_build(&self.config, &*self.disk, &event).map_err(|error| error.to_string());
        let (roster, key) = off_the_scheduler(load)?;
        let signer = SigningKey::generate().map_err(|error| error.to_string())?;
        let taken = register(&*self.kv, &key, event.build, signer.verifying_key()).await;
        let issuer = taken.map_err(|error| format!("cannot get a boot epoch from the store: {error}"))?;
        let boot_epoch = issuer.boot_epoch;
        self.close(|_| true);
        self.return_last_claim();
        self.state.closed = BTreeMap::new();
        self.faults = BTreeMap::new();
        self.progress.claims_made = 0;
        assert!(0 < boot_epoch, "sealing without a boot epoch");
        let sealed_as = if armed(Mutant::BootEpochReused) { 1 } else { boot_epoch };
        let begin = || Journal::begin(event.build, issuer, signer, &*self.disk, &self.config.data_dir);
        let journal = Arc::new(off_the_scheduler(begin).keeping_names(self.config.journals_names));
        let exposures = Arc::new(Exposures::new(node, &roster));
        let users = Arc::new(UserStates::new(self.config.users_max));
        let restored = off_the_scheduler(|| users.restore(&*self.disk, &self.config.own_dir(), event.build));
        if let Err(error) = restored {
            tracing::warn!(%error, "cannot load the unopened tickets that the previous run saved");
        }
        let (adjusted, to_adjust) = watch::channel(Arc::clone(&exposures));
        let issuer = Arc::clone(&self.issuer);
        let clock = Arc::clone(&self.clock);
        let is_running =
            move || issuer.snapshot().is_some_and(|served| phase(&served.event, clock.now()).is_ok());
        let adjusts = exposures::keep(to_adjust, Arc::clone(&self.kv), is_running);
        let disk = Arc::clone(&self.disk);
        let data_dir = self.config.data_dir.clone();
        let issued = (Arc::clone(&journal), Arc::clone(&users));
        let issuer = Arc::clone(&self.issuer);
        let count_lost = move |lost| {
            issuer.counters.unjournalled.fetch_add(lost, Ordering::Relaxed);
        };
        let writes = journal::keep(issued, (disk, data_dir), count_lost);
        self.keepers.spawn(adjusts);
        self.keepers.spawn(writes);
        let snapshot = IssuerSnapshot {
            terms: Arc::new(Terms::new(&event, &roster, node, self.clock.now())),
            exposures,
            users,
            ranges: Vec::new(),
            last_share: Arc::default(),
            sealer: Arc::new(NodeSealer::new(key, node, sealed_as, &event.event, event.build)),
            journal,
            histories: Arc::new(HistorySealer::new(&self.config.history_key.0, &event.event, event.build)),
            event,
        };
        let holdings = holdings(&roster, node);
        let follower = Follower::new(roster.build);
        self.state.boot_epoch = Some(boot_epoch);
        let checked = BTreeMap::new();
        self.serving = Some(Serving { roster, holdings, checked, follower, snapshot, adjusted });
        Ok(())
    }

    fn apply_rules(&mut self) {
        let Some(event) = &self.view.event else { return };
        let now = if armed(Mutant::TtlIgnored) { UnixMs(0) } else { self.clock.now() };
        self.state.rules = event.record.steering.rules.at(now).degraded();
        let Some(serving) = &mut self.serving else { return };
        let is_ours = serving.is_of(&event.record);
        let snapshot = &mut serving.snapshot;
        let is_changed = is_ours && *snapshot.event != event.record;
        if is_changed {
            snapshot.event = Arc::new(event.record.clone());
        }
        let is_stale = is_changed || snapshot.terms.rules != snapshot.event.steering.rules.at(now).degraded();
        if is_stale || snapshot.terms.resources != self.state.resources {
            let mut terms = Terms::new(&snapshot.event, &serving.roster, self.config.node, now);
            terms.resources.clone_from(&self.state.resources);
            snapshot.terms = Arc::new(terms);
        }
        snapshot.exposures.promise(&snapshot.terms.rules);
    }

    fn running(&self) -> Option<&SlotWindow> {
        let serving = self.serving.as_ref().filter(|_| !self.state.superseded)?;
        phase(&serving.snapshot.event, self.clock.now()).ok()
    }

    fn retire(&mut self) {
        let running = self.running().map(|window| window.slot);
        self.close(|range| Some(range.place.slot) != running || range.position() == range.to);
        if running != Some(self.progress.slot) {
            self.return_last_claim();
        }
    }

    /// Writes an empty return for the last claim, so that a crash after the slot is not counted as a loss in
    /// it.
    fn return_last_claim(&mut self) {
        let Some(build) = self.serving.as_ref().map(|serving| serving.roster.build) else { return };
        if let Some((place, to)) = self.progress.last.take() {
            self.returns.add(build, place, to, self.state.withheld(place.slot), self.clock.now());
        }
    }

    fn close(&mut self, is_done: impl Fn(&ShelfRange) -> bool) {
        let Some(build) = self.serving.as_ref().map(|serving| serving.roster.build) else { return };
        for range in self.state.shelf.extract_if(.., |range| is_done(range)) {
            let first = range.close();
            let closed = self.state.closed.entry(range.place.slot).or_default();
            closed.add_used(&range.status());
            if first < range.to {
                self.progress.last.take_if(|(last, _)| *last == range.place);
                self.returns.add(build, range.place, first, closed.withheld, self.clock.now());
            }
        }
    }

    fn note_problems(&mut self, mut problems: Vec<String>) {
        problems.sort();
        problems.dedup();
        for problem in problems.iter().filter(|problem| !self.state.problems.contains(problem)) {
            tracing::warn!(node = %self.config.node, "{problem}");
        }
        self.state.problems = problems;
    }

    fn store_answers(&self) -> bool {
        self.state.viewed_at.is_some_and(|at| self.clock.uptime() < at + STORE_SILENT)
    }

    fn publish(&self) {
        self.publish_status();
        self.issuer.set_idle(self.store_answers() && self.view.event.is_none());
        self.issuer.set_snapshot(self.snapshot().map(Arc::new));
    }

    fn snapshot(&self) -> Option<IssuerSnapshot> {
        let serving = self.serving.as_ref().filter(|_| !self.state.superseded)?;
        // Nothing is issued of an event whose build is not loaded yet.
        self.view.event.as_ref().filter(|seen| serving.is_of(&seen.record))?;
        // The pace may have changed since the last one.
        let ranges = self.state.shelf.clone();
        let last_share = Arc::default();
        Some(IssuerSnapshot { ranges, last_share, ..serving.snapshot.clone() })
    }

    fn publish_status(&self) {
        let mut status = self.state.clone();
        status.problems.extend(self.faults.values().cloned());
        self.status.store(Arc::new(status));
    }

    /// Closes all ranges and returns the rest: to the store, or to the disk for the next start.
    async fn shut_down(mut self) {
        self.issuer.set_snapshot(None);
        if let Some(IssuerSnapshot { users, event, .. }) =
            self.serving.as_ref().map(|serving| &serving.snapshot)
            && let Err(error) =
                off_the_scheduler(|| users.save(&*self.disk, &self.config.own_dir(), event.build))
        {
            tracing::warn!(%error, "cannot save unopened tickets; users who lost an answer will not get theirs again");
        }
        self.close(|_| true);
        self.return_last_claim();
        let returned = async {
            if self.pending.is_some() && self.send_claim().await.is_ok() {
                self.close(|_| true);
            }
            while !self.returns.is_empty()
                && self.returns.write(self.config.node, &*self.kv, &*self.disk).await.is_err()
            {
                tokio::time::sleep(TURN_PAUSE_MIN).await;
            }
        };
        if tokio::time::timeout(SHUTDOWN_WITHIN, returned).await.is_err()
            && let Err(error) = off_the_scheduler(|| self.returns.save(&*self.disk))
        {
            tracing::error!(%error, "cannot return or save the claimed but unissued packets; they are skipped");
        }
        // The issuer stays closed.
        self.publish_status();
        self.serving = None;
        std::mem::take(&mut self.keepers).join_all().await;
    }
}
