//! The process that is killed. Three groups write log and state as Raft does, and report what is durable.
//!
//! Each [`Line`] is one write to the pipe, so it arrives whole or not at all.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder};
use rand::RngExt;
use replica::engine::rocks::{Memory, Mode, RocksEngine};
use replica::engine::{Batch, Engine, EngineError, View, Visit};
use replica::log::{LogStore, LogWriter};
use replica::state::StateStore;
use replica::testing::Sums;
use replica::types::{Entry, LeaderId, LogId, Proposal, TypeConfig, Vote};
use world::GroupId;
use world::rng::{Seed, Stream};

use crate::model::{Line, Op};

pub const GROUPS: u32 = 3;
pub const LOG: &str = "log";

/// Disk 7 of node b1.
const LEADER: u64 = 0x0101_0000_0000_0007;
/// Small, so that memtables are flushed and files are compacted all the time.
const MEMORY: Memory =
    Memory { write_buffer_bytes: 96 << 10, block_cache_bytes: 1 << 20, background_jobs: 2 };

fn say(mut out: &File, line: &Line) {
    let line = serde_json::to_string(line).expect("plain fields");
    // The parent may have gone; then nothing is checked any more.
    let _ = out.write_all(format!("@{line}\n").as_bytes());
}

/// RocksDB that says after every durable point how much of its write-ahead log is synced.
struct Told {
    inner: Arc<RocksEngine>,
    dir: PathBuf,
    out: Arc<File>,
}

pub fn wals(dir: &Path) -> BTreeMap<String, u64> {
    let files = std::fs::read_dir(dir).expect("readable").flatten();
    let files = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
    files
        .filter_map(|file| Some((file.file_name().into_string().ok()?, file.metadata().ok()?.len())))
        .collect()
}

impl View for Told {
    fn get(&self, key: &[u8]) -> Result<Option<bytes::Bytes>, EngineError> {
        self.inner.get(key)
    }
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        self.inner.scan(from, to, reverse, visit)
    }
}

impl Engine for Told {
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.inner.write(batch)
    }
    fn write_durable(&self, batch: Batch) -> Result<(), EngineError> {
        // Files that are there now and grow meanwhile grow by this batch alone: there is one writer.
        self.inner.write_durable(batch)?;
        say(&self.out, &Line::Synced(wals(&self.dir)));
        Ok(())
    }
    fn flush(&self) -> Result<(), EngineError> {
        unreachable!("a writer with a thread of its own has no use for it")
    }
    fn snapshot(&self) -> Arc<dyn View> {
        self.inner.snapshot()
    }
}

pub fn open_engines(dir: &Path) -> Result<(Arc<RocksEngine>, Arc<dyn Engine>), EngineError> {
    std::fs::create_dir_all(dir).expect("a directory");
    let log = RocksEngine::open(&dir.join(LOG), Mode::Log, MEMORY)?;
    let state = RocksEngine::open(&dir.join("state"), Mode::State, MEMORY)?;
    Ok((log, state))
}

fn log_id(index: u64, term: u64) -> LogId {
    LogId::new(LeaderId::new(term, LEADER), index)
}

/// The one entry that can stand at an index in a term.
pub fn entry(group: u32, index: u64, term: u64) -> Entry {
    let mut chance = Seed::from_number(index).stream(term << 8 | u64::from(group));
    let mut commands = Vec::new();
    for _ in 0..chance.random_range(1..40u32) {
        let name = format!("k{:03}", chance.random_range(0..200u32));
        commands.push(Sums::add(&name, chance.random_range(0..1 << 40)));
    }
    let proposal = Proposal::pack(index, commands.iter().map(AsRef::as_ref));
    Entry { log_id: log_id(index, term), payload: EntryPayload::Normal(proposal) }
}

struct Driver {
    group: u32,
    log: LogStore,
    state: StateStore,
    chance: Stream,
    out: Arc<File>,
    sequence: u64,
    next: u64,
    term: u64,
    applied_next: u64,
    flushed_next: u64,
    purged_next: u64,
}

/// Works for `life`, or until it is killed.
pub fn run(dir: &Path, seed: u64, life: Duration) {
    let stdout = std::io::stdout().as_fd().try_clone_to_owned().expect("a descriptor");
    let out = Arc::new(File::from(stdout));
    // The test harness has begun a line of its own.
    let _ = (&*out).write_all(b"\n");
    let (inner, state) = open_engines(dir).expect("what a crash leaves opens");
    let log: Arc<dyn Engine> = Arc::new(Told { inner, dir: dir.join(LOG), out: Arc::clone(&out) });
    let writer = LogWriter::start_thread(Arc::clone(&log)).expect("a thread");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let mut drivers = tokio::task::JoinSet::new();
        for group in 0..GROUPS {
            let log = LogStore::open(GroupId(group), Arc::clone(&log), writer.clone()).expect("sound");
            let state = StateStore::open(GroupId(group), Arc::clone(&state), Sums::default()).expect("sound");
            let chance = Seed::from_number(seed).stream(u64::from(group));
            drivers.spawn(Driver::new(group, log, state, chance, Arc::clone(&out)).await.work(life));
        }
        say(&out, &Line::Ready);
        while let Some(ended) = drivers.join_next().await {
            ended.expect("a driver that does not panic");
        }
    });
    writer.stop();
}

