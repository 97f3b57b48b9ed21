//! Groups in memory for tests in this and other crates: a real machine without Raft or a disk.
//!
//! Invariant: a proposal is applied immediately, and every member can then read it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{BufMut, Bytes};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use world::clock::SystemClock;
use world::group_clock::GroupClock;
use world::net::TcpNet;
use world::{Clock, NodeId, UnixMs};

use crate::config::ReplicaConfig;
use crate::engine::sim::{SimDisk, SimEngine};
use crate::engine::{EngineError, View, Visit, scan};
use crate::error::{ProposeError, ReadError, TransferError};
use crate::host::{Engines, Host, HostConfig};
use crate::identity::Identity;
use crate::log::{LogWriter, Pause};
use crate::machine::{At, Machine, Staged, Txn};
use crate::member::{Member, MemberOf};
use crate::member_id::{DiskNo, MemberId};
use crate::members::{self, MemberError};
pub use crate::network::wire::read_as_any_message;
use crate::status::Standing;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryView(BTreeMap<Bytes, Bytes>);

impl MemoryView {
    pub fn commit(&mut self, writes: BTreeMap<Bytes, Option<Bytes>>) {
        for (key, value) in writes {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
    }

    pub(crate) fn commit_staged(&mut self, writes: Staged) {
        for (from, to) in &writes.emptied {
            self.0.retain(|key, _| key < from || to <= key);
        }
        self.commit(writes.into_sorted().collect());
    }

    /// Copies all pairs of a view that can be read.
    pub fn copy_of(view: &dyn View) -> MemoryView {
        let mut pairs = BTreeMap::new();
        let copied = scan(view, &[], &[], |key, value| {
            pairs.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            Ok(true)
        });
        copied.expect("a view that can be read");
        MemoryView(pairs)
    }

    pub fn apply<M: Machine>(
        &mut self,
        machine: &mut M,
        at: At,
        command: &Bytes,
    ) -> Result<Bytes, EngineError> {
        let mut txn = Txn::new(&*self);
        let reply = machine.apply(&mut txn, at, command)?;
        machine.end_entry(&mut txn)?;
        self.commit_staged(txn.into_writes());
        Ok(reply)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.0.iter()
    }
}

impl View for MemoryView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        if !to.is_empty() && to <= from {
            return Ok(());
        }
        let upper = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(to) };
        let mut range = self.0.range::<[u8], _>((Bound::Included(from), upper));
        while let Some((key, value)) = if reverse { range.next_back() } else { range.next() } {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

pub struct LocalMachine<M> {
    machine: M,
    view: MemoryView,
    applied: u64,
}

impl<M: Machine> LocalMachine<M> {
    pub fn new(machine: M) -> LocalMachine<M> {
        LocalMachine { machine, view: MemoryView::default(), applied: 0 }
    }

    pub fn apply(&mut self, command: &Bytes) -> Result<Bytes, EngineError> {
        self.apply_from(nodes()[0], 1, None, command)
    }

    /// Applies a command that was stamped with `now`. Without a clock the number of entries is the time.
    fn apply_from(
        &mut self,
        leader: NodeId,
        term: u64,
        now: Option<UnixMs>,
        command: &Bytes,
    ) -> Result<Bytes, EngineError> {
        self.applied += 1;
        let at = At { index: self.applied, term, leader, now: now.unwrap_or(UnixMs(self.applied)) };
        self.view.apply(&mut self.machine, at, command)
    }

    pub fn view(&self) -> &MemoryView {
        &self.view
    }

    /// Changes a pair without going through the machine.
    pub fn tamper(&mut self, key: Bytes, value: Option<Bytes>) {
        self.view.commit(BTreeMap::from([(key, value)]));
    }
}

struct Lead {
    term: u64,
    leader: Option<NodeId>,
    /// The leader is lost once this entry is applied.
    until: u64,
}

struct Shared<M> {
    machine: RwLock<LocalMachine<M>>,
    clock: Option<GroupClock>,
    /// Number of the next proposals that fail, and of those whose replies are lost.
    failing: AtomicU32,
    losing: AtomicU32,
    lead: Mutex<Lead>,
    /// Time after which a quorum confirms a read; `None` while there is none.
    quorum: Mutex<Option<Duration>>,
    applied: watch::Sender<u64>,
}

/// A member of a group of three in memory.
pub struct Local<M> {
    shared: Arc<Shared<M>>,
    node: NodeId,
}

impl<M: Machine> Local<M> {
    /// Starts an empty group and returns its member a1, which leads in term 1.
    pub fn new(machine: M) -> Arc<Local<M>> {
        Local::start(machine, None)
    }

    pub fn on_clock(machine: M, clock: Arc<dyn Clock>) -> Arc<Local<M>> {
        Local::start(machine, Some(GroupClock::new(clock)))
    }

    fn start(machine: M, clock: Option<GroupClock>) -> Arc<Local<M>> {
        let node = nodes()[0];
        let shared = Shared {
            machine: RwLock::new(LocalMachine::new(machine)),
            clock,
            failing: AtomicU32::new(0),
            losing: AtomicU32::new(0),
            lead: Mutex::new(Lead { term: 1, leader: Some(node), until: u64::MAX }),
            quorum: Mutex::new(Some(Duration::ZERO)),
            applied: watch::Sender::new(0),
        };
        Arc::new(Local { shared: Arc::new(shared), node })
    }

    pub fn member(&self, node: NodeId) -> Arc<Local<M>> {
        Arc::new(Local { shared: Arc::clone(&self.shared), node })
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Makes another member lead, or none. A leader begins a new term.
    pub fn elect(&self, leader: Option<NodeId>) {
        let mut lead = self.shared.lead.lock();
        *lead = Lead { term: lead.term + u64::from(leader.is_some()), leader, until: u64::MAX };
        drop(lead);
        self.shared.applied.send_modify(|_| {});
    }

    /// Removes the leader as soon as `entries` more entries are applied.
    pub fn depose_after(&self, entries: u64) {
        self.shared.lead.lock().until = *self.shared.applied.borrow() + entries;
    }

    /// Makes the next `count` proposals fail without being proposed.
    pub fn fail_proposals(&self, count: u32) {
        self.shared.failing.store(count, Ordering::SeqCst);
    }

    /// Applies the next `count` proposals but loses their replies.
    pub fn lose_replies(&self, count: u32) {
        self.shared.losing.store(count, Ordering::SeqCst);
    }

    /// Sets the time that a quorum takes to confirm a read; `None` means never. Members keep their leader.
    pub fn set_quorum(&self, confirms_after: Option<Duration>) {
        *self.shared.quorum.lock() = confirms_after;
    }

    /// Replaces the state, as installing a snapshot does.
    pub fn install(&self, machine: LocalMachine<M>) {
        let applied = machine.applied;
        *self.shared.machine.write() = machine;
        self.shared.applied.send_replace(applied);
    }

    pub fn state(&self) -> MemoryView {
        self.shared.machine.read().view.clone()
    }

    /// Applies a command as an entry of this leader and term, however late it comes.
    pub fn apply_from(&self, leader: NodeId, term: u64, command: &Bytes) -> Bytes {
        let (reply, applied) = {
            let mut machine = self.shared.machine.write();
            let now = self.shared.clock.as_ref().map(|clock| clock.now(UnixMs(0)));
            (machine.apply_from(leader, term, now, command), machine.applied)
        };
        self.shared.applied.send_replace(applied);
        reply.expect("memory does not fail")
    }

    fn lead(&self) -> (u64, Option<NodeId>) {
        let applied = *self.shared.applied.borrow();
        let lead = self.shared.lead.lock();
        (lead.term, lead.leader.filter(|_| applied < lead.until))
    }

    /// Returns the term of this member's leadership, or who leads instead.
    fn leads(&self) -> Result<u64, Option<NodeId>> {
        match self.lead() {
            (term, Some(leader)) if leader == self.node => Ok(term),
            (_, hint) => Err(hint),
        }
    }

    async fn confirm(&self) -> Result<(), ReadError> {
        let confirms_after = *self.shared.quorum.lock();
        let time = confirms_after.ok_or_else(|| ReadError::Unavailable("no quorum".to_owned()))?;
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
        Ok(())
    }
}

#[async_trait]
impl<M: Machine> Member for Local<M> {
    async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        let term = self.leads().map_err(|hint| ProposeError::NotLeader { hint })?;
        if take_one(&self.shared.failing) {
            return Err(ProposeError::Refused("a test wants this".to_owned()));
        }
        M::check(&command).map_err(ProposeError::Invalid)?;
        let reply = self.apply_from(self.node, term, &command);
        if take_one(&self.shared.losing) {
            return Err(ProposeError::Unknown("a test wants this".to_owned()));
        }
        Ok(reply)
    }

    async fn read_barrier(&self) -> Result<(), ReadError> {
        self.leads().map_err(|hint| ReadError::NotLeader { hint })?;
        self.confirm().await
    }

    async fn read_barrier_anywhere(&self) -> Result<(), ReadError> {
        let (_, leader) = self.lead();
        leader.ok_or(ReadError::NotLeader { hint: None })?;
        self.confirm().await
    }

    fn read(&self, visit: &mut dyn FnMut(&dyn View)) {
        visit(&self.shared.machine.read().view);
    }

    fn read_long(&self, visit: &mut dyn FnMut(&dyn View)) {
        visit(&self.state());
    }

    fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    fn next_change(&self) -> BoxFuture<'static, ()> {
        let mut changes = self.applied();
        Box::pin(async move {
            // The sender lives as long as the group; after that nothing changes.
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn standing(&self) -> Standing {
        let (term, leader) = self.lead();
        let applied = *self.shared.applied.borrow();
        Standing { leader, term, last_index: applied, committed_index: applied, applied_index: applied }
    }

    fn is_led(&self) -> bool {
        self.shared.quorum.lock().is_some()
    }

    fn term_token(&self) -> Option<(u64, NodeId)> {
        self.leads().ok().map(|term| (term, self.node))
    }

    fn now(&self) -> UnixMs {
        let entries = || UnixMs(*self.shared.applied.borrow());
        self.shared.clock.as_ref().map_or_else(entries, |clock| clock.now(UnixMs(0)))
    }

    fn members(&self) -> members::View {
        let disk = DiskNo::new(1).expect("48 bits, not 0");
        let voters = nodes().into_iter().map(|node| MemberId { node, disk }).collect();
        members::View { voters, ..members::View::default() }
    }

    async fn snapshot(&self) -> Result<(), ReadError> {
        Ok(())
    }

    async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        self.leads().map_err(|hint| TransferError::NotLeader { hint })?;
        if !nodes().contains(&to) {
            return Err(MemberError::NotVoter { node: to }.into());
        }
        self.elect(Some(to));
        Ok(())
    }
}

impl<M: Machine> MemberOf<M> for Local<M> {
    fn look(&self, visit: &mut dyn FnMut(&M, &dyn View)) {
        let machine = self.shared.machine.read();
        visit(&machine.machine, &machine.view);
    }
}

fn take_one(count: &AtomicU32) -> bool {
    count.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}

pub fn nodes() -> [NodeId; 3] {
    ["a1", "b1", "c1"].map(|name| name.parse().expect("a node name"))
}

/// Starts a host of node a1 on disks in memory, for groups without another member. Needs a runtime.
pub fn lone_host() -> Arc<Host> {
    lone_host_on(SimEngine::open(&SimDisk::new()))
}

/// Starts such a host with its state in this engine.
pub fn lone_host_on(state: Arc<SimEngine>) -> Arc<Host> {
    lone_host_pausing(state, Arc::new(|| Box::pin(std::future::ready(()))))
}

/// Starts such a host whose log awaits `pause` before each sync.
pub(crate) fn lone_host_pausing(state: Arc<SimEngine>, pause: Pause) -> Arc<Host> {
    let log = SimEngine::open(&SimDisk::new());
    let log_writer = LogWriter::start_task(log.clone(), pause);
    let member = MemberId { node: nodes()[0], disk: DiskNo::new(1).expect("48 bits, not 0") };
    let identity = Identity { cluster: "test".to_owned(), member, starts: 1, settings: None };
    let config = HostConfig { identity, replica: ReplicaConfig::default() };
    let engines = Engines { log, log_writer, state };
    Host::start(config, Arc::new(TcpNet), Arc::new(SystemClock::new()), engines).expect("a host")
}

/// Copies a directory that RocksDB has open, as a kill at this moment would leave it. RocksDB flushes,
/// compacts and deletes in the background, and a copy made across such a change is inconsistent. So the copy
/// is repeated until nothing changes during it.
pub fn copy_image(from: &Path, to: &Path) {
    let copy = |name: &OsString| {
        let source = from.join(name);
        let target = to.join(name);
        if source.is_dir() {
            copy_image(&source, &target);
            return true;
        }
        std::fs::copy(source, target).is_ok()
    };
    for _ in 0..1_000 {
        let before = listing(from);
        std::fs::create_dir(to).expect("a new directory");
        if before.keys().all(copy) && listing(from) == before {
            return;
        }
        std::fs::remove_dir_all(to).expect("removed");
        std::thread::sleep(Duration::from_millis(2));
    }
    panic!("{} does not come to rest", from.display());
}

/// Names and lengths of an instance's files. A file that vanishes meanwhile is left out.
fn listing(directory: &Path) -> BTreeMap<OsString, u64> {
    let files = std::fs::read_dir(directory).expect("readable").map(|file| file.expect("readable"));
    let files = files.filter(|file| file.file_name() != "LOCK");
    files.filter_map(|file| Some((file.file_name(), file.metadata().ok()?.len()))).collect()
}

/// A machine small enough to check by eye: named sums.
///
/// ```text
///   command  'a' | amount u64 be | name          adds to a sum
///   reply    the new sum u64 be | now u64 be      empty when the command cannot be decoded
///   state    name -> sum u64 be
/// ```
/// Invariant: [`Sums::total`], kept in memory, is the sum of all sums in the key space.
#[derive(Clone, Debug, Default)]
pub struct Sums {
    total: u64,
}

impl Sums {
    pub fn total(&self) -> u64 {
        self.total
    }

    pub fn add(name: &str, amount: u64) -> Bytes {
        let mut command = vec![b'a'];
        command.put_u64(amount);
        command.put_slice(name.as_bytes());
        command.into()
    }

    pub fn sum(view: &dyn View, name: &str) -> Result<u64, EngineError> {
        view.get(name.as_bytes())?.map_or(Ok(0), |stored| decode(&stored))
    }
}

impl Machine for Sums {
    /// An amount, and the name of the sum that it is added to.
    type Command = (u64, Bytes);

    fn restore(&mut self, view: &dyn View) -> Result<(), EngineError> {
        self.total = 0;
        scan(view, &[], &[], |_, stored| {
            self.total = self.total.wrapping_add(decode(stored)?);
            Ok(true)
        })
    }

    fn decode(command: &Bytes) -> Result<(u64, Bytes), String> {
        let added = command.strip_prefix(b"a").and_then(|rest| rest.split_first_chunk());
        let (amount, name) = added.ok_or_else(|| "not an addition".to_owned())?;
        Ok((u64::from_be_bytes(*amount), Bytes::copy_from_slice(name)))
    }

    fn refusal(_reason: &str) -> Bytes {
        Bytes::new()
    }

    fn carry_out(&mut self, txn: &mut Txn<'_>, at: At, added: (u64, Bytes)) -> Result<Bytes, EngineError> {
        let (amount, name) = added;
        let old = txn.get(&name)?.map_or(Ok(0), |stored| decode(&stored))?;
        let sum = old.wrapping_add(amount);
        txn.put(name, Bytes::copy_from_slice(&sum.to_be_bytes()));
        self.total = self.total.wrapping_add(amount);
        let mut reply = Vec::with_capacity(16);
        reply.put_u64(sum);
        reply.put_u64(at.now.0);
        Ok(reply.into())
    }
}

fn decode(stored: &[u8]) -> Result<u64, EngineError> {
    let bytes = stored.try_into().map_err(|_| EngineError::Corrupt("a sum has 8 bytes".into()))?;
    Ok(u64::from_be_bytes(bytes))
}
