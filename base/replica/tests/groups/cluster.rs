//! Three hosts in one process, each in a runtime of its own over real TCP and real RocksDB, with a network
//! that can be cut. Killing a host drops its runtime and leaves the files as SIGKILL would.

pub mod cutnet;
pub mod longnet;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use replica::change::ChangeError;
use replica::config::ReplicaConfig;
use replica::engine::rocks::{Memory, Mode, RocksEngine};
use replica::engine::{Engine, EngineError, View};
use replica::error::ProposeError;
use replica::group::Group;
use replica::host::{Engines, Host, HostConfig};
use replica::identity::{self, Identity, LOG_DIR, STATE_DIR};
use replica::log::LogWriter;
use replica::machine::{At, Machine, Txn};
use replica::member::Member;
use replica::member_id::MemberId;
use replica::members::{MemberError, Step};
use replica::restore::SnapshotBootstrap;
use replica::testing::{MemoryView, copy_image};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::net::{Limits, Net, TcpNet};
use world::{GroupId, NodeId, UnixMs};

use cutnet::{CutNet, Cuts};

pub const GROUP: GroupId = GroupId(1);
pub const NODES: [&str; 3] = ["a1", "b1", "c1"];
/// Deadline of a wait. It only catches hangs.
pub const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(5);
const LOOKS_MAX: u128 = PATIENCE.as_millis() / LOOK_EVERY.as_millis();

pub fn node(name: &str) -> NodeId {
    name.parse().expect("a node name")
}

/// The command that shows a bug in the machine.
pub const BUG: &str = "bug";

/// Chains a digest over all commands and counts each. Also holds their number in memory, as a cache.
#[derive(Default)]
pub struct Chain {
    pub count: u64,
}

fn number(bytes: Option<Bytes>) -> u64 {
    bytes.map_or(0, |bytes| u64::from_be_bytes(bytes.as_ref().try_into().expect("eight bytes")))
}

impl Machine for Chain {
    type Command = Bytes;

    fn restore(&mut self, view: &dyn View) -> Result<(), EngineError> {
        self.count = number(view.get(b"count")?);
        Ok(())
    }

    fn decode(command: &Bytes) -> Result<Bytes, String> {
        Ok(command.clone())
    }

    fn refusal(reason: &str) -> Bytes {
        unreachable!("every command is one, and this is none: {reason}")
    }

    fn carry_out(&mut self, txn: &mut Txn<'_>, _at: At, command: Bytes) -> Result<Bytes, EngineError> {
        let durable = number(txn.get(b"count")?);
        assert_eq!(durable, self.count, "the cache is what the state says");
        assert_ne!(command, BUG, "the machine has a bug");
        self.count += 1;
        let mut digest = blake3::Hasher::new();
        digest.update(&txn.get(b"digest")?.unwrap_or_default());
        digest.update(&command);
        let key = [b"c/", command.as_ref()].concat();
        let times = number(txn.get(&key)?) + 1;
        txn.put(key, Bytes::copy_from_slice(&times.to_be_bytes()));
        txn.put(&b"count"[..], Bytes::copy_from_slice(&self.count.to_be_bytes()));
        txn.put(&b"digest"[..], Bytes::copy_from_slice(digest.finalize().as_bytes()));
        Ok(Bytes::copy_from_slice(&self.count.to_be_bytes()))
    }
}

/// The number of commands that a member holds, and their digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub count: u64,
    digest: Bytes,
}

pub fn held(member: &Group) -> Held {
    member.state().read(|chain: &Chain, view| {
        let count = number(view.get(b"count").expect("readable"));
        assert_eq!(count, chain.count, "a consistent cut");
        Held { count, digest: view.get(b"digest").expect("readable").unwrap_or_default() }
    })
}

/// Returns how often a member applied `command`.
pub fn times(member: &Group, command: &str) -> u64 {
    member.state().view(|view| number(view.get(&[b"c/", command.as_bytes()].concat()).expect("readable")))
}

pub fn commands(member: &Group) -> Vec<String> {
    let pairs = member.state().view(MemoryView::copy_of);
    let commands = pairs.iter().filter_map(|(key, _)| key.strip_prefix(b"c/"));
    commands.map(|command| String::from_utf8_lossy(command).into_owned()).collect()
}

