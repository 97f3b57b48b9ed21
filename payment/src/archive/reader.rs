//! Serves an archive as the KV and the queue of a cluster that has run only this event, and is at rest.
//!
//! Invariant: every write is refused.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kvsvr::api::{
    Compare, ControlOp, DataKey, KeyValue, Kv, KvError, RangePage, TxnOutcome, Unit, UnitOutcome, Watch,
    WatchBatch, WatchEnd,
};
use kvsvr::route::data_group;
use queue::api::{Delivery, Enqueued, NackCause, NewMessage, Queue, QueueError, Stats};
use ticket::id::BuildId;
use ticket::journal::{ChunkName, publish_chunk};
use ticket::sign::VerifyingKey;
use world::disk::Disk;

use super::table::Table;
use super::{ArchiveError, JOURNALS, SignedSummary, Summary, books_key, record_key};

/// The revision of every record. An archive has no history.
const REVISION: i64 = 1;
const READ_ONLY: &str = "an archive cannot be changed";

pub struct Archive {
    table: Table,
}

impl Archive {
    /// Opens an archive that `signer` has signed, and checks all of it.
    pub fn open(disk: &dyn Disk, path: &Path, signer: &VerifyingKey) -> Result<Archive, ArchiveError> {
        let table = Table::open(disk.load(path)?)?;
        let summary = &table.summary;
        if summary.signer != *signer {
            return Err(ArchiveError::OtherSigner(summary.build));
        }
        if summary.data_groups == 0 || summary.settled.is_empty() {
            return Err(ArchiveError::Damaged("it has no data groups or no partitions".to_owned()));
        }
        table.verify()?;
        Ok(Archive { table })
    }

    pub fn summary(&self) -> &Summary {
        &self.table.summary
    }

    pub fn signed(&self) -> &SignedSummary {
        &self.table.signed
    }

    /// Returns the names of the archive's chunks of journals.
    pub fn chunks(&self) -> Result<BTreeSet<ChunkName>, ArchiveError> {
        let mut names = BTreeSet::new();
        self.each_chunk(|name, _| {
            names.insert(name);
            Ok(())
        })?;
        Ok(names)
    }

    /// Writes the chunks that a build directory lacks, or holds with other bytes. Reconcile reads them there.
    pub fn restore_journals(&self, disk: &dyn Disk, build_dir: &Path) -> Result<(), ArchiveError> {
        self.each_chunk(|name, chunk| {
            if disk.read(&name.path_in(build_dir)).is_ok_and(|held| held == chunk) {
                return Ok(());
            }
            Ok(publish_chunk(disk, build_dir, name, chunk)?)
        })
    }

    fn each_chunk(
        &self,
        mut see: impl FnMut(ChunkName, &[u8]) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let mut from = Vec::new();
        while let Some((key, chunk)) = self.table.scan(&[JOURNALS], &from, 1)?.pop() {
            let name = String::from_utf8_lossy(&key[1..]).parse::<ChunkName>();
            see(name.map_err(|error| ArchiveError::Damaged(error.to_string()))?, &chunk)?;
            from = successor(&key);
        }
        Ok(())
    }

    fn value(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let first = self.table.scan(key, key, 1).map_err(unreadable)?.pop();
        Ok(first.filter(|(found, _)| found == key).map(|(_, value)| value))
    }
}

/// Returns the build that an archive names, without checking its blocks or its signer.
pub fn build_of(disk: &dyn Disk, path: &Path) -> Result<BuildId, ArchiveError> {
    Ok(Table::open(disk.load(path)?)?.summary.build)
}

/// Returns the least key that is greater than `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn unreadable(error: ArchiveError) -> KvError {
    KvError::Unavailable(error.to_string())
}

fn record(key: Bytes, value: Bytes) -> KeyValue {
    KeyValue { key, value, create_revision: REVISION, mod_revision: REVISION, version: 1, lease: 0 }
}

fn refused<T>() -> Result<T, KvError> {
    Err(KvError::Refused(READ_ONLY.to_owned()))
}

struct NoWatch;

#[async_trait]
impl Watch for NoWatch {
    async fn next(&mut self) -> Result<WatchBatch, WatchEnd> {
        Err(WatchEnd::Refused(READ_ONLY.to_owned()))
    }
}

#[async_trait]
impl Kv for Archive {
    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, KvError> {
        Ok(self.value(&record_key(key))?.map(|value| record(Bytes::copy_from_slice(key), value)))
    }

    async fn range(&self, prefix: &[u8]) -> Result<RangePage, KvError> {
        let pairs = self.table.scan(&record_key(prefix), &[], usize::MAX).map_err(unreadable)?;
        let pairs = pairs.into_iter().map(|(key, value)| record(key.slice(1..), value)).collect();
        Ok(RangePage { pairs, revision: REVISION })
    }

    async fn txn(&self, _: Vec<Compare>, _: Vec<ControlOp>) -> Result<TxnOutcome, KvError> {
        refused()
    }

    async fn execute_control(&self, _: Bytes) -> Result<Bytes, KvError> {
        refused()
    }

    fn watch(&self, _: &[u8], _: i64) -> Box<dyn Watch> {
        Box::new(NoWatch)
    }

    async fn write(&self, units: Vec<Unit>) -> Vec<Result<UnitOutcome, KvError>> {
        units.iter().map(|_| refused()).collect()
    }

    async fn execute(&self, commands: Vec<(u32, Bytes)>, _: Option<&str>) -> Vec<Result<Bytes, KvError>> {
        commands.iter().map(|_| refused()).collect()
    }

    async fn read(&self, keys: Vec<DataKey>) -> Result<Vec<Option<Bytes>>, KvError> {
        let stored = |key: &DataKey| books_key(data_group(&key.partition, self.data_groups()), &key.key);
        // A slice would keep its whole block in memory.
        let copied = |value: Bytes| Bytes::copy_from_slice(&value);
        keys.iter().map(|key| Ok(self.value(&stored(key))?.map(copied))).collect()
    }

    fn data_groups(&self) -> u32 {
        self.summary().data_groups
    }

    async fn scan(
        &self,
        group: u32,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        let from = after.map(|after| successor(&books_key(group, after))).unwrap_or_default();
        let pairs = self.table.scan(&books_key(group, prefix), &from, limit).map_err(unreadable)?;
        let key_begins = books_key(group, &[]).len();
        Ok(pairs.into_iter().map(|(key, value)| (key.slice(key_begins..), value)).collect())
    }
}

fn queue_refused<T>() -> Result<T, QueueError> {
    Err(QueueError::Refused(READ_ONLY.to_owned()))
}

#[async_trait]
impl Queue for Archive {
    async fn enqueue(&self, messages: Vec<NewMessage>) -> Vec<Result<Enqueued, QueueError>> {
        messages.iter().map(|_| queue_refused()).collect()
    }

    async fn lease(&self, _: usize, _: Duration, _: Duration) -> Result<Vec<Delivery>, QueueError> {
        queue_refused()
    }

    async fn ack(&self, receipts: Vec<Bytes>) -> Vec<Result<(), QueueError>> {
        receipts.iter().map(|_| queue_refused()).collect()
    }

    async fn nack(&self, _: Bytes, _: Duration, _: NackCause, _: &str) -> Result<(), QueueError> {
        queue_refused()
    }

    async fn stats_of_keys(&self, _: Bytes) -> Result<Vec<Stats>, QueueError> {
        let at_rest = |count: &u64| Stats { accepted: *count, acked: *count, ..Stats::default() };
        Ok(self.summary().settled.iter().map(at_rest).collect())
    }
}
