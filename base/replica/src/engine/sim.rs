//! A simulated engine on a disk that loses unsynced writes and can fail in the usual ways.
//!
//! The disk outlives the engine. [`SimDisk::crash`] disables every engine that was opened before it.
//!
//! Invariant: without faults, it keeps the guarantees of [`Engine`]. It has no clock, thread or randomness.
//!
//! Not here: the duration of a sync. The caller adds delays (`log::LogWriter::start_task`).

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::engine::{Batch, Engine, EngineError, Op, View, Visit};

#[derive(Clone, Debug)]
struct Stored {
    value: Bytes,
    digest: u64,
}

type Keys = BTreeMap<Bytes, Stored>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    pub fail_next_sync: bool,
    /// Syncs report success and do nothing. Every durability test must detect this.
    pub ignore_syncs: bool,
    /// The process dies after this many more batches and syncs. Only [`SimEngine`] honours it.
    pub steps_left: Option<usize>,
    /// Writes fail once this many bytes of keys and values were written in total.
    pub full_after_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub syncs: u64,
    pub bytes: u64,
    pub lost_batches: u64,
}

#[derive(Default)]
struct DiskState {
    /// Counts crashes; an engine of an older epoch is a dead process.
    epoch: u64,
    durable: Keys,
    /// Shared with pinned views; copied on the first write after one was taken.
    live: Arc<Keys>,
    unsynced: Vec<Batch>,
    faults: Faults,
    is_stalled: bool,
    usage: Usage,
}

#[derive(Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<DiskState>>,
}

impl SimDisk {
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    pub fn set_faults(&self, faults: Faults) {
        self.state.lock().faults = faults;
    }

    /// Makes engines report that their flushes lag, or that they have caught up.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.state.lock().is_stalled = is_stalled;
    }

    pub fn usage(&self) -> Usage {
        self.state.lock().usage
    }

    /// Returns a new disk with the durable contents of this one, to simulate a backup or a swap.
    pub fn image(&self) -> SimDisk {
        let durable = self.state.lock().durable.clone();
        let live = Arc::new(durable.clone());
        SimDisk { state: Arc::new(Mutex::new(DiskState { durable, live, ..DiskState::default() })) }
    }

    /// Cuts the power. A random prefix of the unsynced batches survives, the next one is torn, and the rest
    /// are lost. `draw(n)` must return a random number below `n`. Returns the number of lost batches.
    pub fn crash(&self, draw: &mut dyn FnMut(usize) -> usize) -> usize {
        let mut state = self.state.lock();
        let unsynced = std::mem::take(&mut state.unsynced);
        let kept = draw(unsynced.len() + 1);
        assert!(kept <= unsynced.len(), "draw(n) answers less than n");
        for batch in &unsynced[..kept] {
            apply(&mut state.durable, batch);
        }
        let lost = unsynced.len() - kept;
        state.usage.lost_batches += lost as u64;
        state.live = Arc::new(state.durable.clone());
        state.epoch += 1;
        lost
    }

    /// Flips one bit of a stored value. Returns the key, or `None` when there is nothing to flip.
    pub fn rot(&self, draw: &mut dyn FnMut(usize) -> usize) -> Option<Bytes> {
        let mut state = self.state.lock();
        let filled = state.durable.iter().filter(|(_, stored)| !stored.value.is_empty());
        let filled: Vec<Bytes> = filled.map(|(key, _)| key.clone()).collect();
        if filled.is_empty() {
            return None;
        }
        let key = filled[draw(filled.len())].clone();
        let stored = state.durable.get_mut(&key).expect("the key was just listed");
        let mut value = stored.value.to_vec();
        let bit = draw(value.len() * 8);
        value[bit / 8] ^= 1 << (bit % 8);
        stored.value = value.into();
        let rotten = stored.clone();
        let live = Arc::make_mut(&mut state.live);
        if let Some(current) = live.get_mut(&key)
            && current.digest == rotten.digest
        {
            *current = rotten;
        }
        Some(key)
    }
}

pub struct SimEngine {
    state: Arc<Mutex<DiskState>>,
    epoch: u64,
    failed: Mutex<Option<EngineError>>,
}

impl SimEngine {
    /// Opens the disk as a fresh process would. Engines opened before must not be used any more.
    pub fn open(disk: &SimDisk) -> Arc<SimEngine> {
        let epoch = disk.state.lock().epoch;
        Arc::new(SimEngine { state: Arc::clone(&disk.state), epoch, failed: Mutex::new(None) })
    }

    /// Opens the disk as RocksDB opens one with a write-ahead log. Everything that the new process can read
    /// becomes durable before it writes, including data whose sync failed in the old process.
    pub fn recover(disk: &SimDisk) -> Arc<SimEngine> {
        let mut state = disk.state.lock();
        if !state.faults.ignore_syncs {
            state.durable = Keys::clone(&state.live);
            state.unsynced.clear();
        }
        drop(state);
        SimEngine::open(disk)
    }

    fn step(state: &mut DiskState) -> Result<(), EngineError> {
        if let Some(left) = &mut state.faults.steps_left {
            *left = left.checked_sub(1).ok_or_else(|| EngineError::Failed("killed".to_owned()))?;
        }
        Ok(())
    }

    fn stage(&self, state: &mut DiskState, batch: Batch) -> Result<(), EngineError> {
        SimEngine::step(state)?;
        let bytes = state.usage.bytes + batch.size_bytes() as u64;
        if state.faults.full_after_bytes.is_some_and(|limit| bytes > limit) {
            return Err(EngineError::Failed("no space left on device".to_owned()));
        }
        state.usage.bytes = bytes;
        apply(Arc::make_mut(&mut state.live), &batch);
        state.unsynced.push(batch);
        Ok(())
    }

