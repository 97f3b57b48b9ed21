//! Ordered key-value storage: RocksDB, and a simulated engine that can lose writes that are not durable.
//!
//! Invariant: a batch is atomic. A crash leaves a prefix of the batches that reaches at least the last
//! durable point. After a failed write or sync, the engine returns that failure for every call and the
//! process must stop: the page cache may have dropped the data, so a later successful sync proves nothing.

pub mod rocks;
pub mod sim;

#[cfg(test)]
pub(crate) mod conformance;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

/// Advice for a disk that may have lost votes or acknowledged entries.
pub(crate) const REPLACE: &str = "Move the whole data directory away, start the node on an empty one, \
    and run `hongbao kv member replace` for it. The other zones hold the data";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// The disk or the engine failed. The state in memory is no longer known to match the disk.
    #[error("storage failed: {0}")]
    Failed(String),
    /// Bytes that were read are not what was written.
    #[error("storage is corrupt: {0}")]
    Corrupt(String),
}

impl From<EngineError> for std::io::Error {
    fn from(error: EngineError) -> std::io::Error {
        let kind = match &error {
            EngineError::Failed(_) => std::io::ErrorKind::Other,
            EngineError::Corrupt(_) => std::io::ErrorKind::InvalidData,
        };
        std::io::Error::new(kind, error)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put(Bytes, Bytes),
    Delete(Bytes),
    /// Removes every key with `from <= key < to`.
    DeleteRange(Bytes, Bytes),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    ops: Vec<Op>,
    size_bytes: usize,
}

impl Batch {
    pub fn new() -> Batch {
        Batch::default()
    }

    pub fn with_capacity(ops: usize) -> Batch {
        Batch { ops: Vec::with_capacity(ops), size_bytes: 0 }
    }

    /// Returns a batch of the operations that `fill` adds.
    pub fn with(fill: impl FnOnce(&mut Batch)) -> Batch {
        let mut batch = Batch::with_capacity(1);
        fill(&mut batch);
        batch
    }

    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.push(Op::Put(key.into(), value.into()));
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.push(Op::Delete(key.into()));
    }

    /// Removes every key with `from <= key < to`. Unlike in a scan, an empty `to` is an empty range.
    pub fn delete_range(&mut self, from: impl Into<Bytes>, to: impl Into<Bytes>) {
        let from = from.into();
        let to = to.into();
        if from < to {
            self.push(Op::DeleteRange(from, to));
        }
    }

    pub fn append(&mut self, mut other: Batch) {
        if self.ops.is_empty() {
            *self = other;
            return;
        }
        self.size_bytes += other.size_bytes;
        self.ops.append(&mut other.ops);
    }

    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    fn push(&mut self, op: Op) {
        self.size_bytes += match &op {
            Op::Put(a, b) | Op::DeleteRange(a, b) => a.len() + b.len(),
            Op::Delete(key) => key.len(),
        };
        self.ops.push(op);
    }
}

/// A callback that receives each pair of a scan in order, until it breaks.
pub type Visit<'v> = &'v mut (dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v);

pub trait View: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Reads a key that is unlikely to be read again soon, so that it takes no room in the read cache.
    fn get_uncached(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get(key)
    }

    /// Visits pairs with `from <= key < to` in order until `visit` breaks. An empty `to` is no upper bound.
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError>;
}

/// Visits pairs with `from <= key < to` in ascending order, until `visit` returns false or fails.
pub fn scan(
    view: &dyn View,
    from: &[u8],
    to: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, EngineError>,
) -> Result<(), EngineError> {
    let mut outcome = Ok(true);
    view.scan(from, to, false, &mut |key, value| {
        outcome = visit(key, value);
        if outcome == Ok(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    outcome.map(drop)
}

/// Returns true if there is no key with `from <= key < to`.
pub fn is_empty(view: &dyn View, from: &[u8], to: &[u8]) -> Result<bool, EngineError> {
    let mut found = false;
    scan(view, from, to, |_, _| {
        found = true;
        Ok(false)
    })?;
    Ok(!found)
}

/// A writable key space. Reads see every write that has returned. After one error, every call fails.
pub trait Engine: View + 'static {
    /// Applies `batch` atomically. It survives a power cut once a durable point has passed it.
    fn write(&self, batch: Batch) -> Result<(), EngineError>;

    /// Applies `batch` atomically and makes it, and everything before it, durable.
    fn write_durable(&self, batch: Batch) -> Result<(), EngineError>;

    /// Makes every earlier write survive a power cut. This is a durable point.
    fn flush(&self) -> Result<(), EngineError>;

    /// Returns a view of the key space as it is now. Drop it soon: it keeps old versions on disk.
    fn snapshot(&self) -> Arc<dyn View>;

    /// Rewrites the engine's files without the keys that are deleted and in no view. It blocks for as long as
    /// that takes.
    fn compact(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Does the same as [`Engine::compact`] for the keys with `from <= key < to`.
    fn compact_between(&self, _from: &[u8], _to: &[u8]) -> Result<(), EngineError> {
        Ok(())
    }

    /// Returns true while flushes or compactions lag so far that writers must wait. The state's engine never blocks a
    /// write itself, so callers who write much ask first (`state::State::await_room`).
    fn is_stalled(&self) -> bool {
        false
    }

    /// Returns an error if the engine has failed, even in background work that no caller waited for.
    fn check(&self) -> Result<(), EngineError> {
        Ok(())
    }
}
