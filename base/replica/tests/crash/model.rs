//! Compares what the child reported with what is on disk.
//!
//! Invariant: for each group, the disk holds every acknowledged write and a prefix of the started ones, each
//! complete.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use replica::engine::Engine;
use replica::log::{LogStore, LogWriter};
use replica::machine::Machine;
use replica::state::StateStore;
use replica::testing::{MemoryView, Sums};
use replica::types::Entry;
use serde::{Deserialize, Serialize};
use world::GroupId;

use crate::child::{GROUPS, LOG, entry, open_engines, wals};

/// One change of a group's log. `Cut` takes everything after `last`, `Purge` everything up to `upto`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Op {
    Append { first: u64, count: u64, term: u64 },
    Vote { term: u64 },
    Cut { last: u64 },
    Purge { upto: u64 },
}

/// A line that the child says. `Done`: the operation is durable, as the log says; `Flushed`: so is the state
/// below `next`; `Synced`: lengths of the write-ahead files after a durable point, before anybody hears of it.
#[derive(Serialize, Deserialize)]
pub enum Line {
    Ready,
    Begin { group: u32, sequence: u64, op: Op },
    Done { group: u32, sequence: u64 },
    Flushed { group: u32, next: u64 },
    Synced(BTreeMap<String, u64>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The term of every entry there ever was and was not cut off; purged ones included.
    terms: BTreeMap<u64, u64>,
    purged: Option<u64>,
    vote: u64,
}

impl Log {
    fn apply(&mut self, op: Op) {
        match op {
            Op::Append { first, count, term } => {
                assert_eq!(self.last().map_or(0, |last| last + 1), first, "the child appended with a hole");
                self.terms.extend((first..first + count).map(|index| (index, term)));
            }
            Op::Vote { term } => self.vote = term,
            Op::Cut { last } => drop(self.terms.split_off(&(last + 1))),
            Op::Purge { upto } => self.purged = Some(upto),
        }
    }

    fn last(&self) -> Option<u64> {
        self.terms.last_key_value().map(|(index, _)| *index)
    }

    /// Returns the part that the disk can show.
    fn visible(&self) -> Visible {
        let first = self.purged.map_or(0, |purged| purged + 1);
        (self.terms.range(first..).map(|(index, term)| (*index, *term)).collect(), self.purged, self.vote)
    }
}

#[derive(Debug, Default)]
struct Group {
    log: Log,
    begun: VecDeque<(u64, Op)>,
    /// The state was flushed with everything below this applied.
    flushed_next: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub appends: u64,
    /// Operations that were begun, not acknowledged, and there all the same.
    pub begun_and_there: u64,
    /// Ends that were not synced and not cut off as a whole.
    pub tears: u64,
    pub zeroed: u64,
    /// Tails full of garbage that were refused, and opened when they were trimmed.
    pub refused_and_trimmed: u64,
    /// Bytes of write-ahead log that power cuts took or tore.
    pub cut_bytes: u64,
}

#[derive(Default)]
pub struct Cluster {
    groups: BTreeMap<u32, Group>,
    /// Lengths of the write-ahead files at the last durable point.
    pub synced: BTreeMap<String, u64>,
    pub counts: Counts,
}

impl Cluster {
    /// Takes down a line of the child; returns true if it says that it is ready.
    pub fn hear(&mut self, line: &str) -> bool {
        let Some(line) = line.strip_prefix('@') else { return false };
        match serde_json::from_str(line).expect("a line is whole") {
            Line::Ready => return true,
            Line::Begin { group, sequence, op } => {
                self.groups.entry(group).or_default().begun.push_back((sequence, op));
            }
            Line::Done { group, sequence } => self.acknowledge(group, sequence),
            Line::Flushed { group, next } => self.groups.entry(group).or_default().flushed_next = next,
            Line::Synced(files) => self.synced = files,
        }
        false
    }

    fn acknowledge(&mut self, group: u32, sequence: u64) {
        let group = self.groups.get_mut(&group).expect("a group that began something");
        // With it everything is durable that was queued before.
        loop {
            let (number, op) = group.begun.pop_front().expect("what is acknowledged was begun");
            group.log.apply(op);
            self.counts.appends += u64::from(matches!(op, Op::Append { .. }));
            if number == sequence {
                return;
            }
        }
    }

