//! Connects a build directory with the cluster's backup store, which then has the build's records and editions.
//!
//! Invariants: with a store, nothing writes to the directory. A step that moves money begins only when the store has
//! the build, whatever its directory had recorded, and the cluster's holds and revocations.
//!
//! Not here: the store (`crate::backup`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use payment::payout::log::{self, PayoutLog, is_log_file};
use payment::payout::purse::{Order, OrderState, Purse};
use payment::payout::store::Purses;
use payment::records::{Change, LogError, RecordFolder, RecordLog, adopted_prefix};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::disk::PARTIAL_SUFFIX;
use world::mutant::{Mutant, armed};
use world::poll::Poll;

use crate::backup::controls::{self, Look};
use crate::backup::{Store, StoredBuild, files_below};
use crate::clients;
use crate::connection::Connected;
use crate::error::{ErrorKind, OpError, Result};
use crate::event::distribute::BuildDir;

/// The folder of a build's records that has the editions which were fetched from the store.
const EDITIONS: &str = "editions";
const UNFINISHED_PREFIX: &str = "unfinished/";
/// The note that lets the treasury follow the build.
const FOLLOW: &str = "follow";
const MANIFEST: &str = "manifest.json";
/// The files that commands add to a directory that keeps its own records.
const NOTES: [&str; 3] = ["begun", "payout.json", "switches.json"];
const FOLDERS: [&str; 4] = ["bank-files", "journals", log::FOLDER, "spill"];
const FILES_PER_WRITE: usize = 256;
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
    /// Gives the directory the records in the cluster's store, if there is one. It does not call the store.
    #[must_use]
    pub fn attach(self, connected: &Connected) -> BuildDir {
        let build = self.manifest.build;
        let records = match (connected.store(), &connected.cluster.backup) {
            (Ok(Some(store)), _) => store.records(build),
            (Err(error), Some(backup)) => {
                let copy = backup.cache_dir.join(build.to_string());
                RecordFolder::in_store(Arc::clone(&self.disk), &copy, Arc::new(Locked(error)))
            }
            _ => return self,
        };
        BuildDir { records, ..self }
    }

    /// Loads the directory at `path`. If it has this build, it shares the records that are in a store.
    pub fn load_relative(&self, path: &Path) -> Result<BuildDir> {
        let mut other = BuildDir::load(Arc::clone(&self.disk), path)?;
        if self.records.is_in_store() && other.manifest.build == self.manifest.build {
            other.records = self.records.clone();
        }
        Ok(other)
    }

    /// Returns the places of the editions that this machine has fetched from the store.
    pub(super) fn fetched_editions(&self) -> Vec<PathBuf> {
        let names = self.records.is_in_store().then(|| self.records.list(EDITIONS).unwrap_or_default());
        names.into_iter().flatten().map(|name| self.records.path().join(EDITIONS).join(name)).collect()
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

    /// Returns a note as each directory of the build has it, or all of its versions in the store.
    pub fn note_copies(&self, name: &str) -> Result<Vec<(PathBuf, Vec<u8>)>> {
        // A damaged log of amendments must not stop the payments.
        let editions =
            if self.records.is_in_store() { Vec::new() } else { self.editions().unwrap_or_default() };
        let mut copies = Vec::new();
        for dir in [self].into_iter().chain(&editions) {
            let path = dir.records.path().join(name);
            copies.extend(dir.records.note_versions(name)?.into_iter().map(|bytes| (path.clone(), bytes)));
        }
        Ok(copies)
    }

    /// Reads what others have recorded in the store. A failure is a warning, because a step would refuse to begin.
    pub fn refresh<'a>(&'a self, connected: &'a Connected) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let refreshed = match connected.store() {
                Ok(Some(store)) if self.has_own_records() => self.enter(&store).await,
                _ => self.records.refresh().await.map_err(OpError::from),
            };
            if let Err(error) = refreshed {
                tracing::warn!("the build's records may be outdated here: {error}");
            }
        })
    }

    /// Gets ready for a step that has to be logged. `Unavailable` while the store is down, `Refused` if another
    /// cluster owns it. Without a store it does nothing.
    pub fn begin_step<'a>(&'a self, connected: &'a Connected) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(store) = connected.store()? else { return Ok(()) };
            assert!(self.records.is_in_store(), "{} is not attached to the store", self.path.display());
            let begun = async {
                self.enter(&store).await?;
                let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
                self.log_unfinished(&kv).await?;
                controls::keep(&store, &kv, Look::AfterCommands).await
            };
            match begun.await {
                Err(error) if error.is_transient() && armed(Mutant::StoreDownIgnored) => Ok(()),
                begun => begun,
            }
        })
    }

    /// Takes a step whose result is known only afterwards. The store gets its description first, and keeps it until
    /// `work` has logged the result. So a restore can say which steps to repeat.
    pub(crate) async fn take_logged<T>(
        &self,
        connected: &Connected,
        description: &str,
        work: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        if connected.cluster.backup.is_none() {
            return work.await;
        }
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
        let is_touched = |purse: &Purse| {
            let is_treasurers = |order: &Order| order.by_file || order.state == OrderState::Refused;
            !purse.lapsed.is_zero() || purse.orders.iter().any(is_treasurers)
        };
        let mut purses = Purses::new(kv, self.manifest.build);
        while let Some(mut page) =
            purses.next_page().await.map_err(|it| OpError::repeatable("reading purses", it))?
        {
            page.retain(|purse| is_touched(purse) && purse.release.is_signed_by(&self.signer));
            self.payout_log().keep_purses(&page).await?;
        }
        Ok(())
    }

    /// Describes the steps that had begun, and whose results the store lacks.
    pub fn unfinished_steps(&self) -> Vec<String> {
        let notes = self.records.stored_notes(UNFINISHED_PREFIX).into_iter();
        notes.map(|(_, description)| String::from_utf8_lossy(&description).into_owned()).collect()
    }

    /// Asks the treasury to follow this build. The nodes still hold it to what two treasurers have approved.
    pub async fn ask_treasury_to_follow(&self) -> Result<()> {
        Ok(self.records.set_note(FOLLOW, b"").await?)
    }

    /// Takes that request back, for a launch that is repeated without `--follow` before its activation.
    pub(crate) async fn keep_treasury_from_following(&self) -> Result<()> {
        Ok(self.records.remove_note(FOLLOW).await?)
    }

    /// Returns true if the build was launched with `--follow` in a cluster with a store.
    pub fn is_followed_by_treasury(&self) -> bool {
        self.records.is_in_store() && self.records.has_note(FOLLOW)
    }

    /// Waits for a snapshot in the store that has this event. A restore could not book a release without one.
    pub(crate) async fn await_snapshot(&self, connected: &Connected) -> Result<()> {
        let Some(store) = connected.store()?.filter(|_| !armed(Mutant::ReleaseWithoutSnapshot)) else {
            return Ok(());
        };
        let mut poll = Poll::within(SNAPSHOT_WITHIN);
        while !store.snapshots()?.iter().any(|snapshot| snapshot.manifests.contains_key(&self.manifest.build))
        {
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

    /// Lists the build in the store, uploads this edition, and takes over what its directories have recorded.
    async fn enter(&self, store: &Store) -> Result<()> {
        let build = self.manifest.build;
        store.register(&StoredBuild { build, event: self.manifest.event.clone(), name: self.name() }).await?;
        let editions = self.editions().unwrap_or_default();
        let is_ancestor = |dir: &&BuildDir| self.manifest.amendments.iter().any(|it| it.base == dir.digest);
        for dir in editions.iter().filter(is_ancestor).chain([self]) {
            if !store.editions(build)?.contains(&dir.digest) {
                store.add_edition(build, dir.digest, &*dir.disk, dir.minted_files()).await?;
            }
        }
        for dir in [self].into_iter().chain(&editions) {
            self.adopt(&dir.own_records()).await?;
        }
        Ok(())
    }

    /// Lists what the planner has written, with the manifest last.
    fn minted_files(&self) -> Vec<(String, PathBuf)> {
        let mut entries = self.disk.list(&self.path).unwrap_or_default();
        let is_minted = |name: &str| {
            !NOTES.contains(&name) && !FOLDERS.contains(&name) && !name.ends_with(PARTIAL_SUFFIX)
        };
        entries.retain(|name| is_minted(name));
        entries.sort_by_key(|name| name == MANIFEST);
        let names = entries.iter().flat_map(|name| files_below(&*self.disk, &self.path, name));
        names.map(|name| (name.clone(), self.path.join(name))).collect()
    }

    fn own_records(&self) -> RecordFolder {
        RecordFolder::in_directory(Arc::clone(&self.disk), &self.path)
    }

    fn has_own_records(&self) -> bool {
        let own = self.own_records();
        NOTES.iter().chain([&log::FOLDER]).any(|name| own.has_file(name))
    }

    /// Copies a directory's records to the store, and leaves the directory as it is.
    async fn adopt(&self, own: &RecordFolder) -> Result<()> {
        self.payout_log().merge(&PayoutLog::of(own.clone())).await?;
        let mut notes: Vec<String> = NOTES.map(str::to_owned).into();
        let mut files = Vec::new();
        for folder in ["bank-files", "journals", log::FOLDER] {
            for name in
                own.list(folder)?.iter().filter(|it| !is_log_file(it) && !it.ends_with(PARTIAL_SUFFIX))
            {
                let is_note = folder == log::FOLDER || name.ends_with(".undelivered");
                let list = if is_note { &mut notes } else { &mut files };
                list.push(format!("{folder}/{name}"));
            }
        }
        files.retain(|name| !self.records.has_file(name));
        for some in files.chunks(FILES_PER_WRITE) {
            let read = |name: &String| Ok(Change::File { name: name.clone(), bytes: own.read_file(name)? });
            self.records.write(some.iter().map(read).collect::<Result<_, LogError>>()?).await?;
        }
        for name in notes {
            if let Some(bytes) = own.note(&name)? {
                self.adopt_note(name, bytes).await?;
            }
        }
        Ok(())
    }

    /// Keeps a directory's version of a note, once. It becomes the note itself if the store has none.
    async fn adopt_note(&self, name: String, bytes: Vec<u8>) -> Result<()> {
        let version = format!("{}{}", adopted_prefix(&name), Digest::of(&bytes));
        if self.records.has_note(&version) {
            return Ok(());
        }
        let mut changes = vec![Change::Note { name: version, bytes: bytes.clone() }];
        if !self.records.has_note(&name) {
            changes.push(Change::Note { name, bytes });
        }
        Ok(self.records.write(changes).await?)
    }
}
