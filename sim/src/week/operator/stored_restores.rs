//! `backup restore`: the disks of all nodes, of finance and of the treasuries are lost, and only the store is left.
//!
//! It takes the steps of `treasury::restore` on the simulated nodes, which run with one treasurer meanwhile.
//!
//! Not here: the cluster's directory. The operator keeps `cluster.toml`, the tokens and the planner's inputs.

use std::path::Path;
use std::time::Duration;

use access::records;
use admin::backup::StoredSnapshot;
use admin::backup::controls::Controls;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use admin::event::distribute::BuildDir;
use admin::money::deletion;
use futures_util::FutureExt;
use payment::records::{Change, RecordFolder, StoreFault};
use ticket::control::EventRecord;
use treasury::restore::events::directory_of;
use treasury::snapshots::SnapshotFile;

use super::launches::{folder, original};
use super::treasuries::store_of;
use super::{Done, Operator, Phase, broken};
use crate::env::disk::SimDisk;
use crate::env::time;
use crate::week::outside::now;
use crate::week::store::CACHE_DIR;

/// Time from a snapshot's first group to its last, whose clock dates it.
const SAVED_WITHIN_MS: u64 = 500;

/// The snapshot that a restore takes, of those that have every event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Newest,
    /// The disks are lost only when the store must have every open.
    Oldest,
}

/// The lane in which a machine of the old cluster tries to append. No treasury of a week has it.
const PROBED_LANE: u32 = 9;

