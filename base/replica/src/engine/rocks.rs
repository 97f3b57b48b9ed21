//! RocksDB behind the [`Engine`] trait, in the two modes that a node uses.
//!
//! ```text
//!            WAL    write          write_durable   flush
//!   Log      on     buffered       fsync           fsync of the WAL
//!   State    off    memory only    write + flush   memtable to disk (all of it, atomically)
//! ```
//!
//! Invariant: the log opens only if every record before its torn end is intact ([`wal`]). RocksDB's default
//! recovery would stop at the first bad record and silently drop the rest.
//!
//! Not here: compression (entries are opaque and short-lived) and column families (prefixes divide the one
//! key space).

mod flow;
pub mod padding;
pub mod wal;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use rocksdb::properties::{BACKGROUND_ERRORS, IS_WRITE_STOPPED};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BottommostLevelCompaction, Cache, CompactOptions, DB,
    DBCompressionType, DBRawIterator, DBRecoveryMode, LogLevel, Options, ReadOptions, Snapshot, WriteBatch,
    WriteOptions,
};

use self::flow::FlowControl;
use crate::engine::{Batch, Engine, EngineError, Op, REPLACE, View, Visit};
use world::blocking::off_the_scheduler;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Raft logs and votes: a write-ahead log, recovered strictly.
    Log,
    /// Applied state. It has no write-ahead log, because the Raft log serves as one.
    State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// Size of one memtable. Up to four exist while flushes lag.
    pub write_buffer_bytes: usize,
    /// Size of the cache of blocks, which includes indexes and filters.
    pub block_cache_bytes: usize,
    /// Flushes and compactions that may run at once.
    pub background_jobs: u16,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory { write_buffer_bytes: 64 << 20, block_cache_bytes: 128 << 20, background_jobs: 2 }
    }
}

pub const OPEN_FILES_MAX: i32 = 1_024;
/// Bytes of write-ahead log beyond which RocksDB flushes memtables to shorten it.
const WAL_BYTES_MAX: u64 = 512 << 20;
/// Size of a table in the state's smallest level. Small tables let a compaction pick the keys that overlap the next
/// level least.
const STATE_FILE_BYTES_MIN: u64 = 16 << 20;
/// Growth of a table from one level to the next. [`OPEN_FILES_MAX`] tables then hold about a terabyte; beyond that,
/// tables are opened again and again.
const STATE_FILE_GROWTH: u8 = 4;
/// Size of a partition of a table's filter or index. With RocksDB's 4 KiB, finding the partition costs more than
/// reading the filter.
const FILTER_PARTITION_BYTES: usize = 32 << 10;
/// One lookup in 250 of an absent key then reads a block of the table.
const FILTER_BITS_PER_KEY: f64 = 12.0;
/// Lets the cache size its table by the blocks that it holds.
const ANY_BLOCK_BYTES: usize = 0;
const LOG_BUFFERS_MAX: i32 = 4;
/// Size from which a batch is slow to write. Writes of all other groups wait for it.
const LARGE_BATCH_BYTES: usize = 1 << 20;
/// Share of a memtable that its Bloom filter takes: about ten bits per record of 50 bytes.
const MEMTABLE_FILTER_SHARE: f64 = 0.025;

pub struct RocksEngine {
    db: Arc<DB>,
    mode: Mode,
    failed: OnceLock<EngineError>,
    large_writes: AtomicUsize,
    flow: FlowControl,
    /// Dropped last.
    _lock: wal::InstanceLock,
}

impl RocksEngine {
    pub fn open(path: &Path, mode: Mode, memory: Memory) -> Result<Arc<RocksEngine>, EngineError> {
        let flow = FlowControl::new(memory.write_buffer_bytes, true);
        RocksEngine::open_with(path, mode, &options(mode, memory), flow)
    }

