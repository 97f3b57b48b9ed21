//! Promises of the state: atomic applies, snapshots, and crashes at every step of installing one.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use world::{GroupId, UnixMs};

use crate::codec::pb;
use crate::engine::sim::{Faults, SimDisk, SimEngine};
use crate::engine::{Engine, EngineError, View};
use crate::log::{LogStore, LogWriter};
use crate::machine::{At, Machine, PrefixView, Txn};
use crate::state::keys::encode_writes;
use crate::state::{OutgoingSnapshot, SnapshotData, StateSnapshot, StateStore, keys};
use crate::testing::{MemoryView, Sums};
use crate::types::{Entry, LeaderId, LogId, Membership, Proposal};

const GROUP: GroupId = GroupId(5);

fn id(index: u64) -> LogId {
    // Disk 7 of node b1.
    LogId::new(LeaderId::new(2, 0x0101_0000_0000_0007), index)
}

fn add(index: u64, now_ms: u64, sums: &[(impl AsRef<str>, u64)]) -> Entry {
    let commands: Vec<Bytes> = sums.iter().map(|(name, amount)| Sums::add(name.as_ref(), *amount)).collect();
    let proposal = Proposal::pack(now_ms, commands.iter().map(AsRef::as_ref));
    Entry { log_id: id(index), payload: EntryPayload::Normal(proposal) }
}

async fn apply(store: &mut StateStore, entries: Vec<Entry>) {
    let stream = futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
    store.apply(stream).await.expect("healthy");
}

fn open(disk: &SimDisk) -> StateStore {
    StateStore::open(GROUP, SimEngine::open(disk), Sums::default()).expect("opens")
}

/// All sums, the cached total, and the applied index.
type Seen = (Vec<(String, u64)>, u64, Option<u64>);

fn seen(store: &StateStore) -> Seen {
    let handle = store.handle();
    let (view, total) = handle.read(|sums: &Sums, view| (MemoryView::copy_of(view), sums.total()));
    let number = |sum: &Bytes| u64::from_be_bytes(sum.as_ref().try_into().expect("8 bytes"));
    let all = view.iter().map(|(name, sum)| (String::from_utf8_lossy(name).into_owned(), number(sum)));
    let all: Vec<(String, u64)> = all.collect();
    assert_eq!(all.iter().map(|(_, sum)| sum).sum::<u64>(), total, "the cache is off");
    (all, total, handle.applied().map(|id| id.index))
}

async fn build(store: &mut StateStore) -> StateSnapshot {
    let mut builder = store.try_create_snapshot_builder(true).await.expect("always");
    builder.build_snapshot().await.expect("healthy")
}

fn outgoing(data: SnapshotData) -> OutgoingSnapshot {
    match data {
        SnapshotData::Outgoing(outgoing) => outgoing,
        SnapshotData::Incoming(_) => panic!("a snapshot taken here goes out"),
    }
}

fn keys_in(view: &dyn View) -> usize {
    MemoryView::copy_of(view).iter().count()
}

#[tokio::test]
async fn a_run_is_applied_and_the_clock_never_runs_backwards() {
    let mut store = open(&SimDisk::new());
    let membership = Membership::new_with_defaults(vec![BTreeSet::from([257])], []);
    let entries = vec![
        Entry { log_id: id(0), payload: EntryPayload::Membership(membership.clone()) },
        add(1, 50, &[("a", 1), ("b", 2)]),
        Entry { log_id: id(2), payload: EntryPayload::Blank },
        add(3, 40, &[("a", 10)]),
    ];
    apply(&mut store, entries).await;
    assert_eq!(seen(&store), (vec![("a".into(), 11), ("b".into(), 2)], 13, Some(3)));
    assert_eq!(store.handle().now().0, 50);
    let (applied, stored) = store.applied_state().await.expect("known");
    assert_eq!((applied, *stored.log_id()), (Some(id(3)), Some(id(0))));
    assert_eq!(stored.membership(), &membership);
}

#[tokio::test]
async fn entries_that_cannot_be_decoded_are_refused_and_stop_nobody() {
    let mut store = open(&SimDisk::new());
    let entry = |log_id, commands: Bytes| {
        let proposal = Proposal { now_ms: 1, level: 0, commands };
        Entry { log_id, payload: EntryPayload::Normal(proposal) }
    };
    let good = Sums::add("a", 1);
    let commands = |commands: &[&[u8]]| Proposal::pack(1, commands.iter().copied()).commands;
    let no_member = LogId::new(LeaderId::new(2, 7), 0);
    let entries = vec![
        entry(no_member, commands(&[&good])),
        entry(id(1), commands(&[b"nonsense", &good, b""])),
        entry(id(2), Bytes::from_static(&[0, 0, 0, 9, b'a'])),
        add(3, 1, &[("a", 10)]),
    ];
    apply(&mut store, entries).await;
    assert_eq!(seen(&store), (vec![("a".into(), 11)], 11, Some(3)));
}

