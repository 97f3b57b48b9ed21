//! Runs a simulated node on real RocksDB files, in a temporary directory.
//!
//! ```text
//!   disk-3/0  <- RocksDB, opened, written and synced by the simulating thread
//!      |  crash: the files of a kill; after a power cut write-ahead files end where the last sync ended,
//!      v         perhaps with a part of the batch behind it
//!   disk-3/1  <- RocksDB, opened by the next process
//! ```
//!
//! The dead process may still close its instance, but only in the old directory, which is never read again.
//!
//! Invariant: reads and crash images depend only on the calls made. Compaction is off and no memtable fills
//! up, so RocksDB's threads decide nothing. Paths are relative, so the trace does not depend on the machine.
//!
//! Not here: bit rot, because RocksDB rereads blocks at unpredictable times, and lost tables, because RocksDB
//! syncs a table before its manifest names it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use admin::error::{Context, ErrorKind, OpError};
use bytes::Bytes;
use parking_lot::Mutex;
use replica::engine::rocks::{Memory, Mode, RocksEngine};
use replica::engine::sim::Faults;
use replica::engine::{Batch, Engine, EngineError, View, Visit};

use super::backend::{EngineBackend, EngineDisk};

/// Larger than the log of any run, because another thread writes a full memtable.
const LOG_MEMORY: Memory =
    Memory { write_buffer_bytes: 16 << 20, block_cache_bytes: 8 << 20, background_jobs: 2 };
/// Larger than the state of any run.
const STATE_MEMORY: Memory =
    Memory { write_buffer_bytes: 64 << 20, block_cache_bytes: 8 << 20, background_jobs: 2 };
/// File that names the manifest in force.
const CURRENT: &str = "CURRENT";
const WORKS: &str = "the disk of the simulating machine works";

/// Directory of a run; the process's working directory once it is entered.
#[derive(Debug)]
pub struct Scratch {
    /// Start of the disks' paths: empty once the directory is entered.
    base: PathBuf,
    disks: AtomicU64,
}

impl Scratch {
    /// Returns a new path for a run's directory, in `/dev/shm` if that exists.
    pub fn place() -> PathBuf {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let shared = PathBuf::from("/dev/shm");
        let parent = if shared.is_dir() { shared } else { std::env::temp_dir() };
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        parent.join(format!("hongbao-sim-{}-{number}", std::process::id()))
    }

    /// Creates the directory and makes it the working directory. The parent process removes it.
    pub(crate) fn enter(path: PathBuf) -> Result<Arc<Scratch>, OpError> {
        fs::create_dir(&path).context(ErrorKind::Other, format!("creating {}", path.display()))?;
        std::env::set_current_dir(&path).context(ErrorKind::Other, format!("entering {}", path.display()))?;
        Ok(Arc::new(Scratch { base: PathBuf::new(), disks: AtomicU64::new(0) }))
    }
}

/// Directory that outlives the processes which open it.
#[derive(Clone)]
pub struct RocksDisk {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    scratch: Arc<Scratch>,
    mode: Mode,
    place: PathBuf,
    /// Number of crashes. An engine of an earlier life is a dead process.
    life: u32,
    process: Weak<RocksEngine>,
    /// First failure of the process, which gets no further.
    failed: Option<EngineError>,
    /// Length of each write-ahead file at the last sync.
    synced: BTreeMap<String, u64>,
    /// File and its length after each batch since then.
    unsynced: Vec<(String, u64)>,
    written_bytes: u64,
    faults: Faults,
}

impl RocksDisk {
    pub fn new(scratch: &Arc<Scratch>, mode: Mode) -> RocksDisk {
        let inner = Inner {
            scratch: Arc::clone(scratch),
            mode,
            place: scratch.base.join(format!("disk-{}", scratch.disks.fetch_add(1, Ordering::Relaxed))),
            life: 0,
            process: Weak::new(),
            failed: None,
            synced: BTreeMap::new(),
            unsynced: Vec::new(),
            written_bytes: 0,
            faults: Faults::default(),
        };
        RocksDisk { inner: Arc::new(Mutex::new(inner)) }
    }
}

