//! The native API of KvSvr. It has two halves:
//!
//! - *Control* calls use etcd's data model on the system group, which etcd's clients cannot see.
//!
//! - *Data* calls write atomic units of conditional operations, or commands of a stored procedure, to the
//!   data groups, which share the load.
//!
//! The network client implements [`Kv`]. So does an in-memory store for tests, which runs the same machines.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};

use crate::limits::PAGES_IN_FLIGHT;
pub use crate::wire::mvccpb::KeyValue;
/// Error of a call. `Unknown` is not a failure: the write may have been applied, or may still be.
pub use world::net::leader::GroupError as KvError;

/// A condition of a transaction on the system group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    Absent(Bytes),
    /// The key exists and was last written at this revision.
    ModRevision(Bytes, i64),
    /// The key exists and holds this value.
    Value(Bytes, Bytes),
}

/// A write of a transaction on the system group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlOp {
    Put(Bytes, Bytes),
    /// Deletes a key. A missing key is not an error.
    Delete(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// True if all conditions held and the writes were made.
    pub succeeded: bool,
    /// The store's revision after the transaction.
    pub revision: i64,
    /// If the transaction failed, the current pair for each condition, in order; `None` for an absent key.
    pub found: Vec<Option<KeyValue>>,
}

/// A range of the system group at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangePage {
    /// The pairs in key order.
    pub pairs: Vec<KeyValue>,
    pub revision: i64,
}

/// One operation of a data unit. All keys of a unit are stored in the group of its partition key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataOp {
    /// Fails the unit when the key exists.
    InsertIfAbsent { key: Bytes, value: Bytes },
    /// Sets the key whatever it holds.
    Put { key: Bytes, value: Bytes },
}

/// Operations that are applied together or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// Chooses the group. Reads and writes of a key must always name the same partition key.
    pub partition: Bytes,
    /// At least one operation.
    pub ops: Vec<DataOp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnitOutcome {
    /// All operations were applied.
    Done,
    /// Nothing was applied, because the key of operation `op` (counted from 0) exists.
    Conflict { op: usize },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataKey {
    /// Chooses the group.
    pub partition: Bytes,
    pub key: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    Put(KeyValue),
    Delete { key: Bytes, revision: i64 },
}

/// The events of one or more whole revisions, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchBatch {
    /// At least one.
    pub events: Vec<WatchEvent>,
    /// Every event of the watch up to and including this revision has been delivered.
    pub through: i64,
}

/// The events of some keys of the system group since a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// Whole revisions, in order. There may be none.
    pub events: Vec<WatchEvent>,
    /// The revision through which the events are complete.
    pub through: i64,
    /// True if they include every write that was acknowledged before the call. Otherwise more follow.
    pub is_current: bool,
}

/// The time at which [`Kv::changes`] answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answering {
    AtOnce,
    /// After the first change, or after at most [`CHANGES_WAIT`](crate::limits::CHANGES_WAIT) without one.
    OnChange,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchEnd {
    /// The next events were compacted away before they could be read.
    #[error("the watched events were compacted; history begins at revision {revision}")]
    Compacted { revision: i64 },
    /// The server rejected the watch request.
    #[error("refused: {0}")]
    Refused(String),
}

impl WatchEvent {
    pub fn revision(&self) -> i64 {
        match self {
            WatchEvent::Put(pair) => pair.mod_revision,
            WatchEvent::Delete { revision, .. } => *revision,
        }
    }

    pub fn key(&self) -> &Bytes {
        match self {
            WatchEvent::Put(pair) => &pair.key,
            WatchEvent::Delete { key, .. } => key,
        }
    }
}

/// A watch of records in the system group. It runs until it is dropped.
#[async_trait]
pub trait Watch: Send {
    /// Waits for the next events. Cancelling the call loses no event. An error ends the watch; the caller
    /// then reads the current state and starts a new watch from that revision.
    async fn next(&mut self) -> Result<WatchBatch, WatchEnd>;
}

/// The key-value store as its callers see it. Reads are linearizable unless their docs say otherwise.
#[async_trait]
pub trait Kv: Send + Sync + 'static {
    /// Reads one key of the system group.
    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, KvError>;

    /// Reads all keys of the system group that begin with `prefix`, in order.
    async fn range(&self, prefix: &[u8]) -> Result<RangePage, KvError>;

    /// Applies all `writes` atomically if all `compares` hold. Otherwise returns the compared pairs.
    async fn txn(&self, compares: Vec<Compare>, writes: Vec<ControlOp>) -> Result<TxnOutcome, KvError>;

    /// Runs a command of the system group's procedure, at most once, and returns its result.
    async fn execute_control(&self, command: Bytes) -> Result<Bytes, KvError>;

    /// Watches the keys of the system group that begin with `prefix`, from revision `from` on.
    fn watch(&self, prefix: &[u8], from: i64) -> Box<dyn Watch>;

    /// Watches at least the keys from `first` up to `end`, which is excluded.
    fn watch_between(&self, first: &[u8], end: &[u8], from: i64) -> Box<dyn Watch> {
        let shared = first.iter().zip(end).take_while(|(one, other)| one == other).count();
        self.watch(&first[..shared], from)
    }

    /// Returns what has happened after a revision to the keys that begin with one of `prefixes`. `None` means
    /// that the store cannot tell, and the caller has to read the keys.
    async fn changes(
        &self,
        _prefixes: &[Bytes],
        _after: i64,
        _answering: Answering,
    ) -> Result<Option<Changes>, KvError> {
        Ok(None)
    }

    /// Sets a key of the system group and returns the new revision.
    async fn put(&self, key: &[u8], value: &[u8]) -> Result<i64, KvError> {
        let write = ControlOp::Put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(self.txn(Vec::new(), vec![write]).await?.revision)
    }

    /// Writes independent units and returns their outcomes in order. Each group gets one proposal per call,
    /// unless its units exceed the size of one. The caller decides whether to retry a unit.
    async fn write(&self, units: Vec<Unit>) -> Vec<Result<UnitOutcome, KvError>>;

    /// Runs commands of the data groups' procedure, each in the group that it is paired with, and returns the
    /// results in order. If `witness` names a record of the system group, the procedure can read that record.
    /// A command may arrive more than once.
    async fn execute(
        &self,
        commands: Vec<(u32, Bytes)>,
        witness: Option<&str>,
    ) -> Vec<Result<Bytes, KvError>>;

    /// Reads many values and returns them in order.
    async fn read(&self, keys: Vec<DataKey>) -> Result<Vec<Option<Bytes>>, KvError>;

    /// Returns the number of data groups. They are numbered from 0.
    fn data_groups(&self) -> u32;

    /// Reads up to `limit` pairs of data group `group`, in key order. Their keys begin with `prefix` and are
    /// greater than `after`, if given. An empty page marks the end.
    async fn scan(
        &self,
        group: u32,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, KvError>;
}

/// Reads the keys of the system group below each prefix, a few prefixes at a time, and returns them in order. Each
/// page has its own revision.
pub fn pages(kv: &dyn Kv, prefixes: Vec<String>) -> BoxStream<'_, Result<RangePage, KvError>> {
    let read = move |prefix: String| async move { kv.range(prefix.as_bytes()).await };
    stream::iter(prefixes).map(read).buffered(PAGES_IN_FLIGHT).boxed()
}