#[tokio::test]
async fn an_entry_is_not_applied_twice() {
    let mut store = open(&SimDisk::new());
    apply(&mut store, vec![add(1, 1, &[("a", 1)])]).await;
    let again = futures_util::stream::iter([Ok((add(1, 1, &[("a", 1)]), None))]);
    assert!(store.apply(again).await.is_err());
}

#[tokio::test]
async fn a_snapshot_travels_in_pages_goes_on_behind_what_was_kept_and_replaces_the_state() {
    let mut leader = open(&SimDisk::new());
    let sums: Vec<(String, u64)> = (0..100).map(|number| (format!("name{number:03}"), 3)).collect();
    apply(&mut leader, vec![add(0, 70, &sums)]).await;
    let snapshot = build(&mut leader).await;
    let expected = seen(&leader);
    // What is applied meanwhile is not in it.
    apply(&mut leader, vec![add(1, 80, &[("late", 1)])]).await;
    let source = outgoing(snapshot.snapshot);
    for pages in [1, 3, 7] {
        let mut follower = open(&SimDisk::new());
        apply(&mut follower, vec![add(0, 5, &[("old", 9)])]).await;
        let mut staged = follower.handle().stage_snapshot();
        let mut broken = source.clone();
        for _ in 0..pages {
            let page = broken.next_page(200).expect("readable").expect("more than that");
            staged.write_page(page).expect("well formed");
        }
        let kept = staged.position().expect("something arrived");
        let mut again = source.clone();
        let other_key = pb::SnapshotPosition { after: Bytes::from_static(b"n"), ..kept.clone() };
        let one_more = pb::SnapshotPosition { pairs: kept.pairs + 1, ..kept.clone() };
        let fits = [other_key, one_more, kept].map(|kept| again.skip(&kept));
        assert_eq!(fits, [Ok(false), Ok(false), Ok(true)]);
        while let Some(page) = again.next_page(200).expect("readable") {
            staged.write_page(page).expect("in order");
        }
        let (sums, _, _) = seen(&follower);
        assert_eq!(sums, [("old".to_owned(), 9)], "visible before it is installed");
        staged.seal(&again.seal()).expect("both parts together are the snapshot");
        follower.install_snapshot(&snapshot.meta, SnapshotData::Incoming(staged)).await.expect("installed");
        assert_eq!(seen(&follower), expected);
        assert_eq!((follower.handle().now().0, follower.handle().flushed_next().get()), (70, 1));
        let current = follower.get_current_snapshot().await.expect("known").expect("installed");
        assert_eq!(current.meta, snapshot.meta);
    }
}

#[tokio::test]
async fn a_snapshot_that_is_not_what_was_sent_is_refused_and_leaves_nothing() {
    let mut leader = open(&SimDisk::new());
    apply(&mut leader, vec![add(0, 1, &[("a", 1), ("b", 2)])]).await;
    let snapshot = build(&mut leader).await;
    let mut from = outgoing(snapshot.snapshot);
    let page = from.next_page(1 << 20).expect("readable").expect("one page");
    assert_eq!(from.next_page(1 << 20), Ok(None));
    let seal = from.seal();

    let disk = SimDisk::new();
    let mut follower = open(&disk);
    let mut altered = page.to_vec();
    *altered.last_mut().expect("not empty") ^= 1;
    for (pages, sealed) in [
        (vec![Bytes::from(altered)], seal.clone()),
        (vec![], seal.clone()),
        (vec![page.clone()], pb::SnapshotSeal { now_ms: 9, ..seal }),
    ] {
        let mut staged = follower.handle().stage_snapshot();
        for page in pages {
            staged.write_page(page).expect("well formed");
        }
        let error = staged.seal(&sealed).expect_err("not what was sent");
        assert!(error.to_string().contains("does not match its seal"), "{error}");
    }
    let mut staged = follower.handle().stage_snapshot();
    staged.write_page(page.clone()).expect("well formed");
    for (page, expected) in [(page.clone(), "do not ascend"), (page.slice(1..), "lengths do not fit")] {
        let error = staged.write_page(page).expect_err("malformed");
        assert!(error.to_string().contains(expected), "{error}");
    }
    let installed = follower.install_snapshot(&snapshot.meta, SnapshotData::Incoming(staged)).await;
    assert!(installed.is_err(), "it was not sealed");
    assert_eq!(keys_in(&*SimEngine::open(&disk)), 0, "given up, and not cleaned away");
}