    fn sync(state: &mut DiskState) -> Result<(), EngineError> {
        SimEngine::step(state)?;
        state.usage.syncs += 1;
        if state.faults.ignore_syncs {
            return Ok(());
        }
        if std::mem::take(&mut state.faults.fail_next_sync) {
            // What the kernel does: the dirty pages are marked clean and their content is lost.
            state.usage.lost_batches += state.unsynced.len() as u64;
            state.unsynced.clear();
            return Err(EngineError::Failed("sync: input/output error".to_owned()));
        }
        for batch in std::mem::take(&mut state.unsynced) {
            apply(&mut state.durable, &batch);
        }
        Ok(())
    }

    fn run<T>(&self, act: impl FnOnce(&mut DiskState) -> Result<T, EngineError>) -> Result<T, EngineError> {
        let mut failed = self.failed.lock();
        if let Some(error) = failed.as_ref() {
            return Err(error.clone());
        }
        let mut state = self.state.lock();
        let result = if state.epoch == self.epoch {
            act(&mut state)
        } else {
            Err(EngineError::Failed("this process crashed".to_owned()))
        };
        if let Err(error) = &result {
            *failed = Some(error.clone());
        }
        result
    }

    fn keys(&self) -> Result<Arc<Keys>, EngineError> {
        self.run(|state| Ok(Arc::clone(&state.live)))
    }
}

impl View for SimEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        // Outside `run`: a value that cannot be read does not fail the engine.
        Pinned(self.keys()).get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        // Not under the lock: the visitor may read the engine again.
        Pinned(self.keys()).scan(from, to, reverse, visit)
    }
}

impl Engine for SimEngine {
    // As with RocksDB, a node must stop even after a failed write that no group waited for.
    fn check(&self) -> Result<(), EngineError> {
        self.failed.lock().clone().map_or(Ok(()), Err)
    }

    fn is_stalled(&self) -> bool {
        self.state.lock().is_stalled
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.run(|state| self.stage(state, batch))
    }

    fn write_durable(&self, batch: Batch) -> Result<(), EngineError> {
        self.run(|state| {
            self.stage(state, batch)?;
            SimEngine::sync(state)
        })
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.run(SimEngine::sync)
    }

    fn snapshot(&self) -> Arc<dyn View> {
        Arc::new(Pinned(self.keys()))
    }
}

/// The key space at one moment, or why it could not be had.
struct Pinned(Result<Arc<Keys>, EngineError>);

impl View for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let keys = self.0.as_ref().map_err(Clone::clone)?;
        keys.get(key).map(|stored| verified(key, stored).cloned()).transpose()
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        let keys = self.0.as_ref().map_err(Clone::clone)?;
        if !to.is_empty() && from >= to {
            return Ok(());
        }
        let upper = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(to) };
        let mut inside = keys.range::<[u8], _>((Bound::Included(from), upper));
        while let Some((key, stored)) = if reverse { inside.next_back() } else { inside.next() } {
            if visit(key, verified(key, stored)?).is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn apply(keys: &mut Keys, batch: &Batch) {
    for op in batch.ops() {
        match op {
            Op::Put(key, value) => {
                keys.insert(key.clone(), Stored { value: value.clone(), digest: digest(value) });
            }
            Op::Delete(key) => drop(keys.remove(key)),
            Op::DeleteRange(from, to) => {
                let inside = keys.range(from.clone()..to.clone()).map(|(key, _)| key.clone());
                for key in inside.collect::<Vec<Bytes>>() {
                    keys.remove(&key);
                }
            }
        }
    }
}

fn verified<'s>(key: &[u8], stored: &'s Stored) -> Result<&'s Bytes, EngineError> {
    if digest(&stored.value) == stored.digest {
        return Ok(&stored.value);
    }
    Err(EngineError::Corrupt(format!("checksum mismatch under key {}", key.escape_ascii())))
}

fn digest(value: &[u8]) -> u64 {
    let hash = blake3::hash(value);
    u64::from_be_bytes(hash.as_bytes()[..8].try_into().expect("a hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> Batch {
        Batch::with(|batch| batch.put(key, value))
    }

    #[test]
    fn a_failed_sync_is_never_followed_by_a_success() {
        let disk = SimDisk::new();
        let engine = SimEngine::open(&disk);
        disk.set_faults(Faults { fail_next_sync: true, ..Faults::default() });
        let error = engine.write_durable(put("a", "1")).expect_err("the sync fails");
        assert_eq!(engine.flush(), Err(error.clone()));
        assert_eq!(engine.write(put("b", "2")), Err(error.clone()));
        assert_eq!(engine.get(b"a"), Err(error));
        assert_eq!(SimEngine::open(&disk.image()).get(b"a"), Ok(None));
    }

    #[test]
    fn what_the_next_process_writes_behind_a_failed_sync_leaves_no_hole() {
        let disk = SimDisk::new();
        let engine = SimEngine::open(&disk);
        disk.set_faults(Faults { fail_next_sync: true, ..Faults::default() });
        engine.write_durable(put("a", "1")).expect_err("the sync fails");
        let next = SimEngine::recover(&disk);
        assert_eq!(next.get(b"a"), Ok(Some(Bytes::from_static(b"1"))));
        next.write_durable(put("b", "2")).expect("healthy");
        disk.crash(&mut |_| 0);
        assert!(next.get(b"a").is_err(), "a dead process read the disk");
        let last = SimEngine::recover(&disk);
        assert_eq!(last.get(b"a"), Ok(Some(Bytes::from_static(b"1"))));
        assert_eq!(last.get(b"b"), Ok(Some(Bytes::from_static(b"2"))));
    }
}
