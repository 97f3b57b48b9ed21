//! Tests of the log: group commit, acknowledgement after durability, reads, and openraft's storage suite.
//! Damage to any one file of a real log must be rejected or lose nothing.
//!
//! Not here: crashes. `tests/crash` covers them on real files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftLogReader, StorageError};
use tempfile::TempDir;
use tokio::sync::{Semaphore, oneshot};
use world::GroupId;

use crate::engine::conformance::SMALL;
use crate::engine::rocks::{Mode, RocksEngine};
use crate::engine::sim::{Faults, SimDisk, SimEngine};
use crate::engine::{Batch, Engine, EngineError};
use crate::log::keys;
use crate::log::{LogStore, LogWriter, Pause};
use crate::state::StateStore;
use crate::testing::{Sums, copy_image};
use crate::types::{Entry, LeaderId, LogId, Proposal, TypeConfig, Vote};

const GROUP: GroupId = GroupId(3);

fn id(index: u64) -> LogId {
    LogId::new(LeaderId::new(1, 257), index)
}

fn entry(index: u64, text: &str) -> Entry {
    let proposal = Proposal::pack(index, [text.as_bytes()].into_iter());
    Entry { log_id: id(index), payload: EntryPayload::Normal(proposal) }
}

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId::new(term, 257), committed: false }
}

/// Syncs pass one by one, each when the test says so.
fn gate() -> (Pause, Arc<Semaphore>) {
    let gate = Arc::new(Semaphore::new(0));
    let shared = Arc::clone(&gate);
    let pause: Pause = Arc::new(move || {
        let gate = Arc::clone(&shared);
        Box::pin(async move { gate.acquire().await.expect("open").forget() })
    });
    (pause, gate)
}

/// Opens the group's log as a new process does. Syncs take no time.
fn open(disk: &SimDisk) -> (Arc<SimEngine>, LogWriter, LogStore) {
    let engine = SimEngine::open(disk);
    let writer = LogWriter::start_at_once(engine.clone());
    let store = LogStore::open(GROUP, engine.clone(), writer.clone()).expect("sound");
    (engine, writer, store)
}

async fn settle() {
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
}

type Flushed = oneshot::Receiver<Result<(), std::io::Error>>;

async fn append(store: &mut LogStore, entries: Vec<Entry>) -> Flushed {
    let (sender, receiver) = TypeConfig::oneshot();
    store.append(entries, IOFlushed::signal(sender)).await.expect("accepted");
    receiver
}

#[tokio::test]
async fn appends_of_all_groups_that_wait_share_one_sync() {
    let disk = SimDisk::new();
    let engine = SimEngine::open(&disk);
    let (pause, gate) = gate();
    let writer = LogWriter::start_task(engine.clone(), pause);
    let mut stores: Vec<LogStore> = (0..5)
        .map(|group| LogStore::open(GroupId(group), engine.clone(), writer.clone()).expect("empty"))
        .collect();

    let first = append(&mut stores[0], vec![entry(0, "first")]).await;
    settle().await;
    let mut waiting = Vec::new();
    for store in &mut stores[1..] {
        for index in 0..10 {
            waiting.push(append(store, vec![entry(index, "later")]).await);
        }
    }
    gate.add_permits(1);
    first.await.expect("fired").expect("durable");
    settle().await;
    assert!(waiting.iter_mut().all(|flushed| flushed.try_recv().is_err()), "acknowledged early");
    gate.add_permits(1);
    settle().await;
    for mut flushed in waiting {
        flushed.try_recv().expect("one sync was enough for all that waited").expect("durable");
    }
    assert_eq!(disk.usage().syncs, 2);
}

#[tokio::test]
async fn after_a_failed_sync_nothing_is_acknowledged_any_more() {
    let disk = SimDisk::new();
    let (_, _, mut store) = open(&disk);
    disk.set_faults(Faults { fail_next_sync: true, ..Faults::default() });
    for index in 0..3 {
        let flushed = append(&mut store, vec![entry(index, "x")]).await;
        assert!(flushed.await.expect("fired").is_err(), "entry {index} was acknowledged");
    }
    assert!(store.save_vote(&vote(1)).await.is_err());
    assert!(store.truncate_after(None).await.is_err());
}

