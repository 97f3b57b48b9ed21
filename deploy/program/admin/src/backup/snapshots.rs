//! The snapshots in a store: adding, fetching and pruning them.
//!
//! Invariants: a snapshot is listed only after it was read back. Its parts have a mark in `uploads` whenever no note may
//! name them, and nothing else that is unlisted is ever deleted. Nothing is pruned while the store is damaged.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::{StreamExt, TryStreamExt, stream};
use payment::payout::settings::DAY;
use ticket::control::EventState;
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::{UnixMs, rng};

use super::catalogue::{LATEST_KEPT, SnapshotFacts, StoredSnapshot, expired_snapshots};
use super::store::Store;
use crate::error::{Context, ErrorKind, Result};

pub(super) const SNAPSHOT_PREFIX: &str = "snapshots/";
const UPLOADS: &str = "uploads";
const LOOKS_AT_ONCE: usize = 16;

fn folder_of(id: &str) -> String {
    format!("snapshot-{id}")
}

fn mark_of(id: &str, now: UnixMs) -> String {
    format!("{UPLOADS}/{}-{id}", now.0)
}

impl Store {
    /// Returns the snapshots, the newest first.
    pub fn snapshots(&self) -> Result<Vec<StoredSnapshot>> {
        let mut snapshots: Vec<StoredSnapshot> = self.listed(SNAPSHOT_PREFIX)?.into_values().collect();
        snapshots.sort_by_key(|snapshot| std::cmp::Reverse((snapshot.number, snapshot.saved_ms)));
        Ok(snapshots)
    }

    /// Returns the length of a build's log as its head has it; `None` if that is damaged. It reads no entry.
    pub async fn log_end(&self, build: BuildId) -> Result<Option<u64>> {
        Ok(self.log_of(build).main.read_head().await?)
    }

    /// Returns the events that a snapshot has settled, and whose logs have not grown since. A restore needs nothing else
    /// of them.
    pub async fn unchanged_since(&self, snapshot: &StoredSnapshot) -> Result<BTreeSet<BuildId>> {
        let mut ends = snapshot.log_ends.clone();
        ends.retain(|build, _| snapshot.settled.contains(build));
        let looks = stream::iter(ends).map(|(build, end)| self.if_ends_at(build, end));
        let unchanged: Vec<Option<BuildId>> = looks.buffered(LOOKS_AT_ONCE).try_collect().await?;
        Ok(unchanged.into_iter().flatten().collect())
    }

    async fn if_ends_at(&self, build: BuildId, end: u64) -> Result<Option<BuildId>> {
        Ok(self.log_of(build).main.ends_at(end).await?.then_some(build))
    }

    /// Uploads a verified snapshot, reads it back, and only then lists it. If a snapshot with a further event was listed
    /// meanwhile, that one stays the newest, and is returned.
    pub async fn add_snapshot(
        &self,
        file: &Path,
        saved_ms: UnixMs,
        facts: &SnapshotFacts,
        state: Option<Digest>,
    ) -> Result<StoredSnapshot> {
        self.list_snapshot(file, saved_ms, self.cluster(), facts, state).await
    }

    /// Does the same with a file that was saved by hand, of whose cluster and events nothing is sure.
    pub async fn add_imported_snapshot(&self, file: &Path, saved_ms: UnixMs) -> Result<StoredSnapshot> {
        self.list_snapshot(file, saved_ms, "", &SnapshotFacts::default(), None).await
    }