impl EngineDisk for RocksDisk {
    fn blank(&self) -> EngineBackend {
        let inner = self.inner.lock();
        Arc::new(RocksDisk::new(&inner.scratch, inner.mode))
    }

    fn image(&self) -> EngineBackend {
        let inner = self.inner.lock();
        let copy = RocksDisk::new(&inner.scratch, inner.mode);
        inner.copy_to(&copy.inner.lock().dir(), &inner.kept(0, &mut |_| 0)).expect(WORKS);
        Arc::new(copy)
    }

    fn set_faults(&self, faults: Faults) {
        self.inner.lock().faults = faults;
    }

    /// Keeps `draw(n)` unsynced batches of a log and part of the next. A state reverts to its last flush.
    fn crash(&self, draw: &mut dyn FnMut(usize) -> usize) -> usize {
        let mut inner = self.inner.lock();
        let unsynced = inner.unsynced.len();
        let (kept, lost) = match inner.mode {
            Mode::State => (0, unsynced),
            Mode::Log => {
                let kept = draw(unsynced + 1);
                (kept, unsynced - kept)
            }
        };
        let lengths = inner.kept(kept, draw);
        inner.copy_to(&inner.place.join((inner.life + 1).to_string()), &lengths).expect(WORKS);
        inner.life += 1;
        inner.unsynced.clear();
        inner.process = Weak::new();
        lost
    }

    fn truncate(&self, draw: &mut dyn FnMut(usize) -> usize) -> Option<bool> {
        let path = self.inner.lock().dir().join(CURRENT);
        let Ok(content) = fs::read(&path) else { return Some(false) };
        let kept = draw(content.len().max(1));
        fs::write(&path, &content[..kept]).expect(WORKS);
        Some(true)
    }

    fn view(&self) -> Option<Arc<dyn View>> {
        self.inner.lock().process.upgrade().map(|engine| engine as Arc<dyn View>)
    }

    fn open(&self, _: Mode) -> Result<Arc<dyn Engine>, EngineError> {
        let mut inner = self.inner.lock();
        for dead in 0..inner.life {
            // There may have been none, or it was removed before.
            let _ = fs::remove_dir_all(inner.place.join(dead.to_string()));
        }
        let memory = if inner.mode == Mode::Log { LOG_MEMORY } else { STATE_MEMORY };
        let engine = RocksEngine::open_uncompacted(&inner.dir(), inner.mode, memory)?;
        inner.process = Arc::downgrade(&engine);
        inner.failed = None;
        // What it read is in a table by now.
        inner.unsynced.clear();
        inner.synced = wals(&inner.dir());
        let disk = self.clone();
        let life = inner.life;
        Ok(Arc::new(Process { disk, life, engine }))
    }
}

impl Inner {
    fn dir(&self) -> PathBuf {
        self.place.join(self.life.to_string())
    }

    /// Returns the length of each write-ahead file if `batches` unsynced batches and part of the next
    /// survive.
    fn kept(&self, batches: usize, draw: &mut dyn FnMut(usize) -> usize) -> BTreeMap<String, u64> {
        let mut lengths = self.synced.clone();
        for (name, length) in &self.unsynced[..batches] {
            lengths.insert(name.clone(), *length);
        }
        if self.mode == Mode::Log
            && let Some((name, length)) = self.unsynced.get(batches)
        {
            let whole = lengths.entry(name.clone()).or_default();
            let part = usize::try_from(length.saturating_sub(*whole)).unwrap_or(0);
            *whole += draw(part.max(1)) as u64;
        }
        lengths
    }

