//! Lets an interrupted reconcile continue with the rows that it has already read.
//!
//! ```text
//!   spill/NAME.checkpoint    digest 32 | JSON       the digest is BLAKE3 of the JSON
//! ```
//! A checkpoint names the runs that hold those rows, the position of the scan, and a fingerprint of the books
//! from before the first row was read. It holds no finding and no sum of money: journals, claims, plan and
//! accounts are always read anew, and every row is compared again.
//!
//! Invariant: a checkpoint is used only if it is intact, has this format, and the books still have its
//! fingerprint. Any other is deleted with its runs.
//!
//! Limits: the fingerprint misses a change that leaves queue, accounts and evidence as they were. A run that
//! is not interrupted also misses such a change to a row that it has passed.

use kvsvr::api::KvError;
use queue::api::Stats;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ticket::id::BuildId;

use super::Sources;
use super::spill::{Folder, Run, RunEntry, Sorter, SpillError};
use crate::bulk::each;
use crate::{keyspace, names};

/// Format of a checkpoint and of its runs. Format 1 has uncompressed runs; its rows are simply read again.
pub const FORMAT: u32 = 2;
const SUFFIX: &str = ".checkpoint";

/// A digest of everything that changes when a row is written or finished.
#[derive(Default)]
pub(super) struct Fingerprint(blake3::Hasher);

impl Fingerprint {
    /// Begins with the build, the cluster, the queue's counts, and the deposits and accounts of all builds.
    pub async fn read(sources: &Sources, build: BuildId, queue: &[Stats]) -> Result<Fingerprint, KvError> {
        let kv = &*sources.kv;
        let mut fingerprint = Fingerprint::default();
        fingerprint.add(b"build", &build.0);
        fingerprint.add(b"slices", &sources.sizes.slice_packets.to_be_bytes());
        fingerprint.add(b"groups", &kv.data_groups().to_be_bytes());
        if let Some(key) = names::name_key(kv).await? {
            fingerprint.add(b"cluster", &key.0);
        }
        for partition in queue {
            fingerprint.add(&partition.accepted.to_be_bytes(), &partition.acked.to_be_bytes());
        }
        for table in [keyspace::FUND, keyspace::ACCOUNT] {
            each(kv, table.to_vec(), |key, value| fingerprint.add(key, value)).await?;
        }
        Ok(fingerprint)
    }

    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.0.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    format: u32,
    fingerprint: String,
    runs: Vec<RunEntry>,
    position: T,
}

/// The checkpoints of one run. Each replaces the one before.
pub(super) struct Checkpoints {
    folder: Folder,
    fingerprint: String,
    newest: Option<String>,
}

impl Checkpoints {
    pub fn new(sources: &Sources, fingerprint: &Fingerprint) -> Checkpoints {
        Checkpoints {
            folder: Folder::of(sources),
            fingerprint: fingerprint.0.finalize().to_string(),
            newest: None,
        }
    }

    /// Returns position and runs of the newest checkpoint that can be used, and deletes all other files.
    pub fn resume<T: DeserializeOwned>(&mut self) -> Option<(T, Vec<Run>)> {
        let mut names = self.folder.names().into_iter().rev().filter(|name| name.ends_with(SUFFIX));
        let found = names.find_map(|name| self.open(&name).map(|found| (name, found)));
        self.folder.sweep(|name| {
            let Some((checkpoint, (_, runs))) = &found else { return false };
            name == checkpoint || runs.iter().any(|run| run.entry.name == name)
        });
        let (name, found) = found?;
        self.newest = Some(name);
        Some(found)
    }

    fn open<T: DeserializeOwned>(&self, name: &str) -> Option<(T, Vec<Run>)> {
        let bytes = self.folder.read(name).ok()?;
        let (digest, json) = bytes.split_first_chunk::<{ blake3::OUT_LEN }>()?;
        if blake3::hash(json) != *digest {
            return None;
        }
        let stored: Stored<T> = serde_json::from_slice(json).ok()?;
        if stored.format != FORMAT || stored.fingerprint != self.fingerprint {
            return None;
        }
        let runs = stored.runs.into_iter().map(|entry| Run::open(&self.folder, entry).ok());
        Some((stored.position, runs.collect::<Option<_>>()?))
    }

    /// Writes out what `sorter` holds, and records that it holds everything before `position`.
    pub fn save(&mut self, sorter: &mut Sorter, position: &impl Serialize) -> Result<(), SpillError> {
        sorter.flush()?;
        let fingerprint = self.fingerprint.clone();
        let stored = Stored { format: FORMAT, fingerprint, runs: sorter.runs(), position };
        let json = serde_json::to_vec(&stored).expect("a checkpoint is always valid JSON");
        let name =
            self.folder.publish(SUFFIX, &[blake3::hash(&json).as_bytes(), json.as_slice()].concat())?;
        for obsolete in self.newest.replace(name).into_iter().chain(sorter.take_merged()) {
            self.folder.remove(&obsolete);
        }
        Ok(())
    }
}
