//! One group's log, as openraft writes it.
//!
//! Invariant: entries are readable when `append` returns, and are acknowledged once they are durable. The log
//! has no holes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::Instant;
use world::GroupId;
use world::mutant::{Mutant, armed};

use crate::codec::{self, pb};
use crate::engine::{Batch, Engine, EngineError, View, scan};
use crate::log::keys::{self, Kind};
use crate::log::reader::{self, LogReader, Shared};
use crate::log::tail::Tail;
use crate::log::vote_write::{StoredVote, VoteWrite};
use crate::log::writer::LogWriter;
use crate::types::{Entry, LogId, TypeConfig, Vote};
use crate::watermark::{DurableNext, FlushedNext};

/// Bytes of durable entries kept in memory per group, so that replication rarely reads the disk.
const CACHE_BYTES_MAX: usize = 8 << 20;

pub struct LogStore {
    shared: Arc<Shared>,
    writer: LogWriter,
    pub(crate) durable_next: DurableNext,
    /// Purges beyond what the state engine holds durably are refused: a power cut would lose those entries.
    pub flushed_next: Option<FlushedNext>,
    pub cache_bytes_max: usize,
    pub(crate) vote_writes: watch::Sender<VoteWrite>,
    /// The index after the entry that was last appended.
    pub(crate) appended_next: watch::Sender<u64>,
}

impl LogStore {
    /// Reads the group's log and opens it for writing through `writer`, which must write to the same engine.
    pub fn open(group: GroupId, engine: Arc<dyn Engine>, writer: LogWriter) -> Result<LogStore, EngineError> {
        let tail = recover(group, &*engine)?;
        let durable_next = Arc::new(AtomicU64::new(tail.next()));
        let shared = Arc::new(Shared { group, engine, tail: Mutex::new(tail) });
        Ok(LogStore {
            shared,
            writer,
            durable_next,
            flushed_next: None,
            cache_bytes_max: CACHE_BYTES_MAX,
            vote_writes: watch::Sender::default(),
            appended_next: watch::Sender::default(),
        })
    }

    pub(crate) fn bootstrap_vote(&self) -> BootstrapVote {
        BootstrapVote {
            shared: Arc::clone(&self.shared),
            writer: self.writer.clone(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn reader(&self) -> LogReader {
        LogReader { shared: Arc::clone(&self.shared) }
    }

    pub(crate) fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        let tail = self.shared.tail.lock();
        (tail.purged, tail.last)
    }

    /// Encodes entries with one buffer for all keys and one for all values. Returns each value's size as well.
    fn encode(&self, entries: &[Entry]) -> (Batch, Vec<usize>) {
        let mut batch = Batch::with_capacity(entries.len());
        let mut sizes = Vec::with_capacity(entries.len());
        let mut keys = BytesMut::with_capacity(entries.len() * keys::KEY_LEN);
        let mut values = BytesMut::new();
        for entry in entries {
            keys.extend_from_slice(&keys::entry(self.shared.group, entry.index()));
            codec::store_into(&codec::entry_to_pb(entry), &mut values);
            sizes.push(values.len());
            batch.put(keys.split().freeze(), values.split().freeze());
        }
        (batch, sizes)
    }

    fn delete_entries(&self, range: &std::ops::Range<u64>) -> Batch {
        let [from, to] = [range.start, range.end].map(|index| keys::entry(self.shared.group, index).to_vec());
        Batch::with(|batch| batch.delete_range(from, to))
    }

    /// Queues a batch, after which the log ends before index `next`. Calls `done` when the batch is durable.
    fn submit(
        &self,
        batch: Batch,
        next: u64,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let durable_next = Arc::clone(&self.durable_next);
        let done = move |outcome: io::Result<()>| {
            if outcome.is_ok() {
                durable_next.store(next, Ordering::Release);
            }
            done(outcome);
        };
        self.writer.submit(batch, Some(Box::new(done)))
    }

    fn check_purge(&self, upto: &LogId) -> io::Result<()> {
        let Some(flushed_next) = &self.flushed_next else { return Ok(()) };
        let flushed_next = flushed_next.get();
        if upto.index < flushed_next {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "purge up to {upto} refused: the state is durable only below index {flushed_next}"
        )))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let tail = self.shared.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let batch = put_single(self.shared.group, Kind::Vote, &codec::vote_to_pb(vote));
        let began = Instant::now();
        self.vote_writes.send_replace(VoteWrite::Syncing);
        if armed(Mutant::VoteNotDurable) {
            self.writer.submit(batch, None)?;
        } else {
            self.writer.write(batch, None).await?;
        }
        self.shared.tail.lock().vote = Some(*vote);
        let stored =
            StoredVote { term: vote.leader_id.term, has_leader: vote.committed, sync_time: began.elapsed() };
        self.vote_writes.send_replace(VoteWrite::Durable(stored));
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let group = self.shared.group;
        let batch = match &committed {
            Some(id) => put_single(group, Kind::Committed, &codec::log_id_to_pb(id)),
            None => Batch::with(|batch| batch.delete(keys::single(group, Kind::Committed).to_vec())),
        };
        self.writer.submit(batch, None)?;
        self.shared.tail.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let (batch, sizes) = self.encode(&entries);
        let next = {
            let mut tail = self.shared.tail.lock();
            for (entry, size) in entries.into_iter().zip(sizes) {
                let index = entry.index();
                if !tail.accepts(index) {
                    let text = format!(
                        "entry {index} would leave a hole in the log; expected entry {}",
                        tail.next()
                    );
                    return Err(io::Error::other(text));
                }
                tail.push(entry, size);
            }
            tail.evict(self.cache_bytes_max, self.durable_next.load(Ordering::Acquire));
            tail.next()
        };
        self.submit(batch, next, move |outcome| callback.io_completed(outcome))?;
        self.appended_next.send_replace(next);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let gone = self.shared.tail.lock().truncate_after(last_log_id);
        let Some(gone) = gone else { return Ok(()) };
        let batch = self.delete_entries(&gone);
        self.writer.write(batch, Some((Arc::clone(&self.durable_next), gone.start))).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.check_purge(&log_id)?;
        let (gone, next) = {
            let mut tail = self.shared.tail.lock();
            (tail.purge(log_id), tail.next())
        };
        let Some(gone) = gone else { return Ok(()) };
        let mut batch = self.delete_entries(&gone);
        batch.append(put_single(self.shared.group, Kind::Purged, &codec::log_id_to_pb(&log_id)));
        // Waiting for the sync would stall Raft, and with a slow disk cost a leader its followers. A power cut
        // before the sync only leaves the log longer, and a failed sync fails every later write.
        self.submit(batch, next, drop)
    }
}