    /// Opens an instance without background compaction, so that its files depend only on the calls made.
    pub fn open_uncompacted(dir: &Path, mode: Mode, memory: Memory) -> Result<Arc<RocksEngine>, EngineError> {
        let mut options = options(mode, memory);
        options.set_disable_auto_compactions(true);
        RocksEngine::open_with(dir, mode, &options, FlowControl::new(memory.write_buffer_bytes, false))
    }

    fn open_with(
        path: &Path,
        mode: Mode,
        options: &Options,
        flow: FlowControl,
    ) -> Result<Arc<RocksEngine>, EngineError> {
        let failed = |error: std::io::Error| EngineError::Failed(format!("{}: {error}", path.display()));
        std::fs::create_dir_all(path).map_err(failed)?;
        let lock = wal::InstanceLock::take(path).map_err(failed)?.ok_or_else(|| {
            let path = path.display();
            EngineError::Failed(format!("another process holds {path}; two nodes cannot share a data_dir"))
        })?;
        match mode {
            Mode::Log if wal::lost_the_newest(path) => {
                return Err(damage(path, mode, "its newest write-ahead file is gone"));
            }
            Mode::Log => wal::repair(path, &lock)?,
            Mode::State => wal::refuse_any_record(path)?,
        }
        let db = DB::open(options, path).map_err(|error| refusal(path, mode, &error))?;
        let db = Arc::new(db);
        let large_writes = AtomicUsize::new(0);
        Ok(Arc::new(RocksEngine { db, mode, failed: OnceLock::new(), large_writes, flow, _lock: lock }))
    }

    fn healthy(&self) -> Result<(), EngineError> {
        self.failed.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Remembers the first failure of a write or sync for ever.
    fn sticky(&self, result: Result<(), rocksdb::Error>) -> Result<(), EngineError> {
        result.map_err(|error| self.failed.get_or_init(|| engine_error(&error)).clone())
    }

    fn compact_range(&self, from: Option<&[u8]>, to: Option<&[u8]>) -> Result<(), EngineError> {
        self.healthy()?;
        let mut options = CompactOptions::default();
        // Without this, a file that only moves down a level keeps its deleted keys.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        // Writes would stall if other compactions had to wait.
        options.set_exclusive_manual_compaction(false);
        off_the_scheduler(|| {
            // The flush also ends the write-ahead file.
            self.sticky(self.db.flush())?;
            self.db.compact_range_opt(from, to, &options);
            self.check()
        })
    }

    fn write_with(&self, batch: Batch, sync: bool) -> Result<(), EngineError> {
        self.healthy()?;
        let mut options = WriteOptions::default();
        // Keys of a batch lie near each other: each is looked for from where the last one went.
        options.set_memtable_insert_hint_per_batch(true);
        match self.mode {
            Mode::Log => options.set_sync(sync),
            Mode::State => options.disable_wal(true),
        }
        self.flow.count_write(batch.size_bytes());
        let large = usize::from(batch.size_bytes() >= LARGE_BATCH_BYTES);
        let under_way = self.large_writes.fetch_add(large, Ordering::Relaxed) + large;
        let write = || self.db.write_opt(write_batch(batch), &options);
        let written = if under_way == 0 { write() } else { off_the_scheduler(write) };
        self.large_writes.fetch_sub(large, Ordering::Relaxed);
        self.sticky(written)
    }
}

impl View for RocksEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.healthy()?;
        let found = self.db.get_pinned(key).map_err(|error| engine_error(&error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        self.healthy()?;
        let Some(options) = bounds(from, to) else { return Ok(()) };
        walk(self.db.raw_iterator_opt(options), reverse, visit)
    }
}

impl Engine for RocksEngine {
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.write_with(batch, false)
    }

    fn write_durable(&self, batch: Batch) -> Result<(), EngineError> {
        match self.mode {
            Mode::Log => self.write_with(batch, true),
            Mode::State => {
                self.write_with(batch, false)?;
                self.flush()
            }
        }
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.healthy()?;
        let flushed = match self.mode {
            Mode::Log => self.db.flush_wal(true),
            Mode::State => off_the_scheduler(|| self.db.flush()),
        };
        self.sticky(flushed)
    }