    async fn list_snapshot(
        &self,
        file: &Path,
        saved_ms: UnixMs,
        cluster: &str,
        facts: &SnapshotFacts,
        state: Option<Digest>,
    ) -> Result<StoredSnapshot> {
        let vault = &self.site.vault;
        let id = rng::random_hex(8).context(ErrorKind::Other, "naming a snapshot")?;
        vault.mark(&mark_of(&id, saved_ms), Vec::new()).await?;
        let blob = vault.put_file(&folder_of(&id), &*self.site.disk, file).await?;
        vault.verify(&blob).await?;
        self.refresh().await?;
        let newest = self.snapshots()?.into_iter().next();
        let ended = facts.events.iter().filter(|event| event.state == EventState::Ended);
        let snapshot = StoredSnapshot {
            id,
            number: newest.as_ref().map_or(1, |newest| newest.number + 1),
            saved_ms,
            cluster: cluster.to_owned(),
            manifests: facts.events.iter().map(|event| (event.build, event.manifest)).collect(),
            ended: ended.map(|event| event.build).collect(),
            deleted: facts.deleted.clone(),
            log_ends: facts.log_ends.clone(),
            settled: facts.settled_since(newest.as_ref()),
            state,
            blob,
        };
        if let Some(newest) = newest.filter(|newest| snapshot.is_overtaken_by(newest)) {
            vault.remove_blob(&snapshot.blob).await?;
            return Ok(newest);
        }
        self.set(&format!("{SNAPSHOT_PREFIX}{}", snapshot.id), &snapshot).await?;
        if let Err(error) = self.main.write_checkpoint().await {
            tracing::warn!("{error}");
        }
        Ok(snapshot)
    }

    pub async fn fetch_snapshot(&self, snapshot: &StoredSnapshot, file: &Path) -> Result<()> {
        Ok(self.site.vault.get_file(&snapshot.blob, &*self.site.disk, file).await?)
    }

    /// Takes a snapshot off the list. Its parts are deleted a day later.
    pub async fn unlist_snapshot(&self, id: &str, now: UnixMs) -> Result<()> {
        self.site.vault.mark(&mark_of(id, now), Vec::new()).await?;
        Ok(self.catalogue().remove_note(&format!("{SNAPSHOT_PREFIX}{id}")).await?)
    }

    /// Deletes the snapshots that are no longer needed, the parts of failed ones, and then the events that none needs.
    pub async fn prune(&self, now: UnixMs) -> Result<()> {
        self.check_owner()?;
        let snapshots = self.snapshots()?;
        let expired = expired_snapshots(&snapshots, now);
        if self.is_damaged()
            || (!expired.is_empty() && self.has_damaged_successor(&snapshots, &expired).await?)
        {
            return Ok(());
        }
        let vault = &self.site.vault;
        for snapshot in expired {
            self.unlist_snapshot(&snapshot.id, now).await?;
            vault.remove_blob(&snapshot.blob).await?;
            vault.remove(&mark_of(&snapshot.id, now)).await?;
        }
        let marks = vault.list_if_allowed(UPLOADS).await?;
        // An upload that has a mark may have been listed meanwhile.
        self.main.verify().await?;
        for mark in marks {
            let Some((Ok(made_ms), id)) = mark.split_once('-').map(|(ms, id)| (ms.parse(), id)) else {
                continue;
            };
            if !self.catalogue().has_note(&format!("{SNAPSHOT_PREFIX}{id}")) {
                if now.since(UnixMs(made_ms)) < DAY {
                    continue;
                }
                vault.remove_folder(&format!("blobs/{}", folder_of(id))).await?;
            }
            vault.remove(&format!("{UPLOADS}/{mark}")).await?;
        }
        self.remove_deleted().await
    }

    /// Rereads the latest snapshots that are to stay. The treasury's round may not have come to them yet.
    async fn has_damaged_successor(
        &self,
        snapshots: &[StoredSnapshot],
        expired: &[&StoredSnapshot],
    ) -> Result<bool> {
        for kept in snapshots.iter().take(LATEST_KEPT).filter(|snapshot| !expired.contains(snapshot)) {
            if !self.flaws_of(&kept.blob).await?.is_empty() {
                tracing::warn!("snapshot {} is damaged, so the older ones stay", kept.number);
                return Ok(true);
            }
        }
        Ok(false)
    }
}