    /// Copies the directory, with write-ahead files cut to these lengths.
    fn copy_to(&self, to: &Path, lengths: &BTreeMap<String, u64>) -> io::Result<()> {
        let from = self.dir();
        let Ok(files) = fs::read_dir(&from) else { return Ok(()) };
        fs::create_dir_all(to)?;
        for file in files {
            let name = file?.file_name().to_string_lossy().into_owned();
            // Locks, and what RocksDB writes about its work.
            if name == "LOCK" || name == "HELD" || name.starts_with("LOG") {
                continue;
            }
            let source = from.join(&name);
            let copy = to.join(&name);
            // A table never changes.
            let is_table = name.ends_with(".sst");
            let copied =
                if is_table { fs::hard_link(&source, &copy) } else { fs::copy(&source, &copy).map(drop) };
            match copied {
                // RocksDB removes what it does not need any more when it likes.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                copied => copied?,
            }
            if is_wal(&name) {
                let file = fs::OpenOptions::new().write(true).open(&copy)?;
                let kept = lengths.get(&name).copied().unwrap_or(0);
                file.set_len(kept.min(file.metadata()?.len()))?;
            }
        }
        Ok(())
    }

    /// Returns the newest write-ahead file and its length.
    fn end(&self) -> (String, u64) {
        wals(&self.dir()).pop_last().unwrap_or_default()
    }
}

fn is_wal(name: &str) -> bool {
    name.ends_with(".log")
}

/// Returns the write-ahead files and their lengths.
fn wals(dir: &Path) -> BTreeMap<String, u64> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let length =
        |file: fs::DirEntry| Some((file.file_name().into_string().ok()?, file.metadata().ok()?.len()));
    files.filter_map(length).filter(|(name, _)| is_wal(name)).collect()
}

struct Process {
    disk: RocksDisk,
    life: u32,
    engine: Arc<RocksEngine>,
}

impl Process {
    /// Runs `act` unless this process has failed or crashed; remembers a failure.
    fn run<T>(&self, act: impl FnOnce(&mut Inner) -> Result<T, EngineError>) -> Result<T, EngineError> {
        let mut inner = self.disk.inner.lock();
        if inner.life != self.life {
            return Err(EngineError::Failed("this process crashed".to_owned()));
        }
        if let Some(error) = &inner.failed {
            return Err(error.clone());
        }
        let result = act(&mut inner);
        inner.failed = result.as_ref().err().cloned();
        result
    }

    fn stage(&self, inner: &mut Inner, batch: Batch) -> Result<(), EngineError> {
        let bytes = inner.written_bytes + batch.size_bytes() as u64;
        if inner.faults.full_after_bytes.is_some_and(|limit| bytes > limit) {
            return Err(EngineError::Failed("no space left on device".to_owned()));
        }
        self.engine.write(batch)?;
        inner.written_bytes = bytes;
        let end = if inner.mode == Mode::Log { inner.end() } else { Default::default() };
        inner.unsynced.push(end);
        Ok(())
    }

    fn sync(&self, inner: &mut Inner) -> Result<(), EngineError> {
        if inner.faults.ignore_syncs {
            return Ok(());
        }
        if std::mem::take(&mut inner.faults.fail_next_sync) {
            // What was written stays where a kill leaves it, and only there.
            return Err(EngineError::Failed("sync: input/output error".to_owned()));
        }
        self.engine.flush()?;
        inner.unsynced.clear();
        inner.synced = wals(&inner.dir());
        Ok(())
    }
}

impl View for Process {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.run(|_| Ok(()))?;
        self.engine.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        self.run(|_| Ok(()))?;
        self.engine.scan(from, to, reverse, visit)
    }
}

