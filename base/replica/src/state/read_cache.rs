//! A cache of recently read pairs, which saves the microseconds that an engine lookup takes.
//!
//! Only reads add pairs to the cache; writes never do. All groups of a node share its memory.
//!
//! Invariant: a pair of the current epoch and a current generation equals what the engine holds. Both change
//! under the group's lock.
//!
//! Not here: scans, pinned views and `get_uncached`, which read from the engine.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::engine::{Batch, EngineError, Op, View, Visit};
use crate::limits::READ_CACHE_BYTES_MAX;
use crate::state::keys;

/// Approximate overhead of a cached pair: two allocations and a place in the table.
const PAIR_BYTES: u64 = 128;
/// Operations from which on a batch removes its pairs: few are read again, and copying costs more.
const LARGE_BATCH_OPS: usize = 4_096;
/// Pairs the table is made for; it grows.
const PAIRS_EXPECTED: usize = 1024;

#[derive(Clone, Copy, Debug, Default)]
struct Bytewise;

/// A value or the lack of one, and the epoch in which it was kept.
type Kept = (Option<Bytes>, u64);

impl Weighter<Bytes, Kept> for Bytewise {
    fn weight(&self, key: &Bytes, (value, _): &Kept) -> u64 {
        PAIR_BYTES + key.len() as u64 + value.as_ref().map_or(0, |value| value.len() as u64)
    }
}

pub(crate) struct ReadCache {
    pairs: Cache<Bytes, Kept, Bytewise>,
    /// Pairs of earlier epochs are ignored, and evicted as room is needed. Removing them all would take 0.1
    /// s.
    epoch: AtomicU64,
    /// The kinds of keys that were ever cached. Writing a batch skips the lookup for all other kinds.
    kinds: [AtomicBool; 256],
}

impl Default for ReadCache {
    fn default() -> ReadCache {
        ReadCache::new(READ_CACHE_BYTES_MAX)
    }
}

impl ReadCache {
    fn new(bytes_max: u64) -> ReadCache {
        let pairs = Cache::with_weighter(PAIRS_EXPECTED, bytes_max, Bytewise);
        ReadCache { pairs, epoch: AtomicU64::new(0), kinds: std::array::from_fn(|_| AtomicBool::new(false)) }
    }

    /// Brings the cached pairs up to date. Call it before the engine writes the batch, under the same lock.
    pub(super) fn write(&self, batch: &Batch) {
        let large = batch.ops().len() >= LARGE_BATCH_OPS;
        for op in batch.ops() {
            match op {
                Op::Put(key, _) | Op::Delete(key) if !self.kinds[kind(key)].load(Ordering::Relaxed) => {}
                Op::Put(key, _) | Op::Delete(key) if large => drop(self.pairs.remove(key)),
                Op::Put(key, value) => self.change(key, Some(value)),
                Op::Delete(key) => self.change(key, None),
                // Rare, and of very many keys.
                Op::DeleteRange(..) => return self.clear(),
            }
        }
    }

    pub(super) fn clear(&self) {
        self.epoch.fetch_add(1, Ordering::AcqRel);
    }

    fn change(&self, key: &Bytes, value: Option<&Bytes>) {
        if self.pairs.contains_key(key) {
            self.keep(key, value);
        }
    }

    // Copies: a value may be a piece of a large command, which must not stay for its sake.
    fn keep(&self, key: &[u8], value: Option<&Bytes>) {
        self.kinds[kind(key)].store(true, Ordering::Relaxed);
        let kept = (value.map(|value| Bytes::copy_from_slice(value)), self.epoch.load(Ordering::Acquire));
        self.pairs.insert(Bytes::copy_from_slice(key), kept);
    }
}

/// The first byte of a key behind its group and generation: machines tell kinds of records apart by it.
fn kind(key: &[u8]) -> usize {
    key.get(keys::PREFIX_LEN).copied().map_or(0, usize::from)
}

/// The state engine with the cache in front of it.
pub(super) struct CachedView<'a> {
    engine: &'a dyn View,
    cache: &'a ReadCache,
}

impl<'a> CachedView<'a> {
    /// Creates a view, which must be dropped before the group's lock is released.
    pub(super) fn new(engine: &'a dyn View, cache: &'a ReadCache) -> CachedView<'a> {
        CachedView { engine, cache }
    }
}

