//! Saves a snapshot of the cluster to its backup store, and decides when one is due.
//!
//! Invariant: the store lists a snapshot only after it was verified, uploaded and read back.

use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::backup::controls::{self, Look};
use admin::backup::{SnapshotFacts, Store, StoredSnapshot};
use admin::clients;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::payout::unpaid;
use admin::standing;
use bytes::Bytes;
use kvsvr::api::Kv;
use node::cluster::snapshot::{self, Contents};
use payment::payout::settings::DAY;
use payment::payout::store::sums;
use payment::{deletion, restored};
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use tokio::sync::mpsc;
use world::blocking::off_the_scheduler;
use world::disk::{Disk, Opened};
use world::{UnixMs, rng};

const EVERY_DURING_EVENT: Duration = Duration::from_secs(600);
const EVERY_OTHERWISE: Duration = Duration::from_secs(3_600);
const BUFFER_BYTES: usize = 1 << 20;

/// Reads the cluster's events and deletions.
pub async fn read_events(kv: &dyn Kv) -> Result<SnapshotFacts> {
    let events = records::events(kv).await?.into_iter().map(|event| event.record).collect();
    let erased = deletion::read_all(kv).await?.into_iter().filter(|deletion| deletion.erased_at.is_some());
    let deleted = erased.map(|deletion| deletion.record.build).collect();
    Ok(SnapshotFacts { events, deleted, ..SnapshotFacts::default() })
}

/// Returns the newest snapshot, unless an event has begun, was amended, has ended or was deleted since.
pub fn current(store: &Store, facts: &SnapshotFacts) -> Result<Option<StoredSnapshot>> {
    let newest = store.snapshots()?.into_iter().next().filter(|newest| newest.cluster == store.cluster());
    Ok(newest.filter(|newest| newest.has_events(&facts.events) && newest.deleted == facts.deleted))
}

/// Returns true if damage to the newest snapshot would fail the restore of an event, because no other has them all.
pub fn lacks_spare(store: &Store) -> Result<bool> {
    let snapshots = store.snapshots()?;
    let Some((newest, older)) = snapshots.split_first() else { return Ok(false) };
    Ok(!newest.manifests.is_empty() && !older.iter().any(|older| older.is_spare_of(newest)))
}

fn has_unfinished(events: &[EventRecord]) -> bool {
    events.iter().any(|event| event.state != EventState::Ended)
}

/// Returns the age at which a current snapshot is renewed.
pub fn interval(facts: &SnapshotFacts) -> Duration {
    if has_unfinished(&facts.events) { EVERY_DURING_EVENT } else { EVERY_OTHERWISE }
}

/// A snapshot on this machine's disk. Dropping it deletes the file.
pub struct SnapshotFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

