//! Connects a build directory with the cluster's backup store, which then has the build's records and editions.
//!
//! Invariants: nothing here writes to the directory. A step that moves money begins only when the store has the build, and
//! the cluster's holds and revocations.
//!
//! Not here: the store (`admin::backup`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::advice::Command;
use admin::backup::controls::{self, Controls, Look};
use admin::backup::{EDITIONS, Store, StoredBuild, files_below};
use admin::clients;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::retry::rereading;
use admin::standing;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use payment::records::{Change, LogError, RecordFolder, RecordLog};
use payment::restored;
use ticket::control::EventRecord;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::sign::VerifyingKey;
use world::disk::{PARTIAL_SUFFIX, is_stray};
use world::mutant::{Mutant, armed};
use world::poll::Poll;

use crate::build::relog::log_treasurers_orders;
use crate::build::{BuildDir, import, was_activated};

const UNFINISHED_PREFIX: &str = "unfinished/";
const MANIFEST: &str = "manifest.json";
/// Time in which a running treasury saves the first snapshot of a small event.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(15);

/// The log of a store that this machine has no key for.
struct Locked(LogError);

#[async_trait]
impl RecordLog for Locked {
    fn notes(&self, _prefix: &str) -> Vec<(String, Vec<u8>)> {
        Vec::new()
    }

    async fn refresh(&self) -> Result<(), LogError> {
        Err(self.0.clone())
    }

    async fn append(&self, _changes: Vec<Change>) -> Result<(), LogError> {
        Err(self.0.clone())
    }
}

impl BuildDir {
    /// Gives the directory the records in the cluster's store. It does not call the store.
    #[must_use]
    pub fn attach(self, connected: &Connected) -> BuildDir {
        let Some(backup) = &connected.cluster.backup else { return self };
        let build = self.manifest.build;
        let records = connected.store().map_or_else(
            |error| {
                let copy = backup.cache_dir.join(build.to_string());
                RecordFolder::new(Arc::clone(&self.disk), &copy, Arc::new(Locked(error)))
            },
            |store| store.records(build),
        );
        BuildDir { records, ..self }
    }

    /// Loads the directory at `path`. If it has this build, it shares the records.
    pub fn load_relative(&self, path: &Path) -> Result<BuildDir> {
        let mut other = BuildDir::load(Arc::clone(&self.disk), path)?;
        if other.manifest.build == self.manifest.build {
            other.records = self.records.clone();
        }
        Ok(other)
    }

    /// Loads the directory at `path`, without the store's records, if it holds an edition of this build.
    pub(super) fn load_edition(&self, path: &Path) -> Option<BuildDir> {
        let signer = VerifyingKey::load(&*self.disk, &path.join("keys/sign.pub")).ok()?;
        if signer != self.signer || path.to_string_lossy().ends_with(PARTIAL_SUFFIX) {
            return None;
        }
        let found = BuildDir::load(Arc::clone(&self.disk), path).ok()?;
        (found.manifest.build == self.manifest.build).then_some(found)
    }

    /// Returns the places of the editions that this machine has fetched from the store.
    pub(super) fn fetched_editions(&self) -> Vec<PathBuf> {
        let names = self.records.list(EDITIONS).unwrap_or_default();
        names.into_iter().map(|name| self.records.path().join(EDITIONS).join(name)).collect()
    }