#[tokio::test]
async fn a_crash_at_any_step_of_installing_leaves_the_old_state_or_the_new_one() {
    let mut leader = open(&SimDisk::new());
    apply(&mut leader, (0..9).map(|index| add(index, 9, &[("a", 1), ("n", index)])).collect()).await;
    let snapshot = build(&mut leader).await;
    let new = seen(&leader);
    let source = outgoing(snapshot.snapshot);
    let mut outcomes = BTreeSet::new();
    for steps in 0..12 {
        for kept in 0..4 {
            let disk = SimDisk::new();
            let mut follower = open(&disk);
            apply(&mut follower, vec![add(0, 5, &[("old", 9)])]).await;
            let _ = build(&mut follower).await;
            let old = seen(&follower);
            let mut follower = open(&disk);
            disk.set_faults(Faults { steps_left: Some(steps), ..Faults::default() });
            let result =
                follower.install_snapshot(&snapshot.meta, SnapshotData::Outgoing(source.clone())).await;
            drop(follower);
            disk.crash(&mut |below| kept % below);
            disk.set_faults(Faults::default());

            let left = seen(&open(&disk));
            assert!(left == old || left == new, "a mix after {steps} steps: {left:?}");
            assert!(result.is_err() || left == new, "installed, and then lost");
            outcomes.insert(left == new);
            // Whatever was staged is gone after the restart.
            let (sums, _, _) = &left;
            let stale = keys_in(&*SimEngine::open(&disk)) - sums.len();
            assert!(stale <= 3, "{stale} keys besides the state");
        }
    }
    assert_eq!(outcomes.len(), 2, "the crashes did not cover both sides of the switch");
}

#[tokio::test]
async fn a_snapshot_is_not_reported_when_it_could_not_be_flushed() {
    let disk = SimDisk::new();
    let mut store = open(&disk);
    apply(&mut store, vec![add(0, 1, &[("a", 1)])]).await;
    disk.set_faults(Faults { fail_next_sync: true, ..Faults::default() });
    let mut builder = store.try_create_snapshot_builder(true).await.expect("always");
    assert!(builder.build_snapshot().await.is_err());
    assert!(store.get_current_snapshot().await.expect("known").is_none());
    assert_eq!(store.handle().flushed_next().get(), 0);
}

#[tokio::test]
async fn the_log_is_not_purged_beyond_the_flushed_state() {
    let engine = SimEngine::open(&SimDisk::new());
    let writer = LogWriter::start_at_once(engine.clone());
    let mut state = open(&SimDisk::new());
    let mut log = LogStore::open(GROUP, engine, writer).expect("empty");
    log.flushed_next = Some(state.handle().flushed_next());
    let entries: Vec<Entry> = (0..6).map(|index| add(index, 1, &[("a", 1)])).collect();
    log.blocking_append(entries.clone()).await.expect("durable");
    apply(&mut state, entries[..4].to_vec()).await;
    assert!(log.purge(id(3)).await.is_err(), "purged what a power cut would take");
    let _ = build(&mut state).await;
    assert!(log.purge(id(4)).await.is_err(), "purged what was not applied");
    log.purge(id(3)).await.expect("the state holds it durably");
}

#[tokio::test]
async fn a_pinned_state_stays_as_it_was_while_applying_goes_on() {
    let mut store = open(&SimDisk::new());
    apply(&mut store, vec![add(1, 10, &[("a", 1)])]).await;
    let pinned = store.handle().pin();
    let mut announced = store.handle().announcements();
    assert_eq!(*announced.borrow_and_update(), 1);
    apply(&mut store, vec![add(2, 11, &[("a", 2), ("b", 5)])]).await;
    assert!(announced.has_changed().expect("the store is there"), "what was applied was not announced");
    assert_eq!(*announced.borrow(), 2);
    assert_eq!(Sums::sum(&pinned.view(), "a"), Ok(1));
    assert_eq!(keys_in(&pinned.view()), 1);
    assert_eq!(store.handle().view(|view| Sums::sum(view, "a")), Ok(3));
}

/// A machine whose command takes until the test ends it.
struct Slow {
    begun: mpsc::UnboundedSender<()>,
    end: Mutex<std::sync::mpsc::Receiver<()>>,
}

impl Machine for Slow {
    type Command = Bytes;

    fn restore(&mut self, _view: &dyn View) -> Result<(), EngineError> {
        Ok(())
    }

    fn decode(command: &Bytes) -> Result<Bytes, String> {
        Ok(command.clone())
    }

    fn takes_long(_command: &Bytes) -> bool {
        true
    }

    fn refusal(_reason: &str) -> Bytes {
        Bytes::new()
    }