    fn snapshot(&self) -> Arc<dyn View> {
        Arc::new(Pinned::take(&self.db))
    }

    fn compact(&self) -> Result<(), EngineError> {
        self.compact_range(None, None)
    }

    fn compact_between(&self, from: &[u8], to: &[u8]) -> Result<(), EngineError> {
        self.compact_range(Some(from), Some(to))
    }

    fn is_stalled(&self) -> bool {
        match self.mode {
            Mode::Log => flow::figure(&self.db, IS_WRITE_STOPPED) != 0,
            Mode::State => self.flow.is_stalled(&self.db),
        }
    }

    // RocksDB retries failed background work, sometimes forever, which would look like a stall.
    fn check(&self) -> Result<(), EngineError> {
        let failure = match self.db.property_int_value(BACKGROUND_ERRORS) {
            Ok(None | Some(0)) => return self.healthy(),
            Ok(Some(_)) => format!(
                "a RocksDB flush or compaction failed; see {}/LOG for the cause",
                self.db.path().display()
            ),
            Err(error) => error.to_string(),
        };
        Err(self.failed.get_or_init(|| EngineError::Failed(failure)).clone())
    }
}

/// A RocksDB snapshot that owns its database: one that is sent to a slow peer must outlive every borrow.
struct Pinned {
    /// Declared first, so dropped first. Not truly `'static`: it lives as long as `_db`.
    snapshot: Snapshot<'static>,
    _db: Arc<DB>,
}

impl Pinned {
    fn take(db: &Arc<DB>) -> Pinned {
        let db = Arc::clone(db);
        let snapshot = db.snapshot();
        // SAFETY: only the lifetime changes. The snapshot refers to the `DB` inside the `Arc`, whose address
        // is stable; `_db` keeps it alive, is never replaced, and is dropped after `snapshot` as it is
        // declared later. No method returns anything that borrows from `snapshot` for longer than `&self`.
        #[expect(unsafe_code, reason = "the lifetime of a self-reference cannot be written")]
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Pinned { snapshot, _db: db }
    }
}

impl View for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.snapshot.get_pinned(key).map_err(|error| engine_error(&error))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(options) = bounds(from, to) else { return Ok(()) };
        walk(self.snapshot.raw_iterator_opt(options), reverse, visit)
    }
}

fn options(mode: Mode, memory: Memory) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_compression_type(DBCompressionType::None);
    options.set_write_buffer_size(memory.write_buffer_bytes);
    options.set_max_background_jobs(memory.background_jobs.into());
    options.set_max_subcompactions((memory.background_jobs / 2).into());
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_bytes_per_sync(1 << 20);
    // RocksDB's own log files: short, few, and no periodic statistics.
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_hyper_clock_cache(memory.block_cache_bytes, ANY_BLOCK_BYTES));
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    match mode {
        Mode::Log => {
            options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
            // The log has a thread of its own, which RocksDB may stall.
            options.set_max_write_buffer_number(LOG_BUFFERS_MAX);
            options.set_recycle_log_file_num(0);
            options.set_track_and_verify_wals_in_manifest(true);
            options.set_max_total_wal_size(WAL_BYTES_MAX);
        }
        Mode::State => {
            flow::disable_stalls(&mut options);
            options.set_atomic_flush(true);
            // A new key is looked up before it is written. The filter saves searching the whole memtable.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
            table.set_bloom_filter(FILTER_BITS_PER_KEY, false);
            // A lookup that misses the cache then reads one partition of a table's filter, not all of it.
            table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            table.set_partition_filters(true);
            table.set_metadata_block_size(FILTER_PARTITION_BYTES);
            table.set_pin_top_level_index_and_filter(true);
            options.set_target_file_size_base(STATE_FILE_BYTES_MIN);
            options.set_target_file_size_multiplier(STATE_FILE_GROWTH.into());
        }
    }
    options.set_block_based_table_factory(&table);
    options
}