/// A group and who leads it first.
#[derive(Clone, Copy)]
pub struct Plan {
    pub group: GroupId,
    pub first: &'static str,
}

pub struct Running {
    pub host: Arc<Host>,
    pub groups: BTreeMap<GroupId, Arc<Group>>,
    engines: Engines,
    runtime: Option<Runtime>,
}

impl Drop for Running {
    /// Waits until nothing of it runs: RocksDB must be closed before the process ends.
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        // Off this thread: a runtime must not be dropped from within another one.
        let stopping = std::thread::spawn(move || runtime.shutdown_timeout(Duration::from_secs(5)));
        stopping.join().expect("the runtime stops");
        self.engines.log_writer.stop();
    }
}

pub struct Cluster {
    pub cuts: Arc<Cuts>,
    pub replica: ReplicaConfig,
    plans: Vec<Plan>,
    addresses: BTreeMap<NodeId, String>,
    dirs: BTreeMap<NodeId, PathBuf>,
    running: BTreeMap<NodeId, Running>,
    /// Kills so far; each leaves a directory of its own.
    lives: usize,
    home: TempDir,
}

/// Returns an address that nobody else takes while its host is down: each has a loopback address of its own.
fn free_address() -> String {
    static ADDRESSES: AtomicU8 = AtomicU8::new(0);
    let [.., high, low] = std::process::id().to_be_bytes();
    let number = ADDRESSES.fetch_add(1, Ordering::Relaxed) % 250 + 2;
    let listener = std::net::TcpListener::bind((Ipv4Addr::new(127, high, low, number), 0)).expect("a port");
    listener.local_addr().expect("its address").to_string()
}

/// Opens a node's own data directory, or an empty one.
pub fn open(dir: &Path, id: NodeId) -> (Engines, Identity) {
    let memory = Memory { write_buffer_bytes: 16 << 20, block_cache_bytes: 16 << 20, background_jobs: 2 };
    std::fs::create_dir_all(dir).expect("a directory");
    let engine = |name: &str, mode: Mode| -> Arc<dyn Engine> {
        RocksEngine::open(&dir.join(name), mode, memory).expect("what is left opens")
    };
    let log = engine(LOG_DIR, Mode::Log);
    let state = engine(STATE_DIR, Mode::State);
    let identity = identity::settle(&RealDisk, dir, "test", id, &*log, &*state).expect("its own directory");
    let log_writer = LogWriter::start_thread(Arc::clone(&log)).expect("a thread");
    (Engines { log, log_writer, state }, identity)
}

pub async fn host(
    (engines, identity): (Engines, Identity),
    replica: ReplicaConfig,
    net: Arc<dyn Net>,
    address: &str,
) -> Arc<Host> {
    let config = HostConfig { identity, replica };
    let host = Host::start(config, Arc::clone(&net), Arc::new(SystemClock::new()), engines).expect("a host");
    let incoming = net.listen(address).await.expect("to listen");
    let service = host.peer_routes().prepare();
    let limits = Limits::for_programs("peers");
    tokio::spawn(world::net::serve(incoming, service, limits, std::future::pending()));
    host
}

impl Cluster {
    /// Nobody runs yet.
    pub fn new(replica: ReplicaConfig, plans: &[Plan]) -> Cluster {
        let home = tempfile::tempdir().expect("a directory");
        Cluster {
            cuts: Arc::default(),
            replica,
            plans: plans.to_vec(),
            addresses: NODES.map(|name| (node(name), free_address())).into(),
            dirs: NODES.map(|name| (node(name), home.path().join(name))).into(),
            running: BTreeMap::new(),
            lives: 0,
            home,
        }
    }

    /// One group led by `a1`, everybody running, a leader found.
    pub async fn with_one_group() -> Cluster {
        Cluster::with_group_like(ReplicaConfig::default()).await
    }

    pub async fn with_group_like(replica: ReplicaConfig) -> Cluster {
        let mut cluster = Cluster::new(replica, &[Plan { group: GROUP, first: "a1" }]);
        cluster.start_all().await;
        cluster.leader(GROUP).await;
        cluster
    }

    /// One group in which everybody holds a first command.
    pub async fn with_one_command() -> Cluster {
        let cluster = Cluster::with_one_group().await;
        cluster.put(GROUP, "one").await;
        cluster.wait_equal(GROUP, 1).await;
        cluster
    }