    fn carry_out(&mut self, txn: &mut Txn<'_>, _at: At, command: Bytes) -> Result<Bytes, EngineError> {
        txn.put(command, Bytes::new());
        self.begun.send(()).expect("the test waits for it");
        let ended = self.end.get_mut().recv_timeout(Duration::from_secs(10));
        ended.expect("the test cannot go on while a command is applied");
        Ok(Bytes::new())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_long_command_holds_up_neither_other_tasks_nor_reads() {
    let (begun, mut has_begun) = mpsc::unbounded_channel();
    let (end, ends) = std::sync::mpsc::channel();
    let machine = Slow { begun, end: Mutex::new(ends) };
    let mut store = StateStore::open(GROUP, SimEngine::open(&SimDisk::new()), machine).expect("opens");
    let handle = store.handle();
    let proposal = Proposal::pack(1, std::iter::once(b"k".as_slice()));
    let entry = Entry { log_id: id(1), payload: EntryPayload::Normal(proposal) };
    let applying = tokio::spawn(async move { apply(&mut store, vec![entry]).await });
    has_begun.recv().await.expect("it is applied");
    assert_eq!((handle.view(keys_in), keys_in(&handle.pin().view())), (0, 0), "the state before it");
    tokio::spawn(async {}).await.expect("the only worker has handed on what else there is to do");
    end.send(()).expect("it waits for this");
    applying.await.expect("it was ended in time");
    assert_eq!(handle.view(keys_in), 1);
}

#[test]
fn very_many_keys_are_deleted_as_one_range_and_what_is_written_later_stays() {
    let number = |number: usize| Bytes::from(format!("{number:06}"));
    let engine = SimEngine::open(&SimDisk::new());
    let prefix = keys::state(GROUP, keys::GENERATION_FIRST);
    let empty = MemoryView::default();
    let mut txn = Txn::new(&empty);
    (0..=10_001).for_each(|key| txn.put(number(key), ""));
    engine.write(encode_writes(&prefix, txn.into_writes())).expect("healthy");

    let view = PrefixView::new(&*engine, prefix.clone());
    let mut txn = Txn::new(&view);
    txn.put(number(5), "before");
    txn.delete_range(number(1), number(10_001));
    txn.put(number(7), "later");
    let batch = encode_writes(&prefix, txn.into_writes());
    assert_eq!(batch.ops().len(), 2, "one range and one pair");
    engine.write(batch).expect("healthy");
    let left: Vec<Bytes> = MemoryView::copy_of(&view).iter().map(|(key, _)| key.clone()).collect();
    assert_eq!(left, [0, 7, 10_001].map(number));
}

/// A machine that joins the commands of an entry into one key. The command `new` needs level 1.
#[derive(Default)]
struct Joiner(Vec<u8>);

impl Machine for Joiner {
    type Command = Bytes;

    fn restore(&mut self, _view: &dyn View) -> Result<(), EngineError> {
        Ok(())
    }

    fn decode(command: &Bytes) -> Result<Bytes, String> {
        Ok(command.clone())
    }

    fn level(command: &Bytes) -> u32 {
        u32::from(command.starts_with(b"new"))
    }

    fn refusal(_reason: &str) -> Bytes {
        Bytes::new()
    }

    fn carry_out(&mut self, _txn: &mut Txn<'_>, _at: At, command: Bytes) -> Result<Bytes, EngineError> {
        self.0.extend_from_slice(&command);
        Ok(Bytes::new())
    }

    fn end_entry(&mut self, txn: &mut Txn<'_>) -> Result<(), EngineError> {
        txn.put(std::mem::take(&mut self.0), Bytes::new());
        Ok(())
    }
}

fn open_joiner() -> StateStore {
    StateStore::open(GROUP, SimEngine::open(&SimDisk::new()), Joiner::default()).expect("opens")
}

#[tokio::test]
async fn each_entry_of_a_run_ends_by_itself() {
    let mut store = open_joiner();
    let state = store.handle();
    let entry = |index, commands: [&'static str; 2]| {
        let proposal = state.pack(UnixMs(1), &commands.map(Bytes::from));
        Entry { log_id: id(index), payload: EntryPayload::Normal(proposal) }
    };
    apply(&mut store, vec![entry(1, ["a", "b"]), entry(2, ["c", "d"])]).await;
    let keys: Vec<Bytes> = state.view(MemoryView::copy_of).iter().map(|(key, _)| key.clone()).collect();
    assert_eq!(keys, ["ab", "cd"]);
}

#[test]
fn a_proposal_has_the_highest_level_of_its_commands() {
    let state = open_joiner().handle();
    assert_eq!(state.pack(UnixMs(1), &["old", "old"].map(Bytes::from)).level, 0);
    assert_eq!(state.pack(UnixMs(1), &["old", "new", "old"].map(Bytes::from)).level, 1);
}