fn write_batch(batch: Batch) -> WriteBatch {
    // Twelve bytes of header, and at most eleven for kind and lengths of an operation.
    let mut ops = WriteBatch::with_capacity_bytes(12 + batch.size_bytes() + 11 * batch.ops().len());
    for op in batch.ops {
        match op {
            Op::Put(key, value) => ops.put(key, value),
            Op::Delete(key) => ops.delete(key),
            Op::DeleteRange(from, to) => ops.delete_range(from, to),
        }
    }
    ops
}

/// Returns the read options for `[from, to)`, or `None` if the range is empty.
fn bounds(from: &[u8], to: &[u8]) -> Option<ReadOptions> {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    if !to.is_empty() {
        if from >= to {
            return None;
        }
        options.set_iterate_upper_bound(to);
    }
    Some(options)
}

fn walk(mut at: DBRawIterator<'_>, reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
    if reverse {
        at.seek_to_last()
    } else {
        at.seek_to_first()
    }
    while let Some((key, value)) = at.item() {
        if visit(key, value).is_break() {
            return Ok(());
        }
        if reverse { at.prev() } else { at.next() }
    }
    // An iterator also ends when it cannot read on: that is not the end of the range.
    at.status().map_err(|error| engine_error(&error))
}

fn engine_error(error: &rocksdb::Error) -> EngineError {
    let text = error.to_string();
    // Also a file that the manifest knows and the directory lacks, or that is shorter than what was synced.
    let damaged = error.kind() == rocksdb::ErrorKind::Corruption
        || ["Corruption", "checksum mismatch", "No such file"].iter().any(|sign| text.contains(sign));
    if damaged { EngineError::Corrupt(text) } else { EngineError::Failed(text) }
}

fn refusal(path: &Path, mode: Mode, error: &rocksdb::Error) -> EngineError {
    match engine_error(error) {
        EngineError::Corrupt(text) => damage(path, mode, &text),
        EngineError::Failed(text) => EngineError::Failed(format!("cannot open {}: {text}", path.display())),
    }
}

fn damage(path: &Path, mode: Mode, error_text: &str) -> EngineError {
    let path = path.display();
    let what = match mode {
        Mode::Log => "the Raft log",
        Mode::State => "the state",
    };
    EngineError::Corrupt(format!(
        "{what} in {path} is damaged ({error_text}). Writes that this node acknowledged may be missing, so \
         it cannot start. {REPLACE}"
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rocksdb::FlushOptions;

    use super::*;
    use crate::engine::conformance::SMALL;

    #[test]
    fn a_pinned_view_outlives_the_engine_it_came_from() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = RocksEngine::open(directory.path(), Mode::State, SMALL).expect("new");
        let write = |value: &'static str| {
            engine.write(Batch::with(|batch| batch.put("key", value))).expect("healthy");
        };
        write("old");
        let view = engine.snapshot();
        write("new");
        drop(engine);
        assert_eq!(view.get(b"key"), Ok(Some(Bytes::from_static(b"old"))));
    }

    #[test]
    fn a_failure_in_the_background_is_found_out_though_nobody_writes() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = RocksEngine::open(directory.path(), Mode::State, SMALL).expect("new");
        engine.write(Batch::with(|batch| batch.put("key", "value"))).expect("healthy");
        assert_eq!(engine.check(), Ok(()));
        std::fs::remove_dir_all(directory.path()).expect("removed");
        let mut background = FlushOptions::default();
        background.set_wait(false);
        engine.db.flush_opt(&background).expect("begun");
        let is_found = || {
            std::thread::sleep(Duration::from_millis(10));
            engine.check().is_err()
        };
        assert!((0..1_000).any(|_| is_found()), "nobody knows");
        assert!(engine.get(b"key").is_err(), "it goes on");
    }
}
