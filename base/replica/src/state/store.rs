//! openraft's interface to the state: it applies runs of entries, and builds and installs snapshots.
//!
//! Invariant: after a reply, and for every reader under the lock, the state contains the whole run. A run is
//! one batch, so a pinned view contains all of it or none of it. The machine's clock never runs backwards
//! along the log. Only an engine failure makes applying fail, never the content of an entry: engines verify
//! checksums, so an entry reads back as it was written, the same on every member.
//!
//! A snapshot is reported only once the state is durable up to it. The log below it can then be purged.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};
use tokio::time::Instant;
use world::blocking::off_the_scheduler;
use world::mutant::{Mutant, armed};
use world::{GroupId, UnixMs};

use crate::codec::{self, pb};
use crate::engine::{Batch, Engine, EngineError};
use crate::machine::{At, Machine, PrefixView, Txn};
use crate::member_id::MemberId;
use crate::state::keys::{self, Kind, encode_writes};
use crate::state::live::{LiveState, Pinned, State, put};
use crate::state::read_cache::CachedView;
use crate::state::snapshot::{
    Amend, OutgoingSnapshot, SnapshotData, StagedSnapshot, StateSnapshot, delete_generation, push,
};
use crate::types::{LogId, Proposal, SnapshotMeta, StoredMembership, TypeConfig};

/// Commands of one run, in bytes. A whole log that waits after a restart must not become one transaction.
const RUN_BYTES_MAX: usize = 4 << 20;
/// Bytes of commands from which on a run takes milliseconds, against microseconds to leave the scheduler.
const LONG_RUN_BYTES: usize = 1 << 20;
/// Entries of one run, for entries without commands.
const RUN_ENTRIES_MAX: usize = 4096;
/// Bytes of replies that one run keeps for its callers. The outcome of the rest is unknown to them.
const REPLIES_BYTES_MAX: usize = 256 << 20;
/// Bytes of a page when a snapshot is copied within this process.
const COPY_PAGE_BYTES: usize = 1 << 20;

type Answer = (ApplyResponder<TypeConfig>, Vec<Bytes>);

