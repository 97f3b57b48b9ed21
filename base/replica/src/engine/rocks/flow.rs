//! Flow control for the state's engine, in place of RocksDB's write stalls.
//!
//! RocksDB puts a writer to sleep while its flushes or compactions lag. Here that writer would be a worker of the
//! runtime, with a group's lock. So RocksDB's stalls are switched off, and writers ask before they take the lock.
//! The thresholds are those at which RocksDB would stop writes.
//!
//! Invariant: only what background work removes by itself counts. The active memtable does not, because only the
//! next write retires it.

use std::sync::atomic::{AtomicUsize, Ordering};

use rocksdb::properties::{
    CUR_SIZE_ACTIVE_MEM_TABLE, CUR_SIZE_ALL_MEM_TABLES, ESTIMATE_PENDING_COMPACTION_BYTES, PropName,
    num_files_at_level,
};
use rocksdb::{DB, Options};

/// Full memtables that may wait for their flush, beside the active one.
const UNFLUSHED_BUFFERS_MAX: u64 = 3;
const LEVEL_0_FILES_MAX: u64 = 36;
const UNCOMPACTED_BYTES_MAX: u64 = 256 << 30;
/// Times that the lag is measured while one memtable fills. Measuring takes RocksDB's central mutex.
const LOOKS_PER_BUFFER: usize = 16;
/// A count of memtables or files that is never reached.
const UNLIMITED: i32 = 1 << 20;

/// Switches RocksDB's own delays and stops off.
pub(super) fn disable_stalls(options: &mut Options) {
    options.set_max_write_buffer_number(UNLIMITED);
    options.set_level_zero_slowdown_writes_trigger(UNLIMITED);
    options.set_level_zero_stop_writes_trigger(UNLIMITED);
    options.set_soft_pending_compaction_bytes_limit(0);
    options.set_hard_pending_compaction_bytes_limit(0);
}

/// The judge of whether an engine's background work keeps up with its writes.
pub(super) struct FlowControl {
    write_buffer_bytes: usize,
    /// False if nothing compacts in the background, so that waiting for it would never end.
    compacts: bool,
    /// Bytes that may be written before the lag is measured again.
    credit_bytes: AtomicUsize,
}

impl FlowControl {
    pub(super) fn new(write_buffer_bytes: usize, compacts: bool) -> FlowControl {
        FlowControl { write_buffer_bytes, compacts, credit_bytes: AtomicUsize::new(0) }
    }

    pub(super) fn count_write(&self, bytes: usize) {
        let spend = |credit: usize| (credit > 0).then(|| credit.saturating_sub(bytes));
        // Fails only if no credit is left.
        let _ = self.credit_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend);
    }

    pub(super) fn is_stalled(&self, db: &DB) -> bool {
        if self.credit_bytes.load(Ordering::Relaxed) > 0 {
            return false;
        }
        if self.flushes_lag(db) || (self.compacts && compactions_lag(db)) {
            return true;
        }
        self.credit_bytes.store(self.write_buffer_bytes / LOOKS_PER_BUFFER, Ordering::Relaxed);
        false
    }

    fn flushes_lag(&self, db: &DB) -> bool {
        let all = figure(db, CUR_SIZE_ALL_MEM_TABLES);
        let unflushed = all.saturating_sub(figure(db, CUR_SIZE_ACTIVE_MEM_TABLE));
        unflushed >= UNFLUSHED_BUFFERS_MAX * self.write_buffer_bytes as u64
    }
}

fn compactions_lag(db: &DB) -> bool {
    figure(db, &num_files_at_level(0)) >= LEVEL_0_FILES_MAX
        || figure(db, ESTIMATE_PENDING_COMPACTION_BYTES) >= UNCOMPACTED_BYTES_MAX
}

/// Reads a numeric property. RocksDB answers these from memory, and fails only for an unknown name.
pub(super) fn figure(db: &DB, name: &PropName) -> u64 {
    db.property_int_value(name).ok().flatten().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rocksdb::Env;

    use crate::engine::conformance::SMALL;
    use crate::engine::rocks::{Mode, RocksEngine, options};
    use crate::engine::{Batch, Engine};

    use super::*;

    fn write(engine: &RocksEngine, number: u64) {
        let batch = Batch::with(|batch| batch.put(number.to_be_bytes().to_vec(), vec![7; 8 << 10]));
        engine.write(batch).expect("healthy");
    }

    /// The threads that flush belong to the process, so this test runs in a process of its own.
    #[test]
    fn writes_return_while_nothing_is_flushed_and_the_engine_reports_the_stall() {
        const ALONE: &str = "HONGBAO_TEST_ALONE";
        if std::env::var_os(ALONE).is_none() {
            let name = std::thread::current().name().expect("a test has a name").to_owned();
            let mut alone = std::process::Command::new(std::env::current_exe().expect("this program"));
            let output = alone.args(["--exact", &name]).env(ALONE, "1").output().expect("it starts");
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(said.contains("1 passed"), "{said}");
            return;
        }
        let directory = tempfile::tempdir().expect("a directory");
        let engine = RocksEngine::open(directory.path(), Mode::State, SMALL).expect("new");
        let mut threads = Env::new().expect("the default environment");
        threads.set_high_priority_background_threads(0);
        threads.set_background_threads(0);
        std::thread::sleep(Duration::from_millis(200));
        assert!(!engine.is_stalled());

        // Twelve memtables. With its own stalls, RocksDB would block in the fourth.
        (0..96).for_each(|number| write(&engine, number));
        assert!(engine.is_stalled());

        threads.set_high_priority_background_threads(1);
        threads.set_background_threads(1);
        let has_recovered = || {
            std::thread::sleep(Duration::from_millis(10));
            !engine.is_stalled()
        };
        assert!((0..6_000).any(|_| has_recovered()));
    }

    #[test]
    fn files_that_wait_for_compaction_are_a_stall() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut options = options(Mode::State, SMALL);
        options.set_disable_auto_compactions(true);
        let flow = FlowControl::new(SMALL.write_buffer_bytes, true);
        let engine = RocksEngine::open_with(directory.path(), Mode::State, &options, flow).expect("new");
        for _ in 0..LEVEL_0_FILES_MAX {
            assert!(!engine.is_stalled());
            write(&engine, 1);
            engine.flush().expect("healthy");
        }
        assert!(engine.is_stalled());
        engine.compact().expect("healthy");
        assert!(!engine.is_stalled());
    }
}