impl Engine for Process {
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.run(|inner| self.stage(inner, batch))
    }

    fn write_durable(&self, batch: Batch) -> Result<(), EngineError> {
        self.run(|inner| {
            self.stage(inner, batch)?;
            self.sync(inner)
        })
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.run(|inner| self.sync(inner))
    }

    fn snapshot(&self) -> Arc<dyn View> {
        self.engine.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_disk(mode: Mode, test: impl FnOnce(RocksDisk)) {
        let path = Scratch::place();
        fs::create_dir(&path).expect("a directory of our own");
        let scratch = Scratch { base: path.clone(), disks: AtomicU64::new(0) };
        test(RocksDisk::new(&Arc::new(scratch), mode));
        let _ = fs::remove_dir_all(&path);
    }

    fn put(number: u8) -> Batch {
        let mut batch = Batch::new();
        batch.put(vec![number], vec![number; 100]);
        batch
    }

    /// Returns the keys that a new process finds.
    fn found(disk: &dyn EngineDisk) -> Vec<u8> {
        let engine = disk.open(Mode::Log).expect("what is left opens");
        let mut keys = Vec::new();
        let scanned = engine.scan(&[], &[], false, &mut |key, _| {
            keys.push(key[0]);
            std::ops::ControlFlow::Continue(())
        });
        scanned.expect("healthy");
        keys
    }

    /// Writes 1 and syncs, then writes 2, 3 and 4.
    fn four(disk: &RocksDisk) -> Arc<dyn Engine> {
        let engine = disk.open(Mode::Log).expect("empty");
        engine.write_durable(put(1)).expect("healthy");
        for number in 2..=4 {
            engine.write(put(number)).expect("healthy");
        }
        engine
    }

    #[test]
    fn a_crash_leaves_what_was_synced_and_of_a_log_a_part_of_the_rest() {
        let check = |mode, draws: &[usize], lost: usize, kept: &[u8]| {
            with_disk(mode, |disk| {
                let _dead = four(&disk);
                let mut draws = draws.iter();
                assert_eq!(disk.crash(&mut |n| (n - 1).min(*draws.next().expect("a draw"))), lost);
                assert_eq!(found(&disk), kept);
            });
        };
        // A kill takes nothing of a log.
        check(Mode::Log, &[usize::MAX], 0, &[1, 2, 3, 4]);
        check(Mode::Log, &[0, 0], 3, &[1]);
        // One batch is whole, and so much of the next, of which nothing is read.
        for torn in [1, 20, 100] {
            check(Mode::Log, &[1, torn], 2, &[1, 2]);
        }
        check(Mode::State, &[], 3, &[1]);
    }

    #[test]
    fn a_process_that_died_changes_nothing_any_more() {
        with_disk(Mode::Log, |disk| {
            let dead = four(&disk);
            disk.crash(&mut |n| n - 1);
            assert!(dead.write_durable(put(5)).is_err());
            assert!(dead.get(&[1]).is_err());
            drop(dead);
            assert_eq!(found(&disk), [1, 2, 3, 4]);
        });
    }

    #[test]
    fn a_sync_that_fails_ends_the_process_and_a_power_cut_takes_what_it_was_to_sync() {
        with_disk(Mode::Log, |disk| {
            let engine = four(&disk);
            disk.set_faults(Faults { fail_next_sync: true, ..Faults::default() });
            assert!(engine.flush().is_err());
            assert!(engine.flush().is_err());
            assert!(engine.write(put(5)).is_err());
            disk.crash(&mut |_| 0);
            assert_eq!(found(&disk), [1]);
        });
    }

    #[test]
    fn an_image_is_what_could_not_be_lost_and_a_file_cut_short_is_refused() {
        with_disk(Mode::Log, |disk| {
            let _process = four(&disk);
            let image = disk.image();
            assert_eq!(found(&*image), [1]);
            image.crash(&mut |n| n - 1);
            assert_eq!(image.truncate(&mut |n| n / 2), Some(true));
            assert!(matches!(image.open(Mode::Log).err(), Some(EngineError::Corrupt(_))));
            assert_eq!(disk.blank().truncate(&mut |n| n - 1), Some(false), "an empty disk has no files");
        });
    }
}