    /// Compares with what is on disk, and goes on from there.
    pub fn check(&mut self, dir: &Path, when: &str) {
        let (log, state) = open_engines(dir).unwrap_or_else(|error| panic!("{when}: does not open: {error}"));
        let log: Arc<dyn Engine> = log;
        let writer = LogWriter::start_thread(Arc::clone(&log)).expect("a thread");
        for number in 0..GROUPS {
            let group = self.groups.entry(number).or_default();
            let found = read_log(number, &log, &writer, when);
            let begun: Vec<Op> = group.begun.drain(..).map(|(_, op)| op).collect();
            let mut log = group.log.clone();
            let mut under_way = begun.iter();
            while log.visible() != found {
                let Some(op) = under_way.next() else {
                    panic!(
                        "{when}: group {number} holds {found:?}\nacknowledged was {:?}\nunder way {begun:?}",
                        group.log.visible()
                    )
                };
                log.apply(*op);
                self.counts.begun_and_there += 1;
            }
            group.log = log;
            check_state(number, group, &state, when);
        }
        writer.stop();
        drop((log, state));
        // What was read and lies there still is there to stay.
        self.synced = wals(&dir.join(LOG));
    }
}

type Visible = (BTreeMap<u64, u64>, Option<u64>, u64);

/// Reads all of a group's log; every entry must be the one that was written under its index and term.
fn read_log(number: u32, engine: &Arc<dyn Engine>, writer: &LogWriter, when: &str) -> Visible {
    let store = LogStore::open(GroupId(number), Arc::clone(engine), writer.clone());
    let mut store = store.unwrap_or_else(|error| panic!("{when}: group {number}: {error}"));
    futures_util::FutureExt::now_or_never(async {
        let state = store.get_log_state().await.expect("known");
        let mut reader = store.get_log_reader().await;
        let vote = reader.read_vote().await.expect("known").map_or(0, |vote| vote.leader_id.term);
        let entries: Vec<Entry> = reader.try_get_log_entries(..).await.expect("no hole");
        let mut terms = BTreeMap::new();
        for found in entries {
            let index = found.log_id.index;
            let term = found.log_id.leader_id.term;
            assert_eq!(found, entry(number, index, term), "{when}: group {number}, entry {index}");
            terms.insert(index, term);
        }
        (terms, state.last_purged_log_id.map(|id| id.index), vote)
    })
    .expect("reading waits for nothing")
}

/// The state is what the entries up to some index make of it: at least those that were flushed.
fn check_state(number: u32, group: &Group, engine: &Arc<dyn Engine>, when: &str) {
    let store = StateStore::open(GroupId(number), Arc::clone(engine), Sums::default());
    let handle = store.unwrap_or_else(|error| panic!("{when}: group {number}: {error}")).handle();
    let applied_next = handle.applied().map_or(0, |id| id.index + 1);
    let flushed_next = group.flushed_next;
    let log_next = group.log.last().map_or(0, |last| last + 1);
    assert!(
        (flushed_next..=log_next).contains(&applied_next),
        "{when}: group {number}: flushed below {flushed_next}, logged below {log_next}, there is {applied_next}"
    );
    let mut sums: BTreeMap<Bytes, u64> = BTreeMap::new();
    for (index, term) in group.log.terms.range(..applied_next) {
        let EntryPayload::Normal(proposal) = entry(number, *index, *term).payload else { continue };
        for command in proposal.commands() {
            let (amount, name) = Sums::decode(&command.expect("framed")).expect("an addition");
            let sum = sums.entry(name).or_default();
            *sum = sum.wrapping_add(amount);
        }
    }
    let found = handle.view(MemoryView::copy_of);
    let number_of = |sum: &Bytes| u64::from_be_bytes(sum.as_ref().try_into().expect("eight bytes"));
    let found: BTreeMap<Bytes, u64> =
        found.iter().map(|(name, sum)| (name.clone(), number_of(sum))).collect();
    assert_eq!(found, sums, "{when}: group {number}: the state is not that of index {applied_next}");
}
