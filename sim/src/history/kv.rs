//! Operations on keys. Values are unique within a run, so each read identifies the write that it saw.
//!
//! Invariant: a `Refused` write was never proposed. A transaction whose conditions failed is `Done` and wrote
//! nothing.

mod describe;

pub(crate) use describe::{joined, pair_or_absent};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pair {
    pub value: String,
    pub create_revision: i64,
    pub mod_revision: i64,
    /// Writes since creation, from 1.
    pub version: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compare {
    Absent(String),
    ModRevision(String, i64),
    Value(String, String),
}

impl Compare {
    pub fn key(&self) -> &str {
        match self {
            Compare::Absent(key) | Compare::ModRevision(key, _) | Compare::Value(key, _) => key,
        }
    }

    /// Returns true if the condition holds when its key has this pair.
    pub(crate) fn holds(&self, pair: Option<&Pair>) -> bool {
        match self {
            Compare::Absent(_) => pair.is_none(),
            Compare::ModRevision(_, revision) => pair.is_some_and(|pair| pair.mod_revision == *revision),
            Compare::Value(_, value) => pair.is_some_and(|pair| pair.value == *value),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Put(String, String),
    Delete(String),
}

/// Call of a client. A compare-and-set is a transaction with one condition and one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvCall {
    Put { key: String, value: String },
    // Reads are linearizable, that of several keys at one revision.
    Get { key: String },
    Range { keys: Vec<String> },
    Delete { key: String },
    // With at least one write.
    Txn { compares: Vec<Compare>, writes: Vec<Write> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvReply {
    /// Revision of the store after the call, or the one at which it read.
    pub revision: i64,
    /// True if the call changed anything: then the revision is new.
    pub wrote: bool,
    /// Pairs that were read, or the pairs of the conditions that did not hold, if the server returns them.
    pub found: Vec<Option<Pair>>,
}

impl KvCall {
    /// Returns the writes of the call if it is carried out.
    pub fn writes(&self) -> Vec<Write> {
        match self {
            KvCall::Put { key, value } => vec![Write::Put(key.clone(), value.clone())],
            KvCall::Delete { key } => vec![Write::Delete(key.clone())],
            KvCall::Txn { writes, .. } => writes.clone(),
            KvCall::Get { .. } | KvCall::Range { .. } => Vec::new(),
        }
    }
}

pub type KvOp = super::Op<KvCall, KvReply>;
pub type KvHistory = super::History<KvCall, KvReply>;

pub(crate) type KvContents = std::collections::BTreeMap<String, Pair>;

/// Final state of the keys, and the changes that led to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvEnd {
    /// Revision of the scan that found `contents`.
    pub revision: i64,
    pub contents: KvContents,
    /// Every change from the first revision until after the scan, as a watch reported them.
    pub changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchItem {
    /// Changes of one or more revisions, in the order received.
    Events(Vec<Change>),
    /// All changes up to this revision have been sent.
    Progress(i64),
    /// The watch was created again from this revision on.
    Resumed(i64),
    /// History up to this revision is gone.
    Compacted(i64),
}

impl WatchItem {
    /// Returns the revision up to which the watch has delivered everything.
    pub fn through(&self) -> i64 {
        match self {
            WatchItem::Events(events) => events.iter().map(|event| event.revision).max().unwrap_or(0),
            WatchItem::Progress(revision) | WatchItem::Compacted(revision) => *revision,
            WatchItem::Resumed(revision) => revision - 1,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    pub revision: i64,
    /// Pair as written; `None`: removed.
    pub pair: Option<Pair>,
    /// Previous pair, if there was one and the server reports it.
    pub before: Option<Pair>,
}

/// Everything that one watcher received since the first revision, over all its connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watcher {
    pub name: String,
    /// True if it receives the previous pair with each change.
    pub with_before: bool,
    pub items: Vec<(super::Moment, WatchItem)>,
}