/// This member's vote for the founder of the group. It never changes. If there are two founders, because a
/// disk was swapped or two nodes disagree, at most one gets the votes of all voters.
pub(crate) struct BootstrapVote {
    shared: Arc<Shared>,
    writer: LogWriter,
    /// Reading and writing it is one step.
    turn: tokio::sync::Mutex<()>,
}

impl BootstrapVote {
    pub(crate) fn given(&self) -> Result<Option<u64>, EngineError> {
        let vote: Option<pb::BootstrapVote> =
            load(self.shared.group, Kind::BootstrapVote, &*self.shared.engine)?;
        Ok(vote.map(|vote| vote.founder))
    }

    /// Votes for `founder`, durably, unless there is a vote already; returns the founder that has it.
    pub(crate) async fn give(&self, founder: u64) -> io::Result<u64> {
        let _turn = self.turn.lock().await;
        if let Some(given) = self.given()? {
            return Ok(given);
        }
        let vote = put_single(self.shared.group, Kind::BootstrapVote, &pb::BootstrapVote { founder });
        self.writer.write(vote, None).await?;
        Ok(founder)
    }
}

fn put_single<M: Message>(group: GroupId, kind: Kind, message: &M) -> Batch {
    Batch::with(|batch| batch.put(keys::single(group, kind).to_vec(), codec::store(message)))
}

/// Reads the group's whole log, to find a hole or a flipped bit before the member relies on it.
fn recover(group: GroupId, view: &dyn View) -> Result<Tail, EngineError> {
    let mut tail = Tail::purged(load_log_id(group, Kind::Purged, view)?);
    scan(view, &keys::entry(group, 0), &keys::entries_end(group), |key, value| {
        let id = follows(group, &tail, key, value)?;
        tail.found(id, value.len());
        Ok(true)
    })?;
    tail.committed = load_log_id(group, Kind::Committed, view)?;
    let vote: Option<pb::Vote> = load(group, Kind::Vote, view)?;
    tail.vote = vote.as_ref().map(codec::vote_from_pb).transpose()?;
    Ok(tail)
}

fn follows(group: GroupId, tail: &Tail, key: &[u8], value: &[u8]) -> Result<LogId, EngineError> {
    let id = reader::decode(value)?.log_id();
    let corrupt = |text: String| Err(EngineError::Corrupt(format!("{group}: {text}")));
    if keys::entry_index(key) != Some(id.index) {
        return corrupt(format!("entry {id} is stored under another index"));
    }
    match tail.last {
        Some(last) if last.index + 1 != id.index => {
            corrupt(format!("entry {} is missing from the log", last.index + 1))
        }
        Some(last) if last.leader_id > id.leader_id => {
            corrupt(format!("entry {id} follows {last}, which a later leader wrote"))
        }
        _ => Ok(id),
    }
}

fn load_log_id(group: GroupId, kind: Kind, view: &dyn View) -> Result<Option<LogId>, EngineError> {
    let id: Option<pb::LogId> = load(group, kind, view)?;
    Ok(id.as_ref().map(codec::log_id_from_pb).transpose()?)
}

fn load<M: Message + Default>(group: GroupId, kind: Kind, view: &dyn View) -> Result<Option<M>, EngineError> {
    Ok(view.get(&keys::single(group, kind))?.map(codec::load).transpose()?)
}