#[tokio::test]
async fn what_left_the_cache_is_read_from_the_engine_without_a_hole() {
    let (_, _, mut store) = open(&SimDisk::new());
    store.cache_bytes_max = 100;
    for index in 0..50 {
        store.blocking_append([entry(index, "twelve bytes")]).await.expect("durable");
    }
    let mut reader = store.get_log_reader().await;
    assert!(reader.shared.tail.lock().base() > 40, "nothing was evicted");
    for (from, to) in [(0, 50), (0, 10), (40, 50), (49, 50), (30, 30), (45, 99)] {
        let entries = reader.try_get_log_entries(from..to).await.expect("no hole");
        let indexes: Vec<u64> = entries.iter().map(RaftEntry::index).collect();
        assert_eq!(indexes, (from..to.min(50)).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn the_cache_does_not_keep_the_buffer_that_a_small_entry_arrived_in() {
    let (_, _, mut store) = open(&SimDisk::new());
    let buffer = bytes::Bytes::from(vec![0; 16 << 10]);
    let payload = EntryPayload::Normal(Proposal { now_ms: 0, level: 0, commands: buffer.slice(..100) });
    store.blocking_append([Entry { payload, ..entry(0, "") }]).await.expect("durable");
    assert!(buffer.is_unique());
}

#[tokio::test]
async fn one_limited_read_is_bounded_by_bytes_and_never_empty() {
    // From the engine, from both, and from the cache.
    for cache_bytes_max in [0, 2 << 20, 8 << 20] {
        let (_, _, mut store) = open(&SimDisk::new());
        store.cache_bytes_max = cache_bytes_max;
        let large = "x".repeat(600 << 10);
        for index in 0..6 {
            store.blocking_append([entry(index, &large)]).await.expect("durable");
        }
        let mut reader = store.get_log_reader().await;
        let mut next = 0;
        while next < 6 {
            let page = reader.limited_get_log_entries(next, 6).await.expect("readable");
            assert!((1..=2).contains(&page.len()), "{} large entries in one page", page.len());
            next += page.len() as u64;
        }
        let whole = {
            use futures_util::TryStreamExt;
            let stream = reader.entries_stream(1..).await;
            stream.map_ok(|entry| entry.index()).try_collect::<Vec<_>>().await.expect("readable")
        };
        assert_eq!(whole, [1, 2, 3, 4, 5]);
    }
}

/// A power cut can tear one round only: none is written without a durable point.
#[tokio::test]
async fn a_commit_position_makes_no_round_of_its_own_but_the_last() {
    let disk = SimDisk::new();
    let (engine, writer, mut store) = open(&disk);
    store.blocking_append((0..3).map(|index| entry(index, "x"))).await.expect("durable");
    let syncs = disk.usage().syncs;
    let on_disk = async || {
        settle().await;
        let mut again = LogStore::open(GROUP, engine.clone(), writer.clone()).expect("sound");
        again.read_committed().await.expect("known")
    };
    store.save_committed(Some(id(1))).await.expect("queued");
    assert_eq!((on_disk().await, disk.usage().syncs), (None, syncs), "written on its own");
    store.save_vote(&vote(2)).await.expect("saved");
    assert_eq!((on_disk().await, disk.usage().syncs), (Some(id(1)), syncs + 1));
    store.save_committed(Some(id(2))).await.expect("queued");
    writer.stop();
    assert_eq!((on_disk().await, disk.usage().syncs), (Some(id(2)), syncs + 2), "lost at the end");
}

#[tokio::test]
async fn a_log_reopens_where_it_stood() {
    let (engine, writer, mut store) = open(&SimDisk::new());
    store.blocking_append((0..10).map(|index| entry(index, "x"))).await.expect("durable");
    store.purge(id(3)).await.expect("purged");
    store.save_committed(Some(id(6))).await.expect("queued");
    store.save_vote(&vote(2)).await.expect("saved");

    let mut again = LogStore::open(GROUP, engine.clone(), writer.clone()).expect("sound");
    let found = again.get_log_state().await.expect("known");
    assert_eq!((found.last_purged_log_id, found.last_log_id), (Some(id(3)), Some(id(9))));
    assert_eq!(again.read_committed().await.expect("known"), Some(id(6)));
    let mut reader = again.get_log_reader().await;
    assert_eq!(reader.read_vote().await.expect("known"), Some(vote(2)));
    assert_eq!(reader.try_get_log_entries(..).await.expect("no hole").len(), 6);

    // Another group in the same engine sees none of it.
    let mut other = LogStore::open(GroupId(4), engine, writer).expect("empty");
    assert_eq!(other.get_log_state().await.expect("known").last_log_id, None);
}

#[tokio::test]
async fn a_log_with_a_flipped_bit_or_a_hole_is_refused_before_anything_is_promised_on_it() {
    for place in 0..=10 {
        let disk = SimDisk::new();
        let (engine, writer, mut store) = open(&disk);
        store.blocking_append((0..10).map(|index| entry(index, "x"))).await.expect("durable");
        let expected = if place < 10 {
            // The first draw chooses the entry, the second the bit.
            disk.rot(&mut |below| if below == 10 { place } else { below - 1 }).expect("something is stored");
            "corrupt"
        } else {
            engine.write(Batch::with(|batch| batch.delete(keys::entry(GROUP, 5).to_vec()))).expect("healthy");
            "entry 5 is missing"
        };
        let Err(error) = LogStore::open(GROUP, engine, writer) else { panic!("{place} was not seen") };
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_stopped_writer_refuses_and_says_so() {
    let engine = SimEngine::open(&SimDisk::new());
    let writer = LogWriter::start_thread(engine.clone()).expect("a thread");
    let mut store = LogStore::open(GROUP, engine, writer.clone()).expect("empty");
    let flushed = append(&mut store, vec![entry(0, "x")]).await;
    writer.stop();
    flushed.await.expect("fired").expect("what was queued before is finished");
    let error = store.save_vote(&vote(1)).await.expect_err("stopped");
    assert!(error.to_string().contains("stopped"), "{error}");
}

#[tokio::test]
async fn a_bootstrap_vote_is_given_to_one_founder_only_and_survives_a_power_cut() {
    let disk = SimDisk::new();
    let (_, _, store) = open(&disk);
    let vote = store.bootstrap_vote();
    assert_eq!(vote.given(), Ok(None));
    assert_eq!(vote.give(7).await.expect("kept"), 7);
    assert_eq!(vote.give(8).await.expect("kept"), 7, "given twice");
    disk.crash(&mut |_| 0);
    let (_, _, store) = open(&disk);
    assert_eq!(store.bootstrap_vote().give(8).await.expect("kept"), 7, "the vote was forgotten");
}

struct OnNew(fn(&Path, Mode) -> Arc<dyn Engine>);

/// Waits for the writer's thread. If that closed RocksDB while the process exits, the process would be aborted.
struct CaseGuard {
    writer: LogWriter,
    _directory: TempDir,
}

impl Drop for CaseGuard {
    fn drop(&mut self) {
        self.writer.stop();
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateStore, CaseGuard> for OnNew {
    async fn build(&self) -> Result<(CaseGuard, LogStore, StateStore), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().expect("a directory");
        let [log, state] = [Mode::Log, Mode::State].map(|mode| (self.0)(directory.path(), mode));
        let writer = LogWriter::start_thread(Arc::clone(&log)).expect("a thread");
        let log = LogStore::open(GROUP, log, writer.clone()).expect("an empty log");
        let state = StateStore::open(GROUP, state, Sums::default()).expect("an empty state");
        Ok((CaseGuard { writer, _directory: directory }, log, state))
    }
}

#[tokio::test]
async fn openrafts_suite_passes_on_the_simulated_engine() {
    Suite::test_all(OnNew(|_, _| SimEngine::open(&SimDisk::new()))).await.expect("the suite passes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_suite_passes_on_rocksdb() {
    let open = |directory: &Path, mode: Mode| -> Arc<dyn Engine> {
        RocksEngine::open(&directory.join(format!("{mode:?}")), mode, SMALL).expect("a new instance")
    };
    Suite::test_all(OnNew(open)).await.expect("the suite passes");
}

const ENTRIES: u64 = 300;

#[derive(Clone, Copy, Debug)]
enum Damage {
    Deleted,
    CutInHalf,
    Emptied,
    Flipped,
    PutBack,
}

fn write_ahead_files(dir: &Path) -> usize {
    let files = std::fs::read_dir(dir).expect("readable").flatten();
    files.filter(|file| file.path().extension().is_some_and(|end| end == "log")).count()
}

/// Writes the entries `from..to` and a vote, and waits until most of them have moved into tables.
async fn fill(dir: &Path, from: u64, to: u64) {
    let engine = RocksEngine::open(dir, Mode::Log, SMALL).expect("opens");
    let writer = LogWriter::start_thread(engine.clone()).expect("a thread");
    let mut store = LogStore::open(GROUP, engine.clone(), writer.clone()).expect("sound");
    let text = "x".repeat(900);
    for index in (from..to).step_by(10) {
        let entries = (index..index + 10).map(|index| entry(index, &text));
        store.blocking_append(entries).await.expect("durable");
    }
    store.save_vote(&vote(to)).await.expect("durable");
    let moved = async {
        while write_ahead_files(dir) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), moved).await.expect("RocksDB flushes what is full");
    writer.stop();
}

/// Opens what is left and reads all of it, as a node does at start.
async fn read(dir: &Path) -> Result<(u64, u64), EngineError> {
    let engine = RocksEngine::open(dir, Mode::Log, SMALL)?;
    let writer = LogWriter::start_thread(engine.clone())?;
    let opened = LogStore::open(GROUP, engine, writer.clone());
    if opened.is_err() {
        // Until its thread has ended the engine is open, and removes files by their names when it closes.
        writer.stop();
    }
    let mut store = opened?;
    let mut reader = store.get_log_reader().await;
    let entries = reader.try_get_log_entries(..).await.expect("what was verified reads again");
    let voted = reader.read_vote().await.expect("known").map_or(0, |vote| vote.leader_id.term);
    writer.stop();
    Ok((entries.len() as u64, voted))
}

/// Does something to a file; returns false if that leaves it as it was.
fn damage(file: &Path, older: &Path, kind: Damage) -> bool {
    let before = std::fs::read(file).expect("there");
    let mut after = before.clone();
    match kind {
        Damage::Deleted => {
            std::fs::remove_file(file).expect("removed");
            return true;
        }
        Damage::CutInHalf => after.truncate(before.len() / 2),
        Damage::Emptied => after.clear(),
        Damage::Flipped => after.iter_mut().skip(before.len() / 2).take(1).for_each(|byte| *byte ^= 4),
        Damage::PutBack => after = std::fs::read(older).unwrap_or(after),
    }
    std::fs::write(file, &after).expect("written");
    after != before
}

/// A lost end of the newest write-ahead file looks like a torn tail. `host::check_ends` finds it if the state
/// has been flushed beyond it; otherwise nothing does (docs/design/replication.md).
fn looks_like_a_torn_tail(name: &str, newest_wal: &str, kind: Damage) -> bool {
    name == newest_wal && matches!(kind, Damage::CutInHalf | Damage::Emptied | Damage::PutBack)
}

#[tokio::test]
async fn no_damage_to_any_one_file_of_the_log_makes_acknowledged_entries_vanish_in_silence() {
    let home = tempfile::tempdir().expect("a directory");
    let [live, older, whole, image] = ["live", "older", "whole", "image"].map(|name| home.path().join(name));
    fill(&live, 0, ENTRIES / 2).await;
    copy_image(&live, &older);
    fill(&live, ENTRIES / 2, ENTRIES).await;
    copy_image(&live, &whole);
    let files = std::fs::read_dir(&whole).expect("readable").flatten();
    let names: BTreeSet<String> = files.filter_map(|file| file.file_name().into_string().ok()).collect();
    let newest_wal = names.iter().filter(|name| name.ends_with(".log")).max().expect("a WAL").clone();
    assert!(names.iter().filter(|name| name.ends_with(".sst")).count() > 1, "no tables: {names:?}");
    let mut refused = 0;
    for name in &names {
        for kind in [Damage::Deleted, Damage::CutInHalf, Damage::Emptied, Damage::Flipped, Damage::PutBack] {
            if looks_like_a_torn_tail(name, &newest_wal, kind) {
                continue;
            }
            let _ = std::fs::remove_dir_all(&image);
            copy_image(&whole, &image);
            if !damage(&image.join(name), &older.join(name), kind) {
                continue;
            }
            match read(&image).await {
                Ok(found) => assert_eq!(found, (ENTRIES, ENTRIES), "{name} {kind:?}: less than was written"),
                Err(error) => {
                    let text = error.to_string();
                    assert!(text.contains("image"), "{name} {kind:?}: the place is missing: {text}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused >= 8, "only {refused} damages were refused");
    assert_eq!(read(&whole).await, Ok((ENTRIES, ENTRIES)));
}
