//! The current state of a group: the machine and its applied position, shared by the store, snapshots and
//! readers.
//!
//! Invariant: `LiveState` matches the engine's current generation. Both change only under the write lock.

use std::any::Any;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use world::{GroupId, UnixMs};

use crate::codec::{self, pb};
use crate::engine::{Batch, Engine, EngineError, View, is_empty};
use crate::limits::{STALL_LOOK_EVERY, STALL_PATIENCE};
use crate::machine::{At, Machine, PrefixView, Txn};
use crate::state::keys::{self, Kind};
use crate::state::read_cache::{CachedView, ReadCache};
use crate::state::snapshot::{OutgoingSnapshot, StagedSnapshot};
use crate::types::{LogId, Proposal, SnapshotMeta, StoredMembership};
use crate::watermark::{DurableNext, FlushedNext};

/// Time that a short read waits for a run. Beyond it the read takes a snapshot of the engine, past the cache.
const RUN_PATIENCE: Duration = Duration::from_micros(200);

pub(crate) type Check = fn(&Bytes) -> Result<(), String>;
type LevelOf = fn(&Bytes) -> u32;

/// A [`Machine`] of any type: openraft is generic, and is compiled once for all machines, in this crate.
pub(crate) trait AnyMachine: Any + Send + Sync {
    /// Returns [`Machine::check`], so that proposals are checked while the machine is locked.
    fn check(&self) -> Check;
    /// Returns [`Machine::level`], for the same reason.
    fn level_of(&self) -> LevelOf;
    fn restore(&mut self, view: &dyn View) -> Result<(), EngineError>;
    fn apply(&mut self, txn: &mut Txn<'_>, at: At, command: &Bytes) -> Result<Bytes, EngineError>;
    fn end_entry(&mut self, txn: &mut Txn<'_>) -> Result<(), EngineError>;
    fn refusal(&self, reason: &str) -> Bytes;
}

impl<M: Machine> AnyMachine for M {
    fn check(&self) -> Check {
        <M as Machine>::check
    }

    fn level_of(&self) -> LevelOf {
        <M as Machine>::level
    }

    fn restore(&mut self, view: &dyn View) -> Result<(), EngineError> {
        Machine::restore(self, view)
    }

    fn apply(&mut self, txn: &mut Txn<'_>, at: At, command: &Bytes) -> Result<Bytes, EngineError> {
        Machine::apply(self, txn, at, command)
    }

    fn end_entry(&mut self, txn: &mut Txn<'_>) -> Result<(), EngineError> {
        Machine::end_entry(self, txn)
    }

    fn refusal(&self, reason: &str) -> Bytes {
        <M as Machine>::refusal(reason)
    }
}

pub(super) struct LiveState {
    pub(super) machine: Box<dyn AnyMachine>,
    pub(super) generation: u32,
    pub(super) applied: Option<LogId>,
    pub(super) membership: StoredMembership,
    pub(super) now: UnixMs,
}

impl LiveState {
    pub(super) fn pin(&self, engine: &dyn Engine, group: GroupId) -> Pinned {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        let prefix = keys::state(group, self.generation);
        Pinned { meta, data: OutgoingSnapshot::new(engine.snapshot(), prefix, self.now.0) }
    }
}

#[derive(Clone)]
pub(super) struct Pinned {
    pub(super) meta: SnapshotMeta,
    pub(super) data: OutgoingSnapshot,
}

/// State of one group: store, snapshots and readers share it.
pub struct State {
    pub(super) group: GroupId,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) live: RwLock<LiveState>,
    pub(crate) check: Check,
    level_of: LevelOf,
    pub(super) cache: Arc<ReadCache>,
    pub(super) flushed_next: FlushedNext,
    pub(super) current: Mutex<Option<Pinned>>,
    /// The first index that is not durable in the log. The state records it to detect a log that lost its
    /// tail.
    pub(crate) log: OnceLock<DurableNext>,
    /// The log durably held every entry below this index, according to the state that was found at start.
    pub(crate) logged_next: u64,
    announced: watch::Sender<u64>,
    /// True while a write has waited for the engine longer than [`STALL_PATIENCE`].
    pub(crate) stalled: watch::Sender<bool>,
    generation_next: AtomicU32,
    /// A copy of `LiveState::generation` for readers that must not wait. Set before the old one is deleted.
    pub(super) in_force: AtomicU32,
    /// A copy of `LiveState::now` for the same readers.
    applied_ms: AtomicU64,
    /// Time spent on applying entries since the start, in microseconds.
    pub(crate) applying_us: AtomicU64,
}

impl State {
    pub(crate) fn open(
        group: GroupId,
        engine: Arc<dyn Engine>,
        mut machine: Box<dyn AnyMachine>,
        cache: Arc<ReadCache>,
    ) -> Result<State, EngineError> {
        let first = pb::StateHead { generation: keys::GENERATION_FIRST, ..pb::StateHead::default() };
        let head: pb::StateHead = load(&*engine, group, Kind::Head)?.unwrap_or(first);
        if head.generation < keys::GENERATION_FIRST {
            return Err(EngineError::Corrupt(format!(
                "{group}: the state's head record has no valid generation"
            )));
        }
        let membership = load(&*engine, group, Kind::Membership)?;
        let membership = membership.map(codec::stored_membership_from_pb).transpose()?.unwrap_or_default();
        drop_other_generations(group, &*engine, head.generation)?;
        machine.restore(&PrefixView::new(&*engine, keys::state(group, head.generation)))?;
        let live = LiveState {
            machine,
            generation: head.generation,
            applied: head.applied.as_ref().map(codec::log_id_from_pb).transpose()?,
            membership,
            now: UnixMs(head.now_ms),
        };
        let flushed_next = FlushedNext::default();
        flushed_next.raise(live.applied);
        // All of what survived is durable, so it is itself a snapshot no older than the one reported before.
        let reported: Option<pb::LogId> = load(&*engine, group, Kind::Snapshot)?;
        let current = reported.map(|_| live.pin(&*engine, group));
        Ok(State {
            group,
            engine,
            cache,
            flushed_next,
            current: Mutex::new(current),
            log: OnceLock::new(),
            logged_next: head.logged_next,
            announced: watch::Sender::new(live.applied.map_or(0, |id| id.index)),
            stalled: watch::Sender::new(false),
            applying_us: AtomicU64::new(0),
            generation_next: AtomicU32::new(live.generation + 1),
            in_force: AtomicU32::new(live.generation),
            applied_ms: AtomicU64::new(live.now.0),
            check: live.machine.check(),
            level_of: live.machine.level_of(),
            live: RwLock::new(live),
        })
    }

