//! `backup restore`: the disks of all nodes, of finance and of the treasuries are lost, and only the store is left.
//!
//! It takes the steps of `treasury::restore` on the simulated nodes, which run with one treasurer meanwhile.
//!
//! Not here: the cluster's directory. The operator keeps `cluster.toml`, the tokens and the planner's inputs.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::advice::Command;
use admin::backup::StoredSnapshot;
use admin::backup::controls::Controls;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Reason, Result};
use admin::money::deletion;
use admin::standing;
use futures_util::FutureExt;
use node::cluster::snapshot::{self, Later, NewDisk};
use node::process::storage::Storage;
use payment::payout::settings::{Backend, day_of};
use payment::reconcile::statement::StatedPayments;
use payment::records::{Change, RecordFolder, StoreFault};
use payment::restored;
use ticket::control::EventRecord;
use ticket::id::{BuildId, PacketId};
use ticket::money::Fen;
use treasurer::build::BuildDir;
use treasurer::catch_up::{Account, CatchUpOptions, Stated, catch_up};
use treasurer::revision::Revision;
use treasury::restore::events::push_and_catch_up;
use treasury::snapshots::SnapshotFile;
use world::disk::Disk;

use super::launches::{Launch, backup, folder, original};
use super::users::HALF_PERCENT;
use super::{Done, HOUR, Operator, Phase, REASON, broken, skip_to};
use crate::env::backup::CACHE_DIR;
use crate::env::disk::SimDisk;
use crate::env::time;
use crate::history::week::SeenRestore;
use crate::host::node::DATA_DIR;
use crate::week::outside::{Trouble, now};

/// Time from a snapshot's first group to its last, whose clock dates it.
const SAVED_WITHIN_MS: u64 = 500;
/// Time in which every opener sees a change of the event.
const SEEN_WITHIN: Duration = Duration::from_secs(2);

/// A snapshot with its content. A week's clocks jump, so the store would prune it within a few steps.
#[derive(Clone)]
pub struct Snapshot {
    stored: StoredSnapshot,
    file: Vec<u8>,
}

/// The store as it was some time before the loss.
pub(super) struct StaleCopy {
    pub objects: SimDisk,
    pub taken_ms: u64,
    /// The packets of the newest event that were released by then.
    pub released: BTreeSet<PacketId>,
}

/// The snapshot that a restore takes, of those that have every event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// That of the last step `snapshot`, or else the newest.
    Kept,
    /// The disks are lost only when the store must have every open.
    Oldest,
}