/// A machine's key space, in ascending order of keys.
pub(crate) type Pairs<'p> = &'p mut (dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + 'p);

pub struct StateStore {
    pub(crate) core: Arc<State>,
}

impl StateStore {
    /// Opens the group's stored state, and restores the machine from it.
    pub fn open(
        group: GroupId,
        engine: Arc<dyn Engine>,
        machine: impl Machine,
    ) -> Result<StateStore, EngineError> {
        Ok(StateStore { core: Arc::new(State::open(group, engine, Box::new(machine), Arc::default())?) })
    }

    pub fn handle(&self) -> Arc<State> {
        Arc::clone(&self.core)
    }

    fn install(&self, meta: &SnapshotMeta, staged: StagedSnapshot) -> io::Result<()> {
        let core = &*self.core;
        let ready = staged.ready(core.group);
        let (generation, now_ms) =
            ready.ok_or_else(|| io::Error::other("the snapshot was not sealed for this group"))?;
        let live = core.live.read();
        if live.applied > meta.last_log_id {
            return Err(io::Error::other(format!("the snapshot {meta} is older than the state")));
        }
        let old_generation = live.generation;
        assert!(generation != old_generation, "a snapshot is received beside the state");
        let now = live.now.max(UnixMs(now_ms));
        // The flush below may stall, so readers go on in the old generation. Nothing is applied meanwhile.
        drop(live);
        let mut batch = Batch::with_capacity(3);
        // What the log lacks of it came with the snapshot.
        let applied = meta.last_log_id.as_ref().map(codec::log_id_to_pb);
        let head = pb::StateHead { generation, applied, now_ms: now.0, logged_next: 0 };
        put(&mut batch, core.group, Kind::Head, &head);
        let membership = codec::stored_membership_to_pb(&meta.last_membership);
        put(&mut batch, core.group, Kind::Membership, &membership);
        put_reported(&mut batch, core.group, meta);
        core.engine.write_durable(batch)?;
        staged.into_installed();
        let mut live = core.live.write();
        live.generation = generation;
        core.in_force.store(generation, Ordering::Release);
        live.applied = meta.last_log_id;
        live.membership = meta.last_membership.clone();
        live.now = now;
        core.tell_now(&live);
        core.flushed_next.raise(live.applied);
        live.machine.restore(&PrefixView::new(&*core.engine, keys::state(core.group, generation)))?;
        let installed = live.pin(&*core.engine, core.group);
        drop(live);
        core.announce();
        core.report(installed);
        delete_generation(&*core.engine, core.group, old_generation)
    }

    pub(crate) async fn bootstrap(
        &mut self,
        meta: &SnapshotMeta,
        now: UnixMs,
        pairs: Pairs<'_>,
        amend: Amend<'_>,
    ) -> io::Result<()> {
        let mut staged = self.handle().stage_snapshot();
        let mut page = BytesMut::new();
        for pair in pairs {
            let (key, value) = pair?;
            push(&mut page, &key, &value);
            if COPY_PAGE_BYTES <= page.len() {
                self.core.await_room().await?;
                staged.write_page(page.split().freeze())?;
            }
        }
        staged.write_page(page.freeze())?;
        staged.amend(amend)?;
        // Within a process the seal is what arrived.
        let seal = staged.sealer.seal(now.0);
        staged.seal(&seal)?;
        self.install_snapshot(meta, SnapshotData::Incoming(staged)).await
    }

    /// Receives a snapshot taken in this process, page by page like any other.
    fn copy(&self, mut outgoing: OutgoingSnapshot) -> io::Result<StagedSnapshot> {
        let mut staged = self.handle().stage_snapshot();
        while let Some(page) = outgoing.next_page(COPY_PAGE_BYTES)? {
            staged.write_page(page)?;
        }
        staged.seal(&outgoing.seal())?;
        Ok(staged)
    }
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = StateBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let live = self.core.live.read();
        Ok((live.applied, live.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // The last run ends by finding the stream's end, and the next look must not poll it again.
        let mut entries = entries.fuse();
        loop {
            let (run, bytes) = gather(&mut entries).await?;
            if run.is_empty() {
                return Ok(());
            }
            self.core.await_room().await?;
            let began = Instant::now();
            let apply = || self.core.apply_run(run);
            let answers = if bytes < LONG_RUN_BYTES { apply() } else { off_the_scheduler(apply) };
            let answers = answers?;
            self.core.applying_us.fetch_add(began.elapsed().as_micros() as u64, Ordering::Relaxed);
            self.core.announce();
            for (responder, replies) in answers {
                responder.send(replies);
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> StateBuilder {
        // Between two runs: nothing is applied while openraft waits for this.
        let pinned = self.core.live.read().pin(&*self.core.engine, self.core.group);
        StateBuilder { core: Arc::clone(&self.core), pinned }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        off_the_scheduler(|| {
            let staged = match snapshot {
                SnapshotData::Incoming(staged) => staged,
                SnapshotData::Outgoing(outgoing) => self.copy(outgoing)?,
            };
            self.install(meta, staged)
        })
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<StateSnapshot>, io::Error> {
        Ok(self.core.current.lock().clone().map(reported))
    }
}

pub struct StateBuilder {
    core: Arc<State>,
    pinned: Pinned,
}

fn reported(Pinned { meta, data }: Pinned) -> StateSnapshot {
    Snapshot { meta, snapshot: SnapshotData::Outgoing(data) }
}

impl RaftSnapshotBuilder<TypeConfig> for StateBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<StateSnapshot, io::Error> {
        let core = &*self.core;
        core.await_room().await?;
        // Written before the flush: when the record survives, so does everything applied before.
        core.engine.write(Batch::with(|batch| put_reported(batch, core.group, &self.pinned.meta)))?;
        if !armed(Mutant::SnapshotNotFlushed) {
            core.engine.flush()?;
        }
        core.flushed_next.raise(self.pinned.meta.last_log_id);
        core.report(self.pinned.clone());
        Ok(reported(self.pinned.clone()))
    }
}

/// Records that a snapshot was reported. A snapshot of nothing leaves no record.
fn put_reported(batch: &mut Batch, group: GroupId, meta: &SnapshotMeta) {
    if let Some(id) = &meta.last_log_id {
        put(batch, group, Kind::Snapshot, &codec::log_id_to_pb(id));
    }
}

/// Takes entries until the stream ends or the run is long enough. Returns them and their commands' bytes.
async fn gather<S>(entries: &mut S) -> Result<(Vec<EntryResponder<TypeConfig>>, usize), io::Error>
where
    S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin,
{
    let mut run = Vec::new();
    let mut bytes = 0;
    while bytes < RUN_BYTES_MAX && run.len() < RUN_ENTRIES_MAX {
        let Some(item) = entries.next().await else { break };
        let item = item?;
        let (entry, _) = &item;
        if let EntryPayload::Normal(proposal) = &entry.payload {
            bytes += proposal.commands.len();
        }
        run.push(item);
    }
    Ok((run, bytes))
}

impl State {
    /// Applies a run atomically and returns the replies.
    fn apply_run(&self, run: Vec<EntryResponder<TypeConfig>>) -> io::Result<Vec<Answer>> {
        let mut live = self.live.write();
        let prefix = keys::state(self.group, live.generation);
        let engine = CachedView::new(&*self.engine, &self.cache);
        let view = PrefixView::new(&engine, prefix.clone());
        let mut txn = Txn::new(&view);
        let mut answers = Vec::with_capacity(run.len());
        let mut membership = None;
        let mut room = REPLIES_BYTES_MAX;
        for (entry, responder) in run {
            if let Some(applied) = live.applied.filter(|applied| *applied >= entry.log_id) {
                let text =
                    format!("{}: entry {} cannot be applied after {applied}", self.group, entry.log_id);
                return Err(io::Error::other(text));
            }
            let log_id = entry.log_id;
            live.applied = Some(log_id);
            let replies = match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Normal(proposal) => {
                    let mut none = 0;
                    let room = if responder.is_some() { &mut room } else { &mut none };
                    let apply = || live.apply_proposal(&mut txn, log_id, &proposal, room);
                    // Whatever the machine has done by then, this member shows and writes nothing any more.
                    catch_unwind(AssertUnwindSafe(apply)).map_err(|_| self.panicked(log_id))??
                }
                EntryPayload::Membership(changed) => {
                    membership = Some(StoredMembership::new(Some(log_id), changed));
                    Vec::new()
                }
            };
            answers.extend(responder.map(|responder| (responder, replies)));
        }
        let mut batch = encode_writes(&prefix, txn.into_writes());
        if let Some(changed) = membership {
            put(&mut batch, self.group, Kind::Membership, &codec::stored_membership_to_pb(&changed));
            live.membership = changed;
        }
        let head = pb::StateHead {
            generation: live.generation,
            applied: live.applied.as_ref().map(codec::log_id_to_pb),
            now_ms: live.now.0,
            logged_next: self.logged(live.applied),
        };
        put(&mut batch, self.group, Kind::Head, &head);
        self.tell_now(&live);
        self.cache.write(&batch);
        // After a failure the engine answers nothing any more, and neither must what is kept of it.
        self.engine.write(batch).inspect_err(|_| self.cache.clear())?;
        Ok(answers)
    }

    /// Names the entry, by which operators can skip it.
    fn panicked(&self, LogId { index, .. }: LogId) -> io::Error {
        let group = self.group;
        let hint =
            "if this happens at every start, remove the entry from the logs with `hongbao kv log skip`";
        io::Error::other(format!("the machine of {group} panicked while it applied entry {index}: {hint}"))
    }
}

impl LiveState {
    /// Applies the commands of one entry; keeps as much of their replies as there is `room` for.
    fn apply_proposal(
        &mut self,
        txn: &mut Txn<'_>,
        log_id: LogId,
        proposal: &Proposal,
        room: &mut usize,
    ) -> Result<Vec<Bytes>, EngineError> {
        let Some(leader) = MemberId::from_raft_id(log_id.leader_id.node_id) else {
            return Ok(proposal.commands().map(|_| self.machine.refusal("no member proposed it")).collect());
        };
        // A new leader's clock may be behind the old one's.
        self.now = self.now.max(UnixMs(proposal.now_ms));
        let index = log_id.index;
        let term = log_id.leader_id.term;
        let at = At { index, term, leader: leader.node, now: self.now };
        let mut replies = Vec::new();
        for command in proposal.commands() {
            let reply = match command {
                Ok(command) => self.machine.apply(txn, at, &command)?,
                Err(broken) => self.machine.refusal(&broken.to_string()),
            };
            let left = room.checked_sub(reply.len());
            *room = left.unwrap_or(*room);
            replies.push(if left.is_some() { reply } else { Bytes::new() });
        }
        self.machine.end_entry(txn)?;
        Ok(replies)
    }
}