    fn voters(&self) -> [(NodeId, String); 3] {
        NODES.map(|name| (node(name), self.address(name).to_owned()))
    }

    pub async fn start_all(&mut self) {
        for name in NODES {
            self.start(name).await;
        }
    }

    pub async fn kill_all(&mut self) {
        for name in NODES {
            self.kill(name).await;
        }
    }

    pub async fn start(&mut self, name: &str) {
        let id = node(name);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let address = self.addresses[&id].clone();
        let net: Arc<dyn Net> =
            Arc::new(CutNet { own: address.clone(), cuts: Arc::clone(&self.cuts), below: Arc::new(TcpNet) });
        let replica = self.replica.clone();
        let dir = self.dirs[&id].clone();
        let voters = self.voters();
        let plans = self.plans.clone();
        let started = runtime.spawn(async move {
            let (engines, identity) = open(&dir, id);
            let host = host((engines.clone(), identity), replica, net, &address).await;
            let mut groups = BTreeMap::new();
            for plan in plans {
                let group = host.add_group(plan.group, Chain::default(), &voters, node(plan.first)).await;
                groups.insert(plan.group, group.expect("a group"));
            }
            (host, groups, engines)
        });
        let (host, groups, engines) = started.await.expect("the start");
        self.running.insert(id, Running { host, groups, engines, runtime: Some(runtime) });
    }

    /// Stops a host as SIGKILL would: nothing is flushed. The next start finds the files as they were then.
    pub async fn kill(&mut self, name: &str) {
        let id = node(name);
        let mut running = self.running.remove(&id).expect("it runs");
        let runtime = running.runtime.take().expect("a runtime");
        let live = self.dirs[&id].clone();
        self.lives += 1;
        let image = self.home.path().join(format!("{name}.{}", self.lives));
        self.dirs.insert(id, image.clone());
        // Off this thread: a runtime must not be dropped from within another one.
        let stopped = tokio::task::spawn_blocking(move || {
            runtime.shutdown_timeout(Duration::from_secs(5));
            running.engines.log_writer.stop();
            // Before the engines close: closing would write the memtables.
            copy_image(&live, &image);
            drop(running);
        });
        stopped.await.expect("dropped");
    }

    /// Stops one member and starts it again, while its host goes on.
    pub async fn restart_member(&mut self, name: &str) {
        let voters = self.voters();
        let running = self.running.get_mut(&node(name)).expect("it runs");
        drop(running.groups.remove(&GROUP));
        let host = Arc::clone(&running.host);
        let restarted = running.runtime.as_ref().expect("a runtime").spawn(async move {
            host.remove_group(GROUP).await.expect("a log that can be written");
            host.add_group(GROUP, Chain::default(), &voters, node("a1")).await.expect("a group")
        });
        running.groups.insert(GROUP, restarted.await.expect("the start"));
    }

    /// Erases one member, as after a move away, and starts it again, as for a move back.
    pub async fn erase_and_rejoin(&mut self, name: &str) {
        let running = self.running.get_mut(&node(name)).expect("it runs");
        drop(running.groups.remove(&GROUP));
        let host = Arc::clone(&running.host);
        let rejoined = running.runtime.as_ref().expect("a runtime").spawn(async move {
            host.remove_group(GROUP).await.expect("a log that can be written");
            host.erase_group(GROUP).await.expect("erased");
            host.join_group(GROUP, Chain::default(), Default::default(), node("a1")).await.expect("a group")
        });
        running.groups.insert(GROUP, rejoined.await.expect("the start"));
    }

    pub fn dir(&self, name: &str) -> &Path {
        &self.dirs[&node(name)]
    }

    /// Loses the disk of a host that runs: it starts again on an empty one.
    pub async fn lose_disk(&mut self, name: &str) {
        self.kill(name).await;
        self.lives += 1;
        self.dirs.insert(node(name), self.home.path().join(format!("{name}.{}", self.lives)));
        self.start(name).await;
    }