/// The time at which apps reach a restored cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Opens {
    Early,
    AfterCatchUp,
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
    /// Runs `backup save`.
    pub(super) async fn save(&self) -> Result<StoredSnapshot> {
        self.command(async |connected| {
            treasury::snapshots::save(connected, &*connected.store()?, now()).await
        })
        .await
    }

    pub(super) async fn keep_snapshot(&mut self) -> Done {
        let stored = self.save().boxed_local().await?;
        let words = format!("number {}", stored.number);
        self.snapshot = Some(self.fetch_snapshot(stored).await?);
        Ok(Some(words))
    }

    async fn fetch_snapshot(&self, stored: StoredSnapshot) -> Result<Snapshot> {
        let fetch = async |connected: &Connected| {
            let (file, _) = SnapshotFile::fetch(&*connected.store()?, &stored, now()).await?;
            self.disk.content(file.path()).context(ErrorKind::InvariantBroken, "the snapshot was not fetched")
        };
        let file = self.command(fetch).await?;
        Ok(Snapshot { stored, file })
    }

    pub(super) async fn restore(&mut self, choice: Choice, opens: Opens) -> Done {
        self.restore_from(None, choice, opens).boxed_local().await
    }

    /// With a `stale` copy, the store is lost too.
    pub(super) async fn restore_from(
        &mut self,
        stale: Option<StaleCopy>,
        choice: Choice,
        opens: Opens,
    ) -> Done {
        if self.choose_snapshot(choice).await?.is_none() {
            return Ok(None);
        }
        if !self.treasuries.is_empty() {
            self.await_logging(choice).await;
        }
        let upsets = self.upsets.lock().clone();
        let lost_ms = stale.as_ref().map_or_else(time::elapsed_ms, |stale| stale.taken_ms);
        self.stop_treasuries();
        self.kill(&self.nodes()).await;
        self.set_old_cluster_aside();
        self.is_restoring = true;
        stale.into_iter().for_each(|stale| self.put_in_place(stale));
        self.disk.remove_tree(Path::new(CACHE_DIR));
        let stored = self.choose_snapshot(choice).await?;
        let stored = stored.context(ErrorKind::InvariantBroken, "the last usable snapshot was pruned")?;
        let saved = match self.snapshot.take().filter(|kept| kept.stored == stored) {
            Some(kept) => kept,
            None => self.fetch_snapshot(stored).await?,
        };
        let begun_ms = time::elapsed_ms_at(saved.stored.saved_ms.0).saturating_sub(SAVED_WITHIN_MS);
        for number in 0..self.events.len() {
            for told in self.seen(number).told.values_mut().filter(|told| told.last_ms > begun_ms) {
                told.may_be_lost |= !told.is_released && !upsets.must_be_logged(told, lost_ms);
            }
        }

        let old_cluster = self.cluster.clone();
        self.rename_cluster(begun_ms).await;
        let look = async |connected: &Connected| connected.store()?.unchanged_since(&saved.stored).await;
        let unchanged = self.command(look).await?;
        self.take_store_over(&old_cluster, &unchanged).boxed_local().await?;
        self.fetch_directories().boxed_local().await?;
        self.cluster.treasurers = 1;
        // A catch-up demands the back end that has an event's orders, so the operator puts that back for it.
        let backend = self.backend();
        let wallet = Some(Backend::Wallet);
        let lacks_wallet = backend != wallet && self.events.iter().any(|event| event.backend == wallet);
        if lacks_wallet {
            self.use_back_end(wallet);
        }
        self.catch_up_from_store((&saved.file, unchanged), begun_ms, opens).boxed_local().await?;
        self.save().boxed_local().await?;
        self.is_restoring = false;
        self.push_kept().await?;
        self.cluster.treasurers = old_cluster.treasurers;
        if lacks_wallet {
            self.use_back_end(backend);
        }
        self.restart(&self.cluster).await?;
        self.start_treasury();
        self.check_restored().boxed_local().await?;
        self.resume_restored().boxed_local().await?;
        self.await_predecessor().boxed_local().await?;
        Ok(Some(format!("from the snapshot of {begun_ms} ms")))
    }

    /// Lets the time pass in which the old cluster could come back, and issue without a word.
    async fn await_predecessor(&self) -> Result<()> {
        let treasurer = self.treasurer(self.dir(self.newest()))?;
        let standing = self.command(async |_| standing::read(&*treasurer.money().sources().kv).await).await?;
        let standing =
            standing.context(ErrorKind::InvariantBroken, "the restored cluster has no standing")?;
        if let Some(not_before_ms) = standing.not_before_ms.filter(|not_before_ms| now() < *not_before_ms) {
            skip_to(not_before_ms).await;
            tokio::time::sleep(SEEN_WITHIN).await;
        }
        Ok(())
    }

    async fn choose_snapshot(&self, choice: Choice) -> Result<Option<StoredSnapshot>> {
        let has_event = |stored: &StoredSnapshot, number: usize| {
            stored.cluster == self.cluster.disk_mark()
                && stored.manifests.contains_key(&self.dir(number).manifest.build)
        };
        let read = async |connected: &Connected| {
            let store = connected.store()?;
            store.read_all().await?;
            Ok((store.snapshots()?, store.builds()?))
        };
        let (snapshots, builds) = self.command(read).await?;
        // The store deletes an event's objects once it has pruned the snapshots that need them.
        let is_listed = |number: usize| builds.iter().any(|it| it.build == self.dir(number).manifest.build);
        if choice == Choice::Kept
            && let Some(Snapshot { stored, .. }) = &self.snapshot
            && (0..self.events.len()).all(|number| has_event(stored, number) && is_listed(number))
        {
            return Ok(Some(stored.clone()));
        }
        let undeleted = self.before(Phase::Deleted);
        let mut usable = snapshots.into_iter().filter(|stored| {
            stored.cluster == self.cluster.disk_mark()
                && undeleted.iter().all(|number| has_event(stored, *number))
        });
        Ok(if choice == Choice::Oldest { usable.next_back() } else { usable.next() })
    }

    /// Lets an hour pass, and records the restore of the snapshot that was begun at this time.
    async fn rename_cluster(&mut self, begun_ms: u64) {
        skip_to(now().plus(HOUR)).await;
        let restore = SeenRestore { lost_ms: begun_ms..time::elapsed_ms(), day: day_of(now()) };
        self.outside().history.restores.push(restore);
        self.cluster.id = Some(format!("restored-{}", time::elapsed_ms()));
        self.was_restored = true;
    }

    /// Waits until the store must have the last hold and, for the oldest snapshot, the last open.
    pub(super) async fn await_logging(&self, choice: Choice) {
        let now_ms = time::elapsed_ms();
        let upsets = self.upsets.lock().clone();
        let last_ms = if choice == Choice::Oldest { Some(now_ms) } else { upsets.reviewed_ms };
        let until_ms = last_ms.map_or(now_ms, |last_ms| upsets.logged_by_ms(last_ms));
        tokio::time::sleep(Duration::from_millis(until_ms.saturating_sub(now_ms))).await;
    }

    /// Takes the store over between a read and an append by a machine of the old cluster, which must be refused.
    async fn take_store_over(&self, old_cluster: &Cluster, unchanged: &BTreeSet<BuildId>) -> Result<()> {
        let old_machine = self.shared.store.recover(&SimDisk::new(), old_cluster);
        old_machine.keep_to_lane(PROBED_LANE);
        let builds = (0..self.events.len()).map(|number| self.dir(number).manifest.build);
        let probed = builds.rev().find(|build| !unchanged.contains(build));
        let records =
            old_machine.records(probed.context(ErrorKind::InvariantBroken, "the active event is settled")?);
        let file = || Change::File { name: "probe".to_owned(), bytes: Vec::new() };
        // An interrupted restore may have taken the store over before.
        self.command(async |_| is_appended(&records, file()).await).await?;
        self.command(async |connected| connected.store()?.take_over_except(unchanged).await).await?;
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
                let store = connected.store()?;
                let mut editions = Vec::new();
                for manifest in store.editions(build)? {
                    editions.extend(BuildDir::fetch(&store, build, manifest).await?);
                }
                Ok(editions)
            };
            let editions = self.command(fetch).await?;
            if editions.is_empty() && self.events[number].phase == Phase::Deleted {
                continue;
            }
            self.disk.remove_tree(&folder(number));
            let mut placed = Vec::new();
            for fetched in editions {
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

    async fn catch_up_from_store(
        &mut self,
        (file, unchanged): (&[u8], BTreeSet<BuildId>),
        begun_ms: u64,
        opens: Opens,
    ) -> Result<()> {
        let store = self.open_store();
        store.read_all().await?;
        let later =
            Later { controls: self.command(async |_| Controls::to_restore(&store).await).await?, unchanged };
        self.fill_disks(file, &later).await?;
        self.start(&self.nodes(), &self.cluster);
        // The active event comes first, because nodes do not serve without its plan.
        for number in (0..self.events.len()).rev() {
            let Some(saved) = self.saved_event(number).await? else { continue };
            self.rewind_phase(number, begun_ms);
            let dir = BuildDir::fetch_in_force(&store, saved.build, Some(&saved)).await?;
            let dir = dir.context(ErrorKind::InvariantBroken, "the store lacks the snapshot's edition")?;
            let mut editions = dir.editions()?;
            editions.sort_by_key(|edition| edition.manifest.amendments.len());
            for edition in &editions {
                self.deploy_keys(edition, &self.cluster.nodes)?;
            }
            let dir = self.attach(dir);
            if opens == Opens::Early && number == self.newest() {
                self.push(&dir).await?;
                self.try_last_tickets(number).boxed_local().await?;
            }
            if later.unchanged.contains(&saved.build) {
                self.shared.state.happened("settled-events-skipped");
                continue;
            }
            self.catch_up_event(number, &dir).await?;
        }
        Ok(())
    }

    async fn fill_disks(&self, file: &[u8], later: &Later) -> Result<()> {
        let data_dir = Path::new(DATA_DIR);
        let mut disks = Vec::new();
        for node in self.cluster.storage_nodes() {
            let site = &self.shared.sites[&node.id];
            let disk = Arc::new(site.disk().mount());
            disk.create_dir_all(data_dir).context(ErrorKind::Other, "making a data directory")?;
            disks.push(NewDisk::mark(&self.cluster, node, disk, site.storage().open(data_dir)?)?);
        }
        let date = now();
        for zone in self.cluster.zones() {
            let restored = snapshot::restore(file, &self.cluster, (&disks, zone), date, later).await;
            restored.context(ErrorKind::Other, "restoring the snapshot")?;
        }
        for disk in disks {
            disk.engines.log_writer.stop();
        }
        Ok(())
    }

    /// Catches an event up. Treasurers accept a loss only if the command asks for that, and they know why.
    async fn catch_up_event(&self, number: usize, dir: &BuildDir) -> Result<()> {
        let treasurer = self.treasurer(dir)?;
        let wallet_hides = self.outside().troubles.values().any(|trouble| *trouble == Trouble::HidesPayments);
        let mut options = CatchUpOptions { reason: REASON.to_owned(), ..CatchUpOptions::default() };
        loop {
            let attempt =
                async |connected: &Connected| push_and_catch_up(connected, &treasurer, &options).await;
            match self.command(attempt).await {
                // The wallet moved while this event was deleted.
                Err(failure)
                    if failure.next().is_some_and(|next| next.command == Command::PayoutReaddress) =>
                {
                    self.revise(number, &Revision::Addresses(Vec::new())).await?;
                }
                Err(refusal)
                    if (wallet_hides || self.stale_events.contains(&number))
                        && !options.accept_loss
                        && refusal.reason() == Some(&Reason::RecordsLost) =>
                {
                    self.shared.state.happened("losses-accepted");
                    options.accept_loss = true;
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    /// Resumes the events that have caught up. Fails if one that was refunded takes an open before that.
    async fn resume_restored(&self) -> Result<()> {
        for number in self.before(Phase::Finished) {
            if self.events[number].finished_ms.is_some() {
                tokio::time::sleep(SEEN_WITHIN).await;
                self.try_last_tickets(number).boxed_local().await?;
                self.shared.state.happened("refunded-tickets-void");
            }
            self.resume(number).await?;
        }
        Ok(())
    }

    /// Returns an event as the snapshot has it; `None` if it was deleted, or began later.
    async fn saved_event(&self, number: usize) -> Result<Option<EventRecord>> {
        let build = self.dir(number).manifest.build;
        let treasurer = self.treasurer(self.dir(number))?;
        let kv = &*treasurer.money().sources().kv;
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
        event.archive = None;
        self.seen(number).cash.has_ended = false;
    }

    /// Launches an event that no snapshot gets, lets users win, restores, and tries to launch its build again.
    pub(super) async fn lose_launch(&mut self) -> Done {
        self.close_events().await?;
        self.stop_treasuries();
        self.keep_snapshot().boxed_local().await?;
        self.next_event(Launch::Unseeded).boxed_local().await?;
        let number = self.newest();
        self.win(HALF_PERCENT).boxed_local().await?;
        self.release_in_vain(number, &Default::default(), "no snapshot has its event").await?;
        self.disk.remove_tree(&folder(number));
        self.events.pop();
        let lost = self.outside().history.events.pop().expect("it was launched");
        let restored = self.restore(Choice::Kept, Opens::AfterCatchUp).boxed_local().await?;
        restored.context(ErrorKind::InvariantBroken, "the snapshot is gone")?;
        match self.launch(number, false).boxed_local().await {
            Ok(_) => return broken(format!("build {} hands out its budget a second time", lost.build)),
            Err(refusal) if refusal.kind == ErrorKind::Refused => {}
            Err(failure) => return Err(failure),
        }
        let treasurer = self.treasurer(&self.load(&original(number))?)?;
        let options = CatchUpOptions { reason: REASON.to_owned(), ..CatchUpOptions::default() };
        let account = self.command(async |connected| {
            treasurer.build().refresh(connected).await;
            catch_up(connected, &treasurer, &options).await
        });
        let listed = account.await?.lost.len();
        self.disk.remove_tree(&folder(number));
        self.disk.remove_tree(&backup(number));
        Ok(Some(format!("{listed} of the {} packets of build {} are listed", lost.told.len(), lost.build)))
    }

    /// Repeats `money catch-up` with the wallet's statement, if the wallet was silent about some users.
    pub(super) async fn catch_up_unanswered(&self, number: usize) -> Result<()> {
        let build = self.dir(number).manifest.build;
        let treasurer = self.treasurer(self.dir(number))?;
        let kv = &*treasurer.money().sources().kv;
        let record = self
            .command(async |_| {
                restored::read(kv, build).await.context(ErrorKind::Unavailable, "reading the restore")
            })
            .await?;
        if record.is_none_or(|record| !record.awaits_back_end()) {
            return Ok(());
        }
        self.catch_up_by_statement(number, false).await.map(drop)
    }

    /// Runs `money catch-up` with the wallet's statement, and resumes the payouts.
    pub(super) async fn catch_up_by_statement(&self, number: usize, accept_loss: bool) -> Result<Account> {
        let build = self.dir(number).manifest.build;
        let treasurer = self.treasurer(self.dir(number))?;
        let mut stated = StatedPayments::new();
        let payments = self.outside().history.payments.clone();
        for paid in
            payments.iter().filter(|paid| self.is_stated(number, paid) && paid.id.purse.tag == build.tag())
        {
            stated.entry(paid.payee).or_default().insert(paid.id.number, Fen::new(paid.fen));
        }
        let options = CatchUpOptions {
            statement: Some(Stated { payments: stated, unnamed: 0 }),
            accept_loss,
            reason: REASON.to_owned(),
            ..CatchUpOptions::default()
        };
        let account = self.command(async |connected| catch_up(connected, &treasurer, &options).await).await?;
        self.shared.state.happened("catch-up-repeated");
        self.resume(number).await.map(|_| account)
    }
}
