//! `hongbao backup restore` and `backup rehearse`: makes a cluster from a backup store and its recovery key.
//!
//! ```text
//!   read what has changed since a snapshot --> take it over --> data directories from a snapshot, with the logged controls
//!     --> run the nodes inside this process --> catch every event up --> save a backup --> stop
//! ```
//! The nodes need two treasurers to catch up, and here the recovery key stands in for both. So they run on a network
//! inside this process, which no user and no other node can reach. A rehearsal calls no back end, and writes only
//! its time to the store.
//!
//! Invariants: the store is taken over only after all that the restore needs was read. The new directory appears whole or not at all.

pub mod events;
mod nodes;
mod predecessor;
mod target;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::backup::controls::Controls;
use admin::backup::{BucketKeys, Loss, RecoveryKey, Salvage, Store, StoredSnapshot, connect};
use admin::config::{Backup, Cluster};
use admin::error::{Context, ErrorKind, OpError, Result};
use node::cluster::snapshot::{Contents, Later};
use serde::Serialize;
use shell::cluster_dir::ClusterDir;
use ticket::id::BuildId;
use treasurer::build::BuildDir;
use world::clock::SystemClock;
use world::disk::{Disk, PartialDir, RealDisk};
use world::objects::ObjectStore;
use world::{Clock, UnixMs, rng};
use zeroize::Zeroizing;

pub use self::events::{EventOptions, RestoredEvent};
use self::nodes::LocalNodes;
use self::predecessor::Predecessor;
use crate::directory::{self, PackedDirectory};
use crate::snapshots::{self, SnapshotFile};

/// A store, and the keys that open it.
pub struct Source {
    /// Settings whose paths are valid from the working directory.
    pub backup: Backup,
    /// The bucket's keys, unless the settings name their file.
    pub bucket_keys: Option<BucketKeys>,
    pub recovery_key: RecoveryKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Restore,
    Rehearsal,
}

/// A store that was read, and a directory that is not finished. Nothing has changed yet.
pub struct Restore {
    backup: Backup,
    objects: Arc<dyn ObjectStore>,
    bucket_keys: Option<Zeroizing<String>>,
    recovery_key: RecoveryKey,
    reader: Store,
    packed: PackedDirectory,
    snapshot: StoredSnapshot,
    file: SnapshotFile,
    contents: Contents,
    /// The past events of which the snapshot has everything.
    unchanged: BTreeSet<BuildId>,
    /// The damage that was found, in sentences.
    losses: Vec<String>,
    predecessor: Option<Predecessor>,
    dir: PathBuf,
    /// Last, so that it deletes the directory after the snapshot's file.
    partial: PartialDir,
}

/// The result of a restore.
#[derive(Debug, Serialize)]
pub struct Restored {
    pub dir: PathBuf,
    pub cluster_id: String,
    /// The id of the cluster that owned the store before.
    pub replaced_id: Option<String>,
    /// The number of the snapshot.
    pub snapshot: u64,
    pub saved_ms: UnixMs,
    pub events: Vec<RestoredEvent>,
    /// What the store has lost, in sentences.
    pub losses: Vec<String>,
    /// The time before which the cluster issues no packets; `None` if the old one has confirmed its end.
    pub issues_from_ms: Option<UnixMs>,
    pub warnings: Vec<String>,
}

impl Restored {
    /// Notes in the store that it restores, if nothing has failed. A restore counts as a rehearsal too.
    async fn note_success(&mut self, store: &Store) {
        if self.losses.is_empty()
            && self.events.iter().all(|event| event.failure.is_none())
            && let Err(error) = store.note_rehearsal(SystemClock::new().now()).await
        {
            self.warnings.push(format!(
                "cannot record that the store restores, so a notice will ask for a rehearsal: {error}"
            ));
        }
    }
}