    /// Puts a group on the disks of hosts that do not run yet.
    pub async fn bootstrap(&self, group: GroupId, pairs: &[(Bytes, Bytes)]) -> Result<(), EngineError> {
        let opened = NODES.map(|name| open(self.dir(name), node(name)));
        let voters: Vec<(MemberId, String)> = opened
            .iter()
            .map(|(_, identity)| (identity.member, self.addresses[&identity.member.node].clone()))
            .collect();
        for (engines, _) in &opened {
            let bootstrap = SnapshotBootstrap { group, voters: &voters, now: UnixMs(5) };
            let amend = |txn: &mut Txn<'_>| {
                txn.put(&b"amended"[..], &b"yes"[..]);
                Ok(())
            };
            let mut pairs = pairs.iter().cloned().map(Ok);
            bootstrap.put(engines, Chain::default(), &mut pairs, &amend).await?;
            engines.log_writer.stop();
        }
        Ok(())
    }

    pub fn member(&self, name: &str) -> MemberId {
        self.running[&node(name)].host.identity().member
    }

    pub fn host(&self, name: &str) -> Arc<Host> {
        Arc::clone(&self.running[&node(name)].host)
    }

    pub fn group(&self, name: &str, group: GroupId) -> Arc<Group> {
        Arc::clone(&self.running[&node(name)].groups[&group])
    }

    pub fn address(&self, name: &str) -> &str {
        &self.addresses[&node(name)]
    }

    pub fn members(&self, group: GroupId) -> Vec<Arc<Group>> {
        self.running.values().map(|running| Arc::clone(&running.groups[&group])).collect()
    }

    /// Looks at a group's members again and again until `look` finds something.
    async fn wait<T>(
        &self,
        what: &str,
        group: GroupId,
        mut look: impl FnMut(&[Arc<Group>]) -> Option<T>,
    ) -> T {
        let members = self.members(group);
        for _ in 0..LOOKS_MAX {
            if let Some(found) = look(&members) {
                return found;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        panic!("{group}: never {what}: {:#?}", members.iter().map(|m| m.status()).collect::<Vec<_>>());
    }

    pub async fn eventually(&self, what: &str, mut is_so: impl FnMut() -> bool) {
        self.wait(what, GROUP, |_| is_so().then_some(())).await;
    }

    /// The member that leads, as soon as one does and says so.
    pub async fn leader(&self, group: GroupId) -> Arc<Group> {
        let leader = |members: &[Arc<Group>]| members.iter().find(|member| member.is_leader()).cloned();
        self.wait("a leader", group, leader).await
    }

    /// Waits until every running member holds the same, at least `count` commands of it.
    pub async fn wait_equal(&self, group: GroupId, count: u64) -> Held {
        let equal = |members: &[Arc<Group>]| {
            let held: Vec<Held> = members.iter().map(|member| held(member)).collect();
            (held.iter().all(|one| one == &held[0]) && held[0].count >= count).then(|| held[0].clone())
        };
        self.wait("equal", group, equal).await
    }

    /// Puts a host's new disk in the place of its lost one, by the hosts of `asked`. Returns the steps taken.
    pub async fn replace(&self, name: &str, asked: &[&str]) -> Result<usize, ChangeError> {
        let new = self.member(name);
        let address = self.address(name);
        let mut taken = 0;
        for _ in 0..1_000 {
            let mut done = 0;
            for host in asked {
                let steps = self.host(host).replace(new, address, false).await.expect("the right disk");
                for (_, step) in steps {
                    match step {
                        Ok(Step::Done) => done += 1,
                        Ok(Step::Wait { .. }) => {}
                        Ok(_) => taken += 1,
                        Err(ChangeError::NotLeader { .. } | ChangeError::Unknown(_)) => {}
                        // Who has just died is missed a moment later.
                        Err(ChangeError::Refused(MemberError::Alive { .. })) => {}
                        // A new leader has not heard from its follower yet.
                        Err(ChangeError::Refused(MemberError::NoQuorum { .. })) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            if done >= self.plans.len() {
                return Ok(taken);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{new} was not put in its place: {:#?}", self.host(asked[0]).status());
    }

    /// Proposes wherever the leader is until acknowledged. Repeats unknown outcomes: the chain counts them.
    pub async fn put(&self, group: GroupId, command: &str) {
        for _ in 0..LOOKS_MAX {
            for member in self.members(group) {
                match member.propose(Bytes::copy_from_slice(command.as_bytes())).await {
                    Ok(_) => return,
                    Err(error @ ProposeError::Invalid(_)) => panic!("{command}: {error}"),
                    Err(_) => {}
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        panic!("{command} was never acknowledged");
    }
}