/// Appends to a log. Returns false if another cluster has taken it over.
async fn is_appended(records: &RecordFolder, change: Change) -> Result<bool> {
    match records.write(vec![change]).await {
        Ok(()) => Ok(true),
        Err(error) if error.fault() == Some(StoreFault::TakenOver) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

impl Operator {
    pub(super) async fn restore_from_store(&mut self, choice: Choice) -> Done {
        if self.choose_snapshot(choice).await?.is_none() {
            return Ok(None);
        }
        if !self.treasuries.is_empty() {
            self.await_logging(choice).await;
        }
        let upsets = self.upsets.lock().clone();
        let lost_ms = time::elapsed_ms();
        self.stop_treasuries();
        self.lose_nodes().await;
        self.disk.remove_tree(Path::new(CACHE_DIR));
        let stored = self.choose_snapshot(choice).await?;
        let stored = stored.context(ErrorKind::InvariantBroken, "the last usable snapshot was pruned")?;
        let begun_ms = time::elapsed_ms_at(stored.saved_ms.0).saturating_sub(SAVED_WITHIN_MS);
        for number in 0..self.events.len() {
            for told in self.seen(number).told.values_mut().filter(|told| told.last_ms > begun_ms) {
                told.may_be_lost |= !told.is_known_to_finance && !upsets.must_be_logged(told, lost_ms);
            }
        }

        let old_cluster = self.cluster.clone();
        self.rename_cluster(begun_ms).await;
        self.take_store_over(&old_cluster).boxed_local().await?;
        self.fetch_directories().boxed_local().await?;
        self.cluster.treasurers = 1;
        self.catch_up_from_store(&stored, begun_ms).boxed_local().await?;
        self.save_to_store().boxed_local().await?;
        self.push_kept().await?;
        self.cluster.treasurers = old_cluster.treasurers;
        self.restart(&self.cluster).await?;
        self.start_treasury();
        self.resume_restored().boxed_local().await?;
        Ok(Some(format!("from the store's snapshot of {begun_ms} ms")))
    }

    async fn choose_snapshot(&self, choice: Choice) -> Result<Option<StoredSnapshot>> {
        let read = async |connected: &Connected| {
            let store = store_of(connected)?;
            store.read_all().await?;
            store.snapshots()
        };
        let kept = self.before(Phase::Deleted);
        let mut usable = self.command(read).await?.into_iter().filter(|stored| {
            let has = |number: &usize| stored.manifests.contains_key(&self.dir(*number).manifest.build);
            stored.cluster == self.cluster.disk_mark() && kept.iter().all(has)
        });
        Ok(if choice == Choice::Newest { usable.next() } else { usable.next_back() })
    }

    /// Waits until the store must have the last hold and, for the oldest snapshot, the last open.
    async fn await_logging(&self, choice: Choice) {
        let now_ms = time::elapsed_ms();
        let upsets = self.upsets.lock().clone();
        let last_ms = if choice == Choice::Oldest { Some(now_ms) } else { upsets.reviewed_ms };
        let until_ms = last_ms.map_or(now_ms, |last_ms| upsets.logged_by_ms(last_ms));
        tokio::time::sleep(Duration::from_millis(until_ms.saturating_sub(now_ms))).await;
    }

    /// Takes the store over between a read and an append by a machine of the old cluster, which must be refused.
    async fn take_store_over(&self, old_cluster: &Cluster) -> Result<()> {
        let store = self.shared.store.as_ref().expect("the week has a store");
        let old_machine = store.open(&SimDisk::new(), old_cluster);
        old_machine.keep_to_lane(PROBED_LANE);
        let records = old_machine.records(self.dir(self.newest()).manifest.build);
        let file = || Change::File { name: "probe".to_owned(), bytes: Vec::new() };
        // An interrupted restore may have taken the store over before.
        self.command(async |_| is_appended(&records, file()).await).await?;
        self.command(async |connected| store_of(connected)?.take_over().await).await?;
        for late in [file(), Change::Note { name: "late".to_owned(), bytes: Vec::new() }] {
            if self.command(async |_| is_appended(&records, late.clone()).await).await? {
                return broken("a machine of the old cluster could append to the log after the restore");
            }
        }
        Ok(())
    }

    /// Replaces finance's directories with the store's editions.
    async fn fetch_directories(&mut self) -> Result<()> {
        for number in 0..self.events.len() {
            let build = self.dir(number).manifest.build;
            let fetch = async |connected: &Connected| {
                let store = store_of(connected)?;
                let mut editions = Vec::new();
                for manifest in store.editions(build)? {
                    editions.extend(BuildDir::fetch(&store, build, manifest).await?);
                }
                Ok(editions)
            };
            self.disk.remove_tree(&folder(number));
            let mut placed = Vec::new();
            for fetched in self.command(fetch).await? {
                let path = match fetched.manifest.amendment() {
                    Some(amendment) => folder(number).join(format!("amendment-{}", amendment.id)),
                    None => original(number),
                };
                self.disk.copy_tree(&fetched.path, &self.disk, &path);
                placed.push(self.load(&path)?);
            }
            for (dir, _) in &mut self.events[number].editions {
                let found = placed.iter().find(|found| found.digest == dir.digest).cloned();
                *dir = found
                    .context(ErrorKind::InvariantBroken, "the store lacks an edition that was in force")?;
            }
        }
        Ok(())
    }

    async fn catch_up_from_store(&mut self, stored: &StoredSnapshot, begun_ms: u64) -> Result<()> {
        let store = self.open_store().expect("the week has a store");
        store.read_all().await?;
        let controls = Controls::logged(&store)?;
        let (file, _) = SnapshotFile::fetch(&store, stored, now()).await?;
        let bytes = self.disk.content(file.path()).expect("it was fetched");
        self.fill_disks(&bytes, Some(&controls)).await?;
        self.start(&self.nodes(), &self.cluster);
        // The active event comes first, because nodes do not serve without its plan.
        for number in (0..self.events.len()).rev() {
            let Some(saved) = self.saved_event(number).await? else { continue };
            self.rewind_phase(number, begun_ms);
            let dir = directory_of(&store, saved.build, Some(&saved)).await?;
            let dir = dir.context(ErrorKind::InvariantBroken, "the store lacks the snapshot's edition")?;
            let mut editions = dir.editions()?;
            editions.sort_by_key(|edition| edition.manifest.amendments.len());
            for edition in &editions {
                self.deploy_keys(edition, &self.cluster.nodes)?;
            }
            self.catch_up_event(number, &self.attach(dir)).await?;
        }
        Ok(())
    }

    /// Returns an event as the snapshot has it; `None` if it was deleted, or began later.
    async fn saved_event(&self, number: usize) -> Result<Option<EventRecord>> {
        let build = self.dir(number).manifest.build;
        let treasury = self.treasury(self.dir(number))?;
        let kv = &*treasury.money().sources().kv;
        self.command(async |_| match deletion::check_kept(kv, build).await {
            Ok(()) => Ok(records::event_of(kv, build).await?.map(|event| event.record)),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(None),
        })
        .await
    }

    /// Notes that whatever was refunded or deleted after a snapshot has to be finished again.
    fn rewind_phase(&mut self, number: usize, begun_ms: u64) {
        let event = &mut self.events[number];
        let was_finished = event.finished_ms.is_some_and(|finished_ms| finished_ms < begun_ms);
        event.phase = event.phase.min(if was_finished { Phase::Finished } else { Phase::Closed });
    }
}