struct FileReader {
    file: Box<dyn Opened>,
    offset: u64,
    len: u64,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = usize::try_from(self.len - self.offset).unwrap_or(usize::MAX).min(buffer.len());
        self.file.read_exact_at(&mut buffer[..count], self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl SnapshotFile {
    /// Chooses a name beside the store's copy, and deletes what killed commands have left there.
    fn new(store: &Store, now: UnixMs) -> Result<SnapshotFile> {
        let disk = Arc::clone(store.disk());
        let folder = store.cache().join("snapshots");
        disk.create_dir_all(&folder)
            .context(ErrorKind::Other, format_args!("making {}", folder.display()))?;
        for name in disk.list(&folder).unwrap_or_default() {
            let made = name.split('-').next().and_then(|ms| ms.parse().ok()).map(UnixMs);
            if made.is_some_and(|made| now.since(made) > DAY) {
                // Another command may be deleting it too.
                let _ = disk.remove(&folder.join(name));
            }
        }
        let random = rng::random_hex(4).context(ErrorKind::Other, "naming a snapshot")?;
        Ok(SnapshotFile { disk, path: folder.join(format!("{}-{random}", now.0)) })
    }

    /// Downloads a snapshot, and verifies it.
    pub async fn fetch(
        store: &Store,
        stored: &StoredSnapshot,
        now: UnixMs,
    ) -> Result<(SnapshotFile, Contents)> {
        let file = SnapshotFile::new(store, now)?;
        store.fetch_snapshot(stored, &file.path).await?;
        let contents = file.verify()?;
        Ok((file, contents))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn reader(&self) -> Result<impl io::BufRead + use<>> {
        let file = self.disk.load(&self.path).context(ErrorKind::Other, self.path.display())?;
        let len = file.len().context(ErrorKind::Other, self.path.display())?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, FileReader { file, offset: 0, len }))
    }

    fn verify(&self) -> Result<Contents> {
        let mut reader = self.reader()?;
        off_the_scheduler(|| snapshot::verify(&mut reader))
            .context(ErrorKind::Unverified, "verifying a snapshot")
    }

    async fn receive(&self, mut pieces: mpsc::Receiver<Bytes>) -> Result<Contents> {
        let doing = format!("writing {}", self.path.display());
        let mut draft = self.disk.draft(&self.path).context(ErrorKind::Other, &doing)?;
        while let Some(piece) = pieces.recv().await {
            off_the_scheduler(|| draft.append(&piece)).context(ErrorKind::Other, &doing)?;
        }
        off_the_scheduler(|| draft.publish()).context(ErrorKind::Other, &doing)?;
        self.verify()
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        // It may not have been written.
        let _ = self.disk.remove(&self.path);
    }
}

/// A snapshot that is taken and not uploaded.
struct Taken {
    file: SnapshotFile,
    saved_ms: UnixMs,
    facts: SnapshotFacts,
    state: Digest,
}

impl Taken {
    async fn of(connected: &Connected, store: &Store, now: UnixMs) -> Result<Taken> {
        store.refresh().await?;
        let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
        standing::attest(connected, store, &kv).await?;
        store.check_owner()?;
        // They are read first, so the snapshot has at least these.
        let mut facts = read_events(&kv).await?;
        facts.active = records::event(&kv).await?.map(|active| active.record.build);
        for event in facts.events.iter().filter(|event| event.state == EventState::Ended) {
            let Some(end) = store.log_end(event.build).await? else { continue };
            if is_paid_off(&kv, event).await? {
                facts.log_ends.insert(event.build, end);
            }
        }
        // Whatever people change in the system group moves its journal.
        let commands = controls::journal_entries(&kv).await?;
        let file = SnapshotFile::new(store, now)?;
        let contents = snapshot::save(connected, |pieces| file.receive(pieces)).await?;
        controls::keep(store, &kv, Look::WithHolds).await?;
        let state =
            Digest::of(format!("{commands} {} {}", contents.journal_chunks, contents.data).as_bytes());
        Ok(Taken { file, saved_ms: contents.saved_ms, facts, state })
    }

    async fn upload(self, store: &Store) -> Result<StoredSnapshot> {
        store.add_snapshot(self.file.path(), self.saved_ms, &self.facts, Some(self.state)).await
    }
}

async fn is_paid_off(kv: &dyn Kv, event: &EventRecord) -> Result<bool> {
    let sums = sums(kv, event.build).await.map_err(|error| OpError::repeatable("reading the sums", error))?;
    let is_in_doubt =
        restored::read(kv, event.build).await?.is_some_and(|restored| restored.awaits_back_end());
    Ok(unpaid(&sums).is_zero() && !is_in_doubt)
}

async fn prune(store: &Store, now: UnixMs) {
    if let Err(error) = Box::pin(store.prune(now)).await {
        tracing::warn!("cannot delete old snapshots; the next backup tries again: {error}");
    }
}

/// Saves a snapshot, and prunes the old ones. `Refused` if another cluster owns the store.
pub async fn save(connected: &Connected, store: &Store, now: UnixMs) -> Result<StoredSnapshot> {
    let saved = Box::pin(Taken::of(connected, store, now)).await?.upload(store).await?;
    prune(store, saved.saved_ms).await;
    Ok(saved)
}

/// Does the same, unless the newest snapshot has the cluster as it is, and has a spare. Returns the time as of
/// which the store has the cluster.
pub async fn save_changes(connected: &Connected, store: &Store, now: UnixMs) -> Result<UnixMs> {
    let taken = Box::pin(Taken::of(connected, store, now)).await?;
    let saved_ms = taken.saved_ms;
    let is_saved = current(store, &taken.facts)?.is_some_and(|newest| newest.state == Some(taken.state));
    if !is_saved || lacks_spare(store)? {
        let saved = taken.upload(store).await?;
        tracing::info!(snapshot = saved.number, bytes = saved.blob.bytes, "saved a snapshot");
    }
    prune(store, saved_ms).await;
    Ok(saved_ms)
}

/// Saves a snapshot, unless the newest has every event as far as it is now.
pub async fn save_unless_current(connected: &Connected, now: UnixMs) -> Result<()> {
    let store = connected.store()?;
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    store.refresh().await?;
    if current(&store, &read_events(&kv).await?)?.is_none() {
        save(connected, &store, now).await?;
    }
    Ok(())
}