    /// Packs commands into a proposal of the feature level that they need.
    pub(crate) fn pack(&self, now: UnixMs, commands: &[Bytes]) -> Proposal {
        let level = commands.iter().map(self.level_of).max().unwrap_or(0);
        Proposal { level, ..Proposal::pack(now.0, commands.iter().map(Bytes::as_ref)) }
    }

    /// Waits until the engine can take more writes. Call it without the lock, so that readers go on meanwhile.
    pub(crate) async fn await_room(&self) -> Result<(), EngineError> {
        if self.engine.is_stalled() {
            let began = Instant::now();
            while self.engine.is_stalled() {
                self.engine.check()?;
                self.tell_stalled(self.is_stalled() || began.elapsed() >= STALL_PATIENCE);
                sleep(STALL_LOOK_EVERY).await;
            }
        }
        self.tell_stalled(false);
        Ok(())
    }

    fn tell_stalled(&self, is_stalled: bool) {
        self.stalled.send_if_modified(|told| std::mem::replace(told, is_stalled) != is_stalled);
    }

    /// Returns true if the engine has stalled for so long that commands should not wait for it.
    pub(crate) fn is_stalled(&self) -> bool {
        // A waiter that was cancelled leaves the flag behind.
        *self.stalled.borrow() && self.engine.is_stalled()
    }

    /// Returns true if the engine takes no writes just now, even if this group has none.
    pub(crate) fn lacks_room(&self) -> bool {
        self.engine.is_stalled()
    }

    /// Returns the index below which entries are both applied and durable in the log, so never truncated.
    pub(super) fn logged(&self, applied: Option<LogId>) -> u64 {
        let applied_next = applied.map_or(0, |id| id.index + 1);
        self.log.get().map_or(0, |log| log.load(Ordering::Acquire).min(applied_next))
    }

    /// Publishes the applied clock. Call it under the write lock, so that no reader sees an older clock.
    pub(super) fn tell_now(&self, live: &LiveState) {
        let before = self.applied_ms.swap(live.now.0, Ordering::AcqRel);
        assert!(before <= live.now.0, "{}: the clock went back from {before} to {}", self.group, live.now);
    }

    /// Publishes the applied index. Call it after the engine has taken the batch, so that the index is
    /// readable.
    pub(super) fn announce(&self) {
        let applied = self.live.read().applied.map_or(0, |id| id.index);
        let before = self.announced.send_replace(applied);
        assert!(before <= applied, "{}: the state went back from {before} to {applied}", self.group);
    }

    pub(super) fn report(&self, snapshot: Pinned) {
        let mut reported = self.current.lock();
        if reported.as_ref().is_none_or(|old| old.meta.last_log_id <= snapshot.meta.last_log_id) {
            *reported = Some(snapshot);
        }
    }

    /// Pins the reported snapshot anew if nothing was applied since. Its content stays the same, but it no
    /// longer keeps on disk what other groups have deleted.
    pub(crate) fn renew_snapshot(&self) {
        let renewed = self.live.read().pin(&*self.engine, self.group);
        let mut reported = self.current.lock();
        if reported.as_ref().is_some_and(|old| old.meta.last_log_id == renewed.meta.last_log_id) {
            *reported = Some(renewed);
        }
    }