impl Driver {
    async fn new(group: u32, mut log: LogStore, state: StateStore, chance: Stream, out: Arc<File>) -> Driver {
        log.flushed_next = Some(state.handle().flushed_next());
        log.cache_bytes_max = 8 << 10;
        let found = log.get_log_state().await.expect("known");
        let vote = log.get_log_reader().await.read_vote().await.expect("known");
        let applied_next = state.handle().applied().map_or(0, |id| id.index + 1);
        Driver {
            group,
            next: found.last_log_id.map_or(0, |id| id.index + 1),
            term: vote.map_or(0, |vote| vote.leader_id.term),
            purged_next: found.last_purged_log_id.map_or(0, |id| id.index + 1),
            log,
            state,
            chance,
            out,
            sequence: 0,
            applied_next,
            flushed_next: applied_next,
        }
    }

    async fn work(mut self, life: Duration) {
        let started = tokio::time::Instant::now();
        self.vote().await;
        while started.elapsed() < life {
            match self.chance.random_range(0..100u32) {
                0..60 => self.append().await,
                60..80 => self.apply().await,
                80..86 => self.vote().await,
                86..91 => self.cut().await,
                91..96 => self.flush().await,
                _ => self.purge().await,
            }
        }
        // Leaves no purge unacknowledged.
        self.vote().await;
    }

    fn begin(&mut self, op: Op) -> u64 {
        self.sequence += 1;
        say(&self.out, &Line::Begin { group: self.group, sequence: self.sequence, op });
        self.sequence
    }

    fn done(&self, sequence: u64) {
        say(&self.out, &Line::Done { group: self.group, sequence });
    }

    /// Several appends under way at once, as from a leader with a window.
    async fn append(&mut self) {
        let mut waiting = Vec::new();
        for _ in 0..self.chance.random_range(1..6u32) {
            let count = self.chance.random_range(1..5u64);
            let first = self.next;
            let sequence = self.begin(Op::Append { first, count, term: self.term });
            let entries = (first..first + count).map(|index| entry(self.group, index, self.term));
            let (sender, flushed) = TypeConfig::oneshot();
            let entries: Vec<Entry> = entries.collect();
            self.log.append(entries, IOFlushed::signal(sender)).await.expect("accepted");
            self.next += count;
            waiting.push((sequence, flushed));
        }
        for (sequence, flushed) in waiting {
            flushed.await.expect("fired").expect("durable");
            self.done(sequence);
        }
        if self.next > 0 {
            self.log.save_committed(Some(log_id(self.next - 1, self.term))).await.expect("queued");
        }
    }

    async fn vote(&mut self) {
        self.term += 1;
        let sequence = self.begin(Op::Vote { term: self.term });
        let vote = Vote { leader_id: LeaderId::new(self.term, LEADER), committed: false };
        self.log.save_vote(&vote).await.expect("saved");
        self.done(sequence);
    }

    /// A new leader's log differs from some index on; nothing that was applied does.
    async fn cut(&mut self) {
        let lowest = self.applied_next.max(self.purged_next);
        if self.next <= lowest + 1 {
            return;
        }
        self.vote().await;
        let keep_next = self.chance.random_range(lowest.max(1)..self.next);
        let last = keep_next - 1;
        let mut reader = self.log.get_log_reader().await;
        let Some(kept) = reader.try_get_log_entries(last..keep_next).await.expect("no hole").pop() else {
            return;
        };
        let sequence = self.begin(Op::Cut { last });
        self.log.truncate_after(Some(kept.log_id)).await.expect("cut");
        self.next = keep_next;
        self.done(sequence);
    }

    async fn apply(&mut self) {
        let to = self.next.min(self.applied_next + self.chance.random_range(1..30u64));
        if to <= self.applied_next {
            return;
        }
        let mut reader = self.log.get_log_reader().await;
        let entries = reader.try_get_log_entries(self.applied_next..to).await.expect("no hole");
        let stream = futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        self.state.apply(stream).await.expect("applied");
        self.applied_next = to;
    }

    async fn flush(&mut self) {
        self.state.get_snapshot_builder().await.build_snapshot().await.expect("flushed");
        self.flushed_next = self.applied_next;
        say(&self.out, &Line::Flushed { group: self.group, next: self.flushed_next });
    }

    async fn purge(&mut self) {
        if self.flushed_next <= self.purged_next {
            return;
        }
        let upto = self.chance.random_range(self.purged_next..self.flushed_next);
        let mut reader = self.log.get_log_reader().await;
        let Some(purged) = reader.try_get_log_entries(upto..upto + 1).await.expect("no hole").pop() else {
            return;
        };
        // A purge does not wait for its sync. The next acknowledged write covers it.
        self.begin(Op::Purge { upto });
        self.log.purge(purged.log_id).await.expect("purged");
        self.purged_next = upto + 1;
    }
}