/// Reads the newest snapshot that is intact, or the one with this number.
async fn choose_snapshot(
    store: &Store,
    number: Option<u64>,
    now: UnixMs,
) -> Result<(StoredSnapshot, SnapshotFile, Contents)> {
    let mut failure =
        OpError::new(ErrorKind::NotFound, "the backup store has no such snapshot: see `hongbao backup list`");
    let mut snapshots = store.snapshots()?;
    let newest = snapshots.first().cloned();
    snapshots.retain(|stored| match number {
        Some(number) => stored.number == number,
        None => newest.as_ref().is_some_and(|newest| stored == newest || stored.is_spare_of(newest)),
    });
    for stored in snapshots {
        match SnapshotFile::fetch(store, &stored, now).await {
            Ok((file, contents)) => return Ok((stored, file, contents)),
            Err(error) if error.kind == ErrorKind::Unverified => {
                tracing::warn!("snapshot {} cannot be used: {error}", stored.number);
                let message = format!(
                    "{error}. While the cluster runs, `hongbao backup save` is enough. Otherwise a restore can \
                     take an older snapshot with --snapshot, which may lack an event"
                );
                failure = error.with_message(message);
            }
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

/// Fetches the editions of all builds but these, and returns a sentence for each that is damaged.
async fn fetch_builds(store: &Store, skipped: &BTreeSet<BuildId>) -> Result<Vec<String>> {
    let mut losses = Vec::new();
    for stored in store.builds()?.iter().filter(|stored| !skipped.contains(&stored.build)) {
        for manifest in store.editions(stored.build)? {
            match BuildDir::fetch(store, stored.build, manifest).await {
                Err(error) if error.kind == ErrorKind::Unverified => {
                    tracing::debug!("{error}");
                    losses.push(format!(
                        "A file of the build of event {} is missing or altered.",
                        stored.event
                    ));
                }
                fetched => drop(fetched?),
            }
        }
    }
    Ok(losses)
}

fn describe_losses(store: &Store) -> Result<Vec<String>> {
    let builds = store.builds()?;
    let describe = |Loss { log, flaw }: Loss| match builds
        .iter()
        .find(|it| log.starts_with(&it.build.to_string()))
    {
        Some(stored) => {
            format!("{flaw}. Event {} moves no money until it is checked against a statement.", stored.event)
        }
        None => format!("{flaw}. The last revocations, holds, pauses or launches may be lost: check them."),
    };
    Ok(store.losses().into_iter().map(describe).collect())
}

/// Reads a store's catalogue and the cluster's directory. It gives the settings the store's id.
async fn open_reader(
    objects: &Arc<dyn ObjectStore>,
    backup: &mut Backup,
    key: &RecoveryKey,
) -> Result<(Store, PackedDirectory)> {
    loop {
        let reader = Store::new(Arc::clone(objects), key.access(), backup, Arc::new(RealDisk), "");
        reader.salvage(Some(Salvage::InMemory));
        reader.refresh().await?;
        let packed = PackedDirectory::fetch(&reader, key).await?;
        // It settles the key for what the takeover writes.
        Controls::to_restore(&reader).await?;
        let id = packed.cluster()?.backup.and_then(|saved| saved.id);
        if id == backup.id {
            return Ok((reader, packed));
        }
        // The id names the folder of the copy, which the new cluster goes on with. There may be none yet.
        let _ = RealDisk.remove_dir_all(reader.cache());
        backup.id = id;
    }
}

impl Restore {
    /// Reads what is whole of the store. `Unverified` if no snapshot or no copy of the directory is, and `Conflict` if
    /// `dir` is not empty.
    pub async fn prepare(source: Source, dir: &Path, snapshot: Option<u64>) -> Result<Restore> {
        let Source { backup, bucket_keys, recovery_key } = source;
        let bucket_keys = match (bucket_keys, &backup.bucket_keys_file) {
            (None, Some(file)) => Some(BucketKeys::load(file)?),
            (keys, _) => keys,
        };
        let bucket_text = bucket_keys.as_ref().map(BucketKeys::to_text);
        let objects = connect(&backup, bucket_keys)?;
        let partial = target::begin(dir)?;
        let mut backup = Backup { cache_dir: partial.path().join(Backup::at("").cache_dir), ..backup };
        let (reader, packed) = open_reader(&objects, &mut backup, &recovery_key).await?;
        // As `cluster init` did, and before the builds' keys are fetched.
        if packed.cluster()?.install.is_some() {
            shell::identity::wrap_own_keys()?;
        }
        let (snapshot, file, contents) = choose_snapshot(&reader, snapshot, SystemClock::new().now()).await?;
        let unchanged = reader.unchanged_since(&snapshot).await?;
        reader.read_except(&unchanged).await?;
        let mut losses = describe_losses(&reader)?;
        losses.extend(fetch_builds(&reader, &unchanged).await?);
        let dir = dir.to_owned();
        let bucket_keys = bucket_text;
        Ok(Restore {
            backup,
            objects,
            bucket_keys,
            recovery_key,
            reader,
            packed,
            snapshot,
            file,
            contents,
            unchanged,
            losses,
            predecessor: None,
            dir,
            partial,
        })
    }

    /// Returns the lost cluster's settings.
    pub fn cluster(&self) -> Result<Cluster> {
        self.packed.cluster()
    }

    pub fn snapshot(&self) -> &StoredSnapshot {
        &self.snapshot
    }

    /// Returns the id of the cluster that owns the store.
    pub fn owner(&self) -> Option<String> {
        self.reader.owner()
    }

    /// Returns what the store has lost, in sentences.
    pub fn losses(&self) -> &[String] {
        &self.losses
    }

    /// Returns the id of the old cluster, if that still has a quorum. [`Restore::run`] then stops it.
    pub async fn find_predecessor(&mut self) -> Result<Option<&str>> {
        let scratch = self.reader.cache().join("predecessor");
        self.predecessor = Predecessor::find(&self.packed, &self.reader, &scratch).await?;
        Ok(self.predecessor.as_ref().map(|predecessor| predecessor.cluster.as_str()))
    }

    /// Returns the id of the old cluster, if its treasury says through the store that it has a quorum. It takes seconds.
    pub async fn call_predecessor(&self) -> Result<Option<String>> {
        Ok(if self.reader.call_owner().await? { self.owner() } else { None })
    }

    /// Takes the store over for the new cluster, or for a rehearsal only this machine's copy of it.
    async fn take_store(
        &mut self,
        cluster: &Cluster,
        purpose: Purpose,
        warnings: &mut Vec<String>,
    ) -> Result<Store> {
        let (objects, key) = (Arc::clone(&self.objects), self.recovery_key.access());
        let store = Store::new(objects, key, &self.backup, Arc::new(RealDisk), cluster.disk_mark());
        if purpose == Purpose::Rehearsal {
            store.salvage(Some(Salvage::InMemory));
            store.read_except(&self.unchanged).await?;
            store.detach();
            store.take_over_except(&self.unchanged).await?;
        } else {
            store.salvage(Some(Salvage::InStore));
            store.take_over_except(&self.unchanged).await?;
            if let Some(predecessor) = self.predecessor.take() {
                warnings.extend(predecessor.stop(&store).await);
            }
            // The old cluster may have added to them until the catalogue was taken over.
            self.unchanged = &self.unchanged & &store.unchanged_since(&self.snapshot).await?;
            store.take_over_except(&self.unchanged).await?;
            self.check_no_event_began(&store)?;
        }
        store.salvage(None);
        fetch_builds(&store, &self.unchanged).await?;
        let deleted =
            store.snapshots()?.into_iter().flat_map(|snapshot| snapshot.deleted).collect::<BTreeSet<_>>();
        for build in deleted.into_iter().filter(|build| self.snapshot.needs(*build)) {
            warnings.push(format!(
                "build {build} was deleted after this snapshot: repeat `hongbao event delete`"
            ));
        }
        Ok(store)
    }

    /// Makes the cluster, and tells each step. With `asks_back_end`, it books what the back end has paid. A rehearsal
    /// leaves no directory behind.
    pub async fn run(
        mut self,
        purpose: Purpose,
        asks_back_end: bool,
        tell: &dyn Fn(&str),
    ) -> Result<Restored> {
        let is_rehearsal = purpose == Purpose::Rehearsal;
        let mut warnings = Vec::new();
        let cluster = self.write_directory(&mut warnings)?;
        if !is_rehearsal {
            tell("taking the backup store over");
        }
        let store = Arc::new(Box::pin(self.take_store(&cluster, purpose, &mut warnings)).await?);
        let home = self.partial.path();

        tell("making the nodes' data directories");
        let controls = Controls::to_restore(&store).await?;
        let latest = if self.snapshot.is_imported() { controls.clone() } else { controls.as_latest() };
        let later = Later { controls: latest, unchanged: self.unchanged.clone() };
        nodes::fill_disks(&cluster, &self.file, &later)?;
        tell("catching up with the log");
        let nodes = LocalNodes::start(&cluster, &store, purpose).await?;
        let options =
            EventOptions { asks_back_end: asks_back_end && !is_rehearsal, reconciles: is_rehearsal };
        let caught_up = async {
            let events =
                events::restore_all(nodes.connected(), &store, &later, options, &mut warnings).await?;
            if !is_rehearsal {
                tell("saving a backup of the new cluster");
                let now = SystemClock::new().now();
                events::patiently(async || snapshots::save(nodes.connected(), &store, now).await).await?;
                directory::save(&ClusterDir::load(home)?, &store, now).await?;
            }
            Ok::<_, OpError>((events, events::issues_from(nodes.connected()).await?))
        };
        let caught_up = caught_up.await;
        let stopped = nodes.stop().await;
        let (mut events, issues_from_ms) = caught_up?;
        stopped?;

        if !is_rehearsal {
            warnings.extend(nodes::wrap_keys(&cluster, &store).await?);
        }
        if !is_rehearsal && !cluster.is_dev() {
            ClusterDir::load(home)?.mark_restored()?;
        }
        target::place_builds(home, &self.dir, &mut events)?;
        let mut restored = Restored {
            dir: self.dir.clone(),
            cluster_id: cluster.disk_mark().to_owned(),
            replaced_id: self.reader.owner(),
            snapshot: self.snapshot.number,
            saved_ms: self.snapshot.saved_ms,
            events,
            losses: self.losses,
            issues_from_ms,
            warnings,
        };
        restored.note_success(&store).await;
        drop(self.file);
        if !is_rehearsal {
            self.partial
                .publish()
                .context(ErrorKind::Other, format_args!("making {}", self.dir.display()))?;
        }
        Ok(restored)
    }

    /// Fails if the old cluster has saved a new event since the snapshot was chosen.
    fn check_no_event_began(&self, store: &Store) -> Result<()> {
        let known = self.reader.snapshots()?;
        if store.snapshots()?.iter().all(|current| known.iter().any(|snapshot| snapshot.covers(current))) {
            return Ok(());
        }
        let message = "the old cluster has launched an event meanwhile: stop it, and repeat the command";
        Err(OpError::new(ErrorKind::Conflict, message))
    }

    /// Writes the cluster's directory under a new id, and returns its settings.
    fn write_directory(&self, warnings: &mut Vec<String>) -> Result<Cluster> {
        let home = self.partial.path();
        if self.packed.unpack(home)? {
            warnings.push(
                "the operators' keys were wrapped, and are plain now, because HONGBAO_WRAP is not set"
                    .to_owned(),
            );
        }
        let mut cluster = self.packed.cluster()?;
        let number = rng::random_hex(8).context(ErrorKind::Other, "naming the cluster")?;
        cluster.id = Some(format!("{}-{number}", cluster.name));
        // Its logs are new.
        cluster.skipped.clear();
        cluster.kv.data_groups = self.contents.data_groups;
        cluster.queue.partitions = self.contents.partitions;
        let bucket_keys = self.bucket_keys.as_deref().map(String::as_str);
        target::describe(home, cluster, &self.backup, &self.recovery_key, bucket_keys)
    }
}