    /// Shows the durable state under the lock that `live` was read with.
    fn show<R>(&self, live: &LiveState, read: impl FnOnce(&dyn View) -> R) -> R {
        let engine = CachedView::new(&*self.engine, &self.cache);
        read(&PrefixView::new(&engine, keys::state(self.group, live.generation)))
    }

    /// Reads machine and durable state at one applied index. Applying waits meanwhile. Panics unless the
    /// machine is an `M`.
    pub fn read<M: Machine, R>(&self, read: impl FnOnce(&M, &dyn View) -> R) -> R {
        let live = self.live.read();
        let machine: &dyn Any = &*live.machine;
        let machine = machine.downcast_ref::<M>().expect("read as the machine that the group runs");
        self.show(&live, |view| read(machine, view))
    }

    /// Reads the state at one applied index, without the machine. During a long run, it reads the state from
    /// before the run.
    pub fn view<R>(&self, read: impl FnOnce(&dyn View) -> R) -> R {
        match self.live.try_read_for(RUN_PATIENCE) {
            Some(live) => self.show(&live, read),
            None => read(&self.pin().view()),
        }
    }

    /// Pins the state at one applied index, for long reads. They neither wait for applying nor block it.
    pub fn pin(&self) -> PinnedState {
        loop {
            let generation = self.in_force.load(Ordering::Acquire);
            let view = self.engine.snapshot();
            // Otherwise a snapshot was installed meanwhile, and what was in force may be deleted already.
            if self.in_force.load(Ordering::Acquire) == generation {
                return PinnedState { view, prefix: keys::state(self.group, generation), now: self.now() };
            }
        }
    }

    pub fn applied(&self) -> Option<LogId> {
        self.live.read().applied
    }

    /// Returns a receiver of the applied index. The channel closes when the group's state is released.
    pub(crate) fn announcements(&self) -> watch::Receiver<u64> {
        self.announced.subscribe()
    }

    /// Returns the latest clock of any applied proposal, without waiting for a run in progress.
    pub fn now(&self) -> UnixMs {
        UnixMs(self.applied_ms.load(Ordering::Acquire))
    }

    /// Returns the first index that is not durably applied: the limit of purging the log.
    pub fn flushed_next(&self) -> FlushedNext {
        self.flushed_next.clone()
    }

    /// Starts receiving a snapshot. Nothing changes until it is installed, and dropping it abandons it.
    pub fn stage_snapshot(&self) -> StagedSnapshot {
        let generation = self.generation_next.fetch_add(1, Ordering::Relaxed);
        assert!(generation < u32::MAX, "a group receives far fewer than 2^32 snapshots");
        StagedSnapshot::begin(self.group, Arc::clone(&self.engine), generation)
    }
}

/// The state of a group at one applied index. Old versions stay on disk while it is held.
pub struct PinnedState {
    view: Arc<dyn View>,
    prefix: Bytes,
    /// The group's clock. It is not earlier than anything in the state.
    pub now: UnixMs,
}

impl PinnedState {
    pub fn view(&self) -> PrefixView<'_> {
        PrefixView::new(&*self.view, self.prefix.clone())
    }
}

pub(super) fn put<T: Message>(batch: &mut Batch, group: GroupId, kind: Kind, value: &T) {
    batch.put(keys::about(group, kind), codec::store(value));
}

pub(crate) fn applied_on(view: &dyn View, group: GroupId) -> Result<Option<LogId>, EngineError> {
    let head: pb::StateHead = load(view, group, Kind::Head)?.unwrap_or_default();
    Ok(head.applied.as_ref().map(codec::log_id_from_pb).transpose()?)
}

/// Durably deletes the state of a group that does not run.
pub(crate) fn erase(engine: &dyn Engine, cache: &ReadCache, group: GroupId) -> Result<(), EngineError> {
    let (from, to) = keys::range_of(group);
    if is_empty(engine, &from, &to)? {
        return Ok(());
    }
    // A member that returns begins with the first generation again.
    cache.clear();
    engine.write_durable(Batch::with(|batch| batch.delete_range(from, to)))
}

/// Returns the keys of a group's machine, straight from the engine.
pub(crate) fn view_on(view: &dyn View, group: GroupId) -> Result<PrefixView<'_>, EngineError> {
    let head: pb::StateHead = load(view, group, Kind::Head)?.unwrap_or_default();
    Ok(PrefixView::new(view, keys::state(group, head.generation.max(keys::GENERATION_FIRST))))
}

fn load<T: Message + Default>(view: &dyn View, group: GroupId, kind: Kind) -> Result<Option<T>, EngineError> {
    Ok(view.get(&keys::about(group, kind))?.map(codec::load).transpose()?)
}

fn drop_other_generations(group: GroupId, engine: &dyn Engine, current: u32) -> Result<(), EngineError> {
    for (from, to) in keys::other_generations(group, current) {
        if !is_empty(engine, &from, &to)? {
            engine.write(Batch::with(|batch| batch.delete_range(from, to)))?;
        }
    }
    Ok(())
}