    /// Loads the edition with this manifest from the store, unless this machine has fetched it before. `None` if the
    /// store lacks it.
    pub fn fetch(store: &Store, build: BuildId, manifest: Digest) -> BoxFuture<'_, Result<Option<BuildDir>>> {
        Box::pin(async move {
            let records = store.records(build);
            let dir = records.path().join(EDITIONS).join(manifest.to_string());
            if !store.disk().exists(&dir.join(MANIFEST)) {
                store.refresh().await?;
                if !store.fetch_edition(build, manifest, &dir).await? {
                    return Ok(None);
                }
            }
            Ok(Some(BuildDir { records, ..BuildDir::load(Arc::clone(store.disk()), &dir)? }))
        })
    }

    /// Fetches the edition that `event` runs or, if the store lacks that, the last one that the build's records know.
    pub async fn fetch_in_force(
        store: &Store,
        build: BuildId,
        event: Option<&EventRecord>,
    ) -> Result<Option<BuildDir>> {
        if let Some(event) = event
            && let Some(in_force) = BuildDir::fetch(store, build, event.manifest).await?
        {
            return Ok(Some(in_force));
        }
        let mut editions = Vec::new();
        for manifest in store.editions(build)? {
            editions.extend(BuildDir::fetch(store, build, manifest).await?);
        }
        let earliest = editions.iter().min_by_key(|edition| edition.manifest.amendments.len());
        earliest.map(BuildDir::newest_logged).transpose()
    }

    /// Finds the build of the event with this id in the store, and returns it with its event as last logged. Of several
    /// with that id, it takes the active one.
    pub async fn find_event(store: &Store, id: &str) -> Result<(BuildId, Option<EventRecord>)> {
        store.refresh().await?;
        let controls = Controls::logged(store)?;
        let mut builds = Vec::new();
        for stored in store.builds()?.iter().filter(|stored| stored.event == id) {
            let records = store.records(stored.build);
            records.refresh().await?;
            if was_activated(&records) || controls.has_event(stored.build) {
                builds.push(stored.build);
            }
        }
        let active = controls.active_event()?.filter(|active| builds.contains(&active.build));
        if active.is_none() && builds.len() > 1 {
            let message =
                format!("{} past events have the id {id}: name a directory with --build", builds.len());
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        let unknown = format!(
            "the backup store has no event {id}: see `hongbao backup list`. If it began without a store, import its \
             directory with `hongbao backup save --build OTHER`"
        );
        let build =
            active.map(|active| active.build).or(builds.pop()).context(ErrorKind::NotFound, unknown)?;
        Ok((build, controls.event_of(build)?))
    }

    /// Returns all versions of a note, each with its place for messages.
    pub fn note_copies(&self, name: &str) -> Vec<(PathBuf, Vec<u8>)> {
        let path = self.records.path().join(name);
        self.records.note_versions(name).into_iter().map(|bytes| (path.clone(), bytes)).collect()
    }

    /// Reads what others have recorded in the store. A failure is a warning, because a step would refuse to begin.
    pub fn refresh<'a>(&'a self, connected: &'a Connected) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let refreshed = match connected.store() {
                Ok(store) if import::has_log(self) => self.enter(&store).await,
                _ => self.records.refresh().await.map_err(OpError::from),
            };
            if let Err(error) = refreshed {
                tracing::warn!("the build's records may be outdated here: {error}");
            }
        })
    }

    /// Gets ready for a step that has to be logged. `Unavailable` while the store is down, `Refused` if another
    /// cluster owns it, and `Invalid` if the cluster has none.
    pub fn begin_step<'a>(&'a self, connected: &'a Connected) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.begin_catch_up(connected).await?;
            if !self.records.has_note(import::UNCHECKED) {
                return Ok(());
            }
            let build = self.manifest.build;
            let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
            // Books that were never restored have every step.
            if restored::read(&kv, build).await?.is_none() {
                return self.end_catch_up().await;
            }
            let message = format!(
                "a directory of event {} was imported after the restore, and may have paid what the books lack: run \
                 `hongbao money catch-up --build DIR`",
                self.title()
            );
            let refusal = OpError::new(ErrorKind::Refused, message).because(Reason::Behind { build });
            Err(refusal.advising(Command::MoneyCatchUp.of(build)))
        })
    }

    /// Records that the books have all that was imported.
    pub(crate) async fn end_catch_up(&self) -> Result<()> {
        Ok(self.records.remove_note(import::UNCHECKED).await?)
    }

    /// Does the same as [`BuildDir::begin_step`], also if the books lack imported steps.
    pub fn begin_catch_up<'a>(&'a self, connected: &'a Connected) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let store = connected.store()?;
            assert_ne!(self.records.path(), self.path, "the directory is not attached to the store");
            let begun = async {
                let entered = self.enter(&store).await;
                let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
                if entered.as_ref().err().is_none_or(standing::is_replacement) {
                    let attested = standing::attest(connected, &store, &kv).await;
                    entered.and(attested)?;
                } else {
                    return entered;
                }
                self.log_unfinished(&kv).await?;
                controls::keep(&store, &kv, Look::AfterCommands).await
            };
            match begun.await {
                Err(error) if error.is_transient() && armed(Mutant::StoreDownIgnored) => Ok(()),
                begun => begun,
            }
        })
    }

    /// Copies the entries that a plan has just booked to the store, because an earlier event's archive offers the
    /// balances that it finds there. Returns a warning if that fails.
    pub(crate) async fn log_funding(connected: &Connected) -> Option<String> {
        let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
        let kept = async { controls::keep(&*connected.store()?, &kv, Look::Always).await };
        let warning = |error| {
            format!("the backup store lacks this plan's deposits until the treasury copies them: {error}")
        };
        kept.await.err().map(warning)
    }

    /// Takes a step whose result is known only afterwards. The store gets its description first, and keeps it until
    /// `work` has logged the result. So a restore can say which steps to repeat.
    pub(crate) async fn take_logged<T>(
        &self,
        connected: &Connected,
        description: &str,
        work: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        self.begin_step(connected).await?;
        let name = format!("{UNFINISHED_PREFIX}{}", Digest::of(description.as_bytes()));
        let is_repeat = self.records.has_note(&name);
        self.records.set_note(&name, description.as_bytes()).await?;
        let outcome = work.await;
        let has_not_begun =
            !is_repeat && outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Refused);
        if (outcome.is_ok() || has_not_begun)
            && let Err(error) = self.records.remove_note(&name).await
        {
            tracing::warn!("a restore will ask to repeat this step: {error}");
        }
        outcome
    }

    /// Logs what an interrupted step may have done to the purses, before another step can rely on it.
    async fn log_unfinished(&self, kv: &dyn Kv) -> Result<()> {
        if self.unfinished_steps().is_empty() {
            return Ok(());
        }
        log_treasurers_orders(kv, &self.payout_log(), self.manifest.build, self.signer).await
    }

    /// Describes the steps that had begun, and whose results the store lacks.
    pub fn unfinished_steps(&self) -> Vec<String> {
        let notes = self.records.notes(UNFINISHED_PREFIX).into_iter();
        notes.map(|(_, description)| String::from_utf8_lossy(&description).into_owned()).collect()
    }

    /// Returns true if a snapshot in the store has this event.
    pub fn is_in_snapshot(&self, store: &Store) -> Result<bool> {
        Ok(store.snapshots()?.iter().any(|snapshot| snapshot.manifests.contains_key(&self.manifest.build)))
    }

    /// Waits for a snapshot in the store that has this event. A restore could not book a release without one.
    pub(crate) async fn await_snapshot(&self, connected: &Connected) -> Result<()> {
        if armed(Mutant::ReleaseWithoutSnapshot) {
            return Ok(());
        }
        let store = connected.store()?;
        let mut poll = Poll::within(SNAPSHOT_WITHIN);
        while !self.is_in_snapshot(&store)? {
            if !poll.again().await {
                let message = format!(
                    "no backup has event {} yet, so a restore could not book its payments: start the treasury, or \
                     run `hongbao backup save`",
                    self.title()
                );
                return Err(OpError::new(ErrorKind::Unavailable, message));
            }
            store.refresh().await?;
        }
        Ok(())
    }

    /// Lists the build in the store, uploads this edition and those before it, and imports what old directories have
    /// recorded. It calls no node.
    pub async fn enter(&self, store: &Store) -> Result<()> {
        let build = self.manifest.build;
        store.register(&StoredBuild { build, event: self.manifest.event.clone(), name: self.name() }).await?;
        let editions = self.editions().unwrap_or_default();
        let is_ancestor = |dir: &&BuildDir| self.manifest.amendments.iter().any(|it| it.base == dir.digest);
        for dir in editions.iter().filter(is_ancestor).chain([self]) {
            dir.upload(store).await?;
        }
        rereading(|| import::directories(store, self)).await
    }

    /// Uploads this edition, unless the store has it.
    pub(super) async fn upload(&self, store: &Store) -> Result<()> {
        let build = self.manifest.build;
        rereading(|| async {
            if store.editions(build)?.contains(&self.digest) {
                return Ok(());
            }
            store.add_edition(build, self.digest, &*self.disk, self.minted_files()).await
        })
        .await
    }

    /// Replaces what is missing or altered of this edition in the store.
    pub async fn mend(&self, store: &Store) -> Result<()> {
        let files = || self.minted_files();
        rereading(|| store.mend_edition(self.manifest.build, self.digest, &*self.disk, files())).await
    }

    /// Lists what the planner has written, with the manifest last.
    fn minted_files(&self) -> Vec<(String, PathBuf)> {
        let mut entries = self.disk.list(&self.path).unwrap_or_default();
        entries.retain(|name| !import::is_record(name) && !name.ends_with(PARTIAL_SUFFIX) && !is_stray(name));
        entries.sort_by_key(|name| name == MANIFEST);
        let names = entries.iter().flat_map(|name| files_below(&*self.disk, &self.path, name));
        names.map(|name| (name.clone(), self.path.join(name))).collect()
    }
}