impl View for CachedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some((kept, epoch)) = self.cache.pairs.get(key)
            && epoch == self.cache.epoch.load(Ordering::Acquire)
        {
            return Ok(kept);
        }
        let found = self.engine.get(key)?;
        self.cache.keep(key, found.as_ref());
        Ok(found)
    }

    fn get_uncached(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        self.engine.scan(from, to, reverse, visit)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use proptest::prelude::*;

    use super::*;
    use crate::engine::Engine;
    use crate::engine::sim::{SimDisk, SimEngine};
    use crate::machine::{PrefixView, Txn};

    proptest! {
        #[test]
        fn a_cached_view_answers_as_its_engine(
            steps in prop::collection::vec((0..9, 0..32_u8, 0..32_u8), 1..200), bytes_max in 200_u64..8_000,
        ) {
            let engine: Arc<dyn Engine> = SimEngine::open(&SimDisk::default());
            let cache = ReadCache::new(bytes_max);
            for (kind, key, other) in steps {
                let mut batch = Batch::with_capacity(1);
                match kind {
                    0 => batch.delete(vec![key]),
                    1 => batch.delete_range(vec![key], vec![other]),
                    2..5 => batch.put(vec![key], vec![other; 2]),
                    _ => {} // Only reads.
                }
                let batch_is_empty = batch.is_empty();
                cache.write(&batch);
                engine.write(batch).expect("healthy");
                let view = CachedView::new(&*engine, &cache);
                let looked_at = if batch_is_empty { key..key + 1 } else { 0..32 };
                for key in looked_at {
                    prop_assert_eq!(view.get(&[key]).expect("healthy"), engine.get(&[key]).expect("healthy"));
                }
            }
        }
    }

    /// Counts what is asked of an engine that holds one pair.
    #[derive(Default)]
    struct Asked(AtomicUsize);

    impl View for Asked {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok((key == b"key").then(|| Bytes::from_static(b"value")))
        }

        fn scan(&self, _: &[u8], _: &[u8], _: bool, _: Visit<'_>) -> Result<(), EngineError> {
            Ok(())
        }
    }

    #[test]
    fn what_is_read_again_is_not_asked_of_the_engine() {
        let engine = Asked::default();
        let cache = ReadCache::new(100_000);
        let view = CachedView::new(&engine, &cache);
        for _ in 0..3 {
            assert_eq!(view.get(b"key").expect("healthy"), Some(Bytes::from_static(b"value")));
            assert_eq!(view.get(b"none").expect("healthy"), None);
        }
        assert_eq!(engine.0.load(Ordering::Relaxed), 2, "once for the pair, once for the lack of one");
        cache.clear();
        view.get(b"key").expect("healthy");
        assert_eq!(engine.0.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn a_machines_uncached_reads_see_its_writes_and_take_no_room() {
        let engine = Asked::default();
        let cache = ReadCache::new(100_000);
        let cached = CachedView::new(&engine, &cache);
        let group = PrefixView::new(&cached, "k".into());
        let mut txn = Txn::new(&group);
        assert_eq!(txn.get_uncached(b"ey"), Ok(Some("value".into())));
        assert_eq!(txn.get_uncached(b"row"), Ok(None));
        txn.delete_range("e".into(), "f".into());
        txn.put("row", "new");
        assert_eq!(txn.get_uncached(b"ey"), Ok(None));
        assert_eq!(txn.get_uncached(b"row"), Ok(Some("new".into())));
        assert_eq!(cache.pairs.len(), 0);
    }

    #[test]
    fn what_is_written_and_never_read_takes_no_room() {
        let cache = ReadCache::new(10_000);
        let mut batch = Batch::with_capacity(100);
        (0..100_u8).for_each(|key| batch.put(vec![key], &b"value"[..]));
        cache.write(&batch);
        assert_eq!(cache.pairs.len(), 0);
    }

    #[test]
    fn a_large_batch_leaves_no_old_value() {
        let engine = SimEngine::open(&SimDisk::new());
        let cache = ReadCache::new(100_000);
        let key = |number: usize| number.to_be_bytes().to_vec();
        for (value, count) in [(&b"old"[..], 10), (&b"new"[..], LARGE_BATCH_OPS)] {
            let mut batch = Batch::with_capacity(count);
            (0..count).for_each(|number| batch.put(key(number), value));
            cache.write(&batch);
            engine.write(batch).expect("healthy");
            let view = CachedView::new(&*engine, &cache);
            for number in 0..20 {
                assert_eq!(view.get(&key(number)), engine.get(&key(number)), "{number} after {value:?}");
            }
        }
    }
}
