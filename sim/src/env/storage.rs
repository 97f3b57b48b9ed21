//! A node's engines, on storage that outlives the process. The seed decides how long each sync takes.
//!
//! Invariant: a log entry becomes durable only after a delay, so a crash during the delay loses it. The delay
//! often exceeds a network round trip, which exposes any acknowledgement that does not wait for the sync.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin::error::{ErrorKind, OpError};
use node::process::disk_probe::DiskMeasurement;
use node::process::storage::Storage;
use parking_lot::Mutex;
use rand::RngExt;
use replica::engine::EngineError;
use replica::engine::rocks::Mode;
use replica::engine::sim::SimDisk;
use replica::host::Engines;
use replica::identity::{LOG_DIR, STATE_DIR};
use replica::log::LogWriter;
use world::Clock;
use world::rng::Stream;

use super::backend::EngineBackend;
use super::rocks::{RocksDisk, Scratch};

/// Size that a simulated disk reports. What a run stores is too little to count.
const DISK_BYTES: u64 = 100 << 30;

#[derive(Clone, Copy, Debug)]
pub struct SyncTimes {
    pub min_ms: u64,
    pub max_ms: u64,
    /// One sync in this many stalls...
    pub stall_one_in: u32,
    /// ...for up to this long.
    pub stall_ms: u64,
}

struct Pace {
    times: SyncTimes,
    /// Added to every sync while the disk is slow.
    slower_by_ms: u64,
    /// True while the flushes of the state lag.
    is_stalled: bool,
    chance: Stream,
}

#[derive(Clone)]
pub struct SimStorage {
    pub log: EngineBackend,
    pub state: EngineBackend,
    /// Error that opening returns after a file was damaged.
    broken: Arc<Mutex<Option<String>>>,
    pace: Arc<Mutex<Pace>>,
}

impl SimStorage {
    pub fn new(times: SyncTimes, chance: Stream, scratch: Option<&Arc<Scratch>>) -> SimStorage {
        assert!(times.min_ms <= times.max_ms, "times that can be drawn: {times:?}");
        assert!(times.stall_one_in > 0, "times that can be drawn: {times:?}");
        let pace = Arc::new(Mutex::new(Pace { times, slower_by_ms: 0, is_stalled: false, chance }));
        let empty = |mode| -> EngineBackend {
            match scratch {
                None => Arc::new(SimDisk::new()),
                Some(scratch) => Arc::new(RocksDisk::new(scratch, mode)),
            }
        };
        SimStorage { log: empty(Mode::Log), state: empty(Mode::State), broken: Arc::default(), pace }
    }

    /// Returns engines on other storage, with the same sync times.
    pub fn on(&self, log: EngineBackend, state: EngineBackend) -> SimStorage {
        SimStorage { log, state, broken: Arc::default(), pace: Arc::clone(&self.pace) }
    }

    /// Truncates a file of the log or the state so that the engine cannot open; returns false if there is no
    /// file. In-memory engines have no files, so they imitate RocksDB's error.
    pub(crate) fn break_file(&self, of: &str, draw: &mut dyn FnMut(usize) -> usize) -> bool {
        let disk = if of == LOG_DIR { &self.log } else { &self.state };
        disk.truncate(draw).unwrap_or_else(|| {
            let reason = format!("opening {of}: Corruption: a file is shorter than the manifest says");
            *self.broken.lock() = Some(reason);
            true
        })
    }

    pub(crate) fn slow_down(&self, by_ms: u64) {
        self.pace.lock().slower_by_ms = by_ms;
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.pace.lock().is_stalled = is_stalled;
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.pace.lock().is_stalled
    }

    /// Cuts the power of both engines; returns the number of lost batches. What survives is drawn
    /// for each, so the state may come back older or newer than the log.
    pub fn crash(&self, draw: &mut dyn FnMut(usize) -> usize) -> usize {
        self.state.crash(draw) + self.log.crash(draw)
    }
}

impl Pace {
    fn next(&mut self) -> Duration {
        let SyncTimes { min_ms, max_ms, stall_one_in, stall_ms } = self.times;
        let mut pause_ms = self.chance.random_range(min_ms..=max_ms) + self.slower_by_ms;
        if self.chance.random_ratio(1, stall_one_in) {
            pause_ms += self.chance.random_range(0..=stall_ms);
        }
        Duration::from_millis(pause_ms)
    }
}

impl Storage for SimStorage {
    fn open(&self, _data_dir: &Path) -> Result<Engines, OpError> {
        if let Some(reason) = &*self.broken.lock() {
            return Err(OpError::new(ErrorKind::Other, reason.clone()));
        }
        let refused = |of: &'static str| {
            move |error: EngineError| {
                OpError::new(ErrorKind::Other, format!("opening {of}: {error}")).with_cause(error)
            }
        };
        let log = self.log.open(Mode::Log).map_err(refused(LOG_DIR))?;
        let state = self.state.open(Mode::State).map_err(refused(STATE_DIR))?;
        let pace = Arc::clone(&self.pace);
        let pause = Arc::new(move || {
            let pause = pace.lock().next();
            Box::pin(tokio::time::sleep(pause)) as std::pin::Pin<Box<dyn Future<Output = ()> + Send>>
        });
        let log_writer = LogWriter::start_task(log.clone(), pause);
        Ok(Engines { log, log_writer, state })
    }

    /// Reports the median sync. It draws none, so that measuring does not change the syncs that follow.
    fn measure(&self, _data_dir: &Path, _clock: &dyn Clock) -> Result<DiskMeasurement, OpError> {
        let pace = self.pace.lock();
        let sync_ms = pace.times.min_ms.midpoint(pace.times.max_ms) + pace.slower_by_ms;
        Ok(DiskMeasurement {
            bytes: DISK_BYTES,
            free_bytes: DISK_BYTES,
            sync: Duration::from_millis(sync_ms),
        })
    }
}
