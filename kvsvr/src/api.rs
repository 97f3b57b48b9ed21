//! Requests and answers of the KV, for its clients: *control* is the etcd data model on the system group, of
//! which etcd's clients see nothing; *data* is atomic units of conditional operations on many groups, for
//! volume, and commands of a stored procedure.
//!
//! [`Kv`] is implemented by the network client and, for tests, by an in-memory store that runs the same
//! machines.

use async_trait::async_trait;
use bytes::Bytes;

pub use crate::wire::mvccpb::KeyValue;
/// Error of a call. `Unknown` is not a failure: the write may have happened or may still.
pub use world::net::leader::GroupError as KvError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    Absent(Bytes),
    /// The key exists and was last written at this revision.
    ModRevision(Bytes, i64),
    /// The key exists and holds this value.
    Value(Bytes, Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlOp {
    Put(Bytes, Bytes),
    /// Removes a key; fine when it is not there.
    Delete(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// True if all conditions held and the writes were made.
    pub succeeded: bool,
    /// The store's revision after the transaction.
    pub revision: i64,
    /// When it did not succeed: the keys of the conditions as they were, in order; `None` if absent.
    pub found: Vec<Option<KeyValue>>,
}

/// A range of the control group at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangePage {
    /// The pairs in key order.
    pub pairs: Vec<KeyValue>,
    pub revision: i64,
}

/// One operation of a data unit. Keys of one unit live in one group: that of its partition key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataOp {
    /// Fails the unit when the key exists.
    InsertIfAbsent { key: Bytes, value: Bytes },
    /// Sets the key whatever it holds.
    Put { key: Bytes, value: Bytes },
}

/// Operations that happen together or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// Chooses the group. Reads and writes of a key must always name the same partition key.
    pub partition: Bytes,
    /// At least one operation.
    pub ops: Vec<DataOp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnitOutcome {
    /// All operations were made.
    Done,
    /// Nothing was made: the key of operation `op`, from 0, exists.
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

/// Whole revisions, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchBatch {
    /// At least one.
    pub events: Vec<WatchEvent>,
    /// Every event of the watch through this revision has been handed out.
    pub through: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchEnd {
    /// The next events were compacted away before they could be read.
    #[error("compacted: history begins at revision {revision}")]
    Compacted { revision: i64 },
    /// The watch itself is not taken.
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

/// A watch of control records that goes on until it is dropped.
#[async_trait]
pub trait Watch: Send {
    /// Waits for the next events. May be given up and called again: nothing is lost. After an error the
    /// watch is over: who watches reads the present and watches from there.
    async fn next(&mut self) -> Result<WatchBatch, WatchEnd>;
}

/// The KV as its users see it. All reads are linearizable unless they say otherwise.
#[async_trait]
pub trait Kv: Send + Sync + 'static {
    /// One key of the control group.
    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, KvError>;

    /// All keys of the control group that begin with `prefix`, in order.
    async fn range(&self, prefix: &[u8]) -> Result<RangePage, KvError>;

    /// If all `compares` hold, makes all `writes`, atomically. Answers what it found otherwise.
    async fn txn(&self, compares: Vec<Compare>, writes: Vec<ControlOp>) -> Result<TxnOutcome, KvError>;

    /// Has the system group's procedure carry out a command, once at most. Returns its answer.
    async fn execute_control(&self, command: Bytes) -> Result<Bytes, KvError>;

    /// Watches the keys of the control group that begin with `prefix`, from revision `from` on.
    fn watch(&self, prefix: &[u8], from: i64) -> Box<dyn Watch>;

    /// Sets a key of the control group; answers the revision.
    async fn put(&self, key: &[u8], value: &[u8]) -> Result<i64, KvError> {
        let write = ControlOp::Put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(self.txn(Vec::new(), vec![write]).await?.revision)
    }

    /// Makes many units; they are independent of each other and answered in order. Each group
    /// gets one proposal per call. Repeating a unit is the caller's decision.
    async fn write(&self, units: Vec<Unit>) -> Vec<Result<UnitOutcome, KvError>>;

    /// Has the data groups' procedure carry out commands, each in the group that stands beside it. Returns its answers in
    /// order. It sees the record of the control group under the key `witness`, if one is named. Commands may arrive more
    /// than once.
    async fn execute(
        &self,
        commands: Vec<(u32, Bytes)>,
        witness: Option<&str>,
    ) -> Vec<Result<Bytes, KvError>>;

    /// Reads many values, answered in order.
    async fn read(&self, keys: Vec<DataKey>) -> Result<Vec<Option<Bytes>>, KvError>;

    /// Returns the number of data groups: `scan` takes 0..this.
    fn data_groups(&self) -> u32;

    /// A page of data group `group`: pairs whose key begins with `prefix` and is greater than
    /// `after` (when given), at most `limit`, in key order. An empty page is the end.
    async fn scan(
        &self,
        group: u32,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, KvError>;
}
