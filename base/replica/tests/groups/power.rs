//! Power cuts of all three nodes at once, at random moments under load: nothing acknowledged may be lost.
//!
//! One life of the cluster is one runtime with a paused clock; cutting the power drops it. The disks are
//! outside and forget what was not durable. The seed fixes what this test draws (load, moments, delays, what
//! a cut leaves); openraft draws its election timeouts itself, so a seed is a family of runs, not one run.
//!
//! Not here: faults of one node while the others go on. The simulator has those (crate `sim`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use replica::config::ReplicaConfig;
use replica::engine::Engine;
use replica::engine::sim::{Faults, SimDisk, SimEngine};
use replica::group::Group;
use replica::host::{Engines, Host, HostError};
use replica::identity;
use replica::log::LogWriter;
use replica::member::Member;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use world::disk::RealDisk;
use world::net::{Connection, Incoming, Net};
use world::rng::{Seed, Stream};

use crate::cluster::{Chain, GROUP, NODES, commands, held, host, node, times};

const LIVES: usize = 10;
const WRITERS: usize = 4;
/// A healed cluster is equal and serves within this time of its own clock.
const HEALED_WITHIN: Duration = Duration::from_secs(30);

pub type Chance = Arc<Mutex<Stream>>;
/// A member, and the host that must live as long.
pub type Running = (Arc<Host>, Arc<Group>);

const WIRE_BYTES: usize = 256 << 10;

/// A network inside one runtime, as listeners by address: no socket, no thread, no time of its own.
#[derive(Clone, Default)]
pub struct MemNet {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::Sender<Connection>>>>,
}

#[async_trait]
impl Net for MemNet {
    /// Takes the address over: who listened there before is dead.
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let (sender, receiver) = mpsc::channel(64);
        self.listeners.lock().insert(address.to_owned(), sender);
        Ok(Box::pin(ReceiverStream::new(receiver).map(Ok)))
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let listener = self.listeners.lock().get(address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = tokio::io::duplex(WIRE_BYTES);
        let sent = listener.send(Connection::new(far, None)).await;
        sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Connection::new(near, None))
    }
}

/// Disks of one node, which survive a power cut.
pub struct Machine {
    name: &'static str,
    dir: tempfile::TempDir,
    log: SimDisk,
    pub state: SimDisk,
    /// Time that is added to each sync of the log.
    pub slowness: Arc<Mutex<Duration>>,
    pub replica: ReplicaConfig,
}

/// Commands that clients have sent, and those acknowledged.
#[derive(Default)]
struct Ledger {
    acknowledged: BTreeSet<String>,
    attempted: BTreeSet<String>,
}

fn below(chance: &Chance, bound: u64) -> u64 {
    chance.lock().random_range(0..bound)
}

pub fn chance(seed: u64) -> Chance {
    Arc::new(Mutex::new(Seed::from_number(seed).stream(0)))
}

pub fn address(name: &str) -> String {
    format!("{name}:7000")
}

pub fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime")
}

impl Machine {
    pub fn new(name: &'static str, faults: Faults) -> Machine {
        let log = SimDisk::new();
        let state = SimDisk::new();
        log.set_faults(faults);
        let dir = tempfile::tempdir().expect("a directory");
        let replica =
            ReplicaConfig { snapshot_every_entries: 40, keep_entries: 8, ..ReplicaConfig::default() };
        Machine { name, dir, log, state, slowness: Arc::default(), replica }
    }

    fn cut(&self, chance: &Chance) {
        for disk in [&self.log, &self.state] {
            disk.crash(&mut |bound| usize::try_from(below(chance, bound as u64)).expect("small"));
        }
    }

    /// Starts the node, without a group.
    pub async fn boot(&self, net: &(impl Net + Clone + 'static), chance: &Chance) -> Arc<Host> {
        let log: Arc<dyn Engine> = SimEngine::open(&self.log);
        let state: Arc<dyn Engine> = SimEngine::open(&self.state);
        let identity = identity::settle(&RealDisk, self.dir.path(), "test", node(self.name), &*log, &*state);
        let identity = identity.expect("its own disk");
        // A sync takes up to 8 ms, longer than the network: what is acknowledged too early is found.
        let syncs = Arc::clone(chance);
        let slowness = Arc::clone(&self.slowness);
        let pause = move || -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
            Box::pin(sleep(Duration::from_micros(below(&syncs, 8_000)) + *slowness.lock()))
        };
        let log_writer = LogWriter::start_task(Arc::clone(&log), Arc::new(pause));
        let engines = Engines { log, log_writer, state };
        host((engines, identity), self.replica.clone(), Arc::new(net.clone()), &address(self.name)).await
    }

    /// Starts the node's member of a group that the first of `voters` founds.
    pub async fn start(
        &self,
        net: &(impl Net + Clone + 'static),
        chance: &Chance,
        voters: &[&str],
    ) -> Result<Running, HostError> {
        let host = self.boot(net, chance).await;
        let founder = node(voters[0]);
        let voters: Vec<_> = voters.iter().map(|name| (node(name), address(name))).collect();
        let group = host.add_group(GROUP, Chain::default(), &voters, founder).await?;
        Ok((host, group))
    }
}

/// Proposes the next command; returns true if it was acknowledged.
async fn put(group: &Group, ledger: &Mutex<Ledger>) -> bool {
    let command = {
        let mut ledger = ledger.lock();
        let command = format!("c{:06}", ledger.attempted.len());
        ledger.attempted.insert(command.clone());
        command
    };
    let outcome = group.propose(Bytes::from(command.clone())).await;
    if outcome.is_ok() {
        ledger.lock().acknowledged.insert(command);
    } else {
        // A paused clock goes on only when everybody waits.
        sleep(Duration::from_millis(5)).await;
    }
    outcome.is_ok()
}

/// Proposes one command after the other wherever a leader is, until the power fails.
async fn write(groups: Vec<Arc<Group>>, ledger: Arc<Mutex<Ledger>>) {
    loop {
        if let Some(leader) = groups.iter().find(|group| group.is_leader()) {
            put(leader, &ledger).await;
        } else {
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Every acknowledged command is there once, nothing is there twice or was never sent.
fn check(group: &Group, ledger: &Ledger, when: &str) {
    let there: BTreeSet<String> = commands(group).into_iter().collect();
    let lost: Vec<&String> = ledger.acknowledged.difference(&there).collect();
    assert!(lost.is_empty(), "{when}: acknowledged and lost: {lost:?}");
    let invented: Vec<&String> = there.difference(&ledger.attempted).collect();
    assert!(invented.is_empty(), "{when}: never sent: {invented:?}");
    for command in &there {
        assert_eq!(times(group, command), 1, "{when}: {command} was applied more than once");
    }
}

/// Waits until all members hold the same and one of them serves; compares with the ledger.
async fn heal(groups: &[Arc<Group>], ledger: &Mutex<Ledger>, when: &str) {
    let healed = async {
        loop {
            let served = match groups.iter().find(|group| group.is_leader()) {
                Some(leader) => leader.read_barrier().await.is_ok(),
                None => false,
            };
            let states: Vec<_> = groups.iter().map(|group| held(group)).collect();
            if served && states.iter().all(|state| *state == states[0]) {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    let statuses = || groups.iter().map(|group| group.status()).collect::<Vec<_>>();
    let outcome = tokio::time::timeout(HEALED_WITHIN, healed).await;
    assert!(outcome.is_ok(), "{when}: not healed: {:#?}", statuses());
    for group in groups {
        check(group, &ledger.lock(), when);
    }
}

async fn live(machines: &[Machine], ledger: &Arc<Mutex<Ledger>>, chance: &Chance, when: &str) {
    let net = MemNet::default();
    let mut running = Vec::new();
    for machine in machines {
        running.push(machine.start(&net, chance, &NODES).await.expect("what is left opens"));
    }
    // Sometimes the power fails again before the members have found each other.
    if below(chance, 4) == 0 {
        sleep(Duration::from_millis(below(chance, 600))).await;
        return;
    }
    let groups: Vec<_> = running.iter().map(|(_, group)| Arc::clone(group)).collect();
    heal(&groups, ledger, when).await;
    for _ in 0..WRITERS {
        tokio::spawn(write(groups.clone(), Arc::clone(ledger)));
    }
    sleep(Duration::from_millis(below(chance, 1_500))).await;
}

/// Runs one seed; answers how many commands were acknowledged and how many batches the cuts took.
fn run(seed: u64, faults: Faults) -> (usize, u64) {
    let chance = chance(seed);
    let ledger = Arc::new(Mutex::new(Ledger::default()));
    let machines = NODES.map(|name| Machine::new(name, faults));
    for life in 0..=LIVES {
        let runtime = runtime();
        runtime.block_on(live(&machines, &ledger, &chance, &format!("seed {seed}, life {life}")));
        machines.iter().for_each(|machine| machine.cut(&chance));
    }
    let taken = machines.iter().map(|machine| machine.log.usage().lost_batches).sum();
    let acknowledged = ledger.lock().acknowledged.len();
    (acknowledged, taken)
}

/// More: `POWER_SEED=1000 POWER_SEEDS=500 cargo nextest run --profile long -p replica power`.
#[test]
fn no_acknowledged_write_is_lost_when_all_nodes_lose_power_at_once() {
    let read = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = read("POWER_SEED").unwrap_or(0);
    let mut acknowledged = 0;
    let mut taken = 0;
    for seed in first..first + read("POWER_SEEDS").unwrap_or(4) {
        let (more, lost) = run(seed, Faults::default());
        println!("seed {seed}: {more} acknowledged, {lost} unsynced batches lost");
        acknowledged += more;
        taken += lost;
    }
    assert!(acknowledged > 500, "only {acknowledged} writes: the cuts hit an idle cluster");
    assert!(taken > 20, "the cuts took only {taken} batches: they prove nothing");
}

#[test]
fn a_group_forms_whenever_the_power_fails_while_it_is_formed() {
    let mut taken = 0;
    for after_ms in 0..60 {
        let chance = chance(after_ms);
        let ledger = Mutex::default();
        let machines = NODES.map(|name| Machine::new(name, Faults::default()));
        let start = async || {
            let net = MemNet::default();
            let mut running = Vec::new();
            // The founder last: it asks at once.
            for machine in machines.iter().rev() {
                running.push(machine.start(&net, &chance, &NODES).await.expect("what is left opens"));
            }
            running.into_iter().unzip::<_, _, Vec<_>, Vec<_>>()
        };
        let is_begun = runtime().block_on(async {
            let (_hosts, groups) = start().await;
            sleep(Duration::from_millis(after_ms)).await;
            groups[2].members().voters.len() == NODES.len()
        });
        machines.iter().for_each(|machine| machine.cut(&chance));
        taken += if is_begun { machines[0].log.usage().lost_batches } else { 0 };
        runtime().block_on(async {
            let (_hosts, groups) = start().await;
            heal(&groups, &ledger, &format!("cut after {after_ms} ms")).await;
        });
    }
    assert!(taken > 0, "no cut took anything of a founder that had begun");
}

/// The check itself is checked: disks that lie about syncing are found out.
#[test]
fn disks_that_only_pretend_to_sync_lose_acknowledged_writes_and_this_test_sees_it() {
    let lying = Faults { ignore_syncs: true, ..Faults::default() };
    let seen = (0..20).any(|seed| {
        let quiet = std::panic::AssertUnwindSafe(|| run(seed, lying));
        std::panic::catch_unwind(quiet).is_err()
    });
    assert!(seen, "twenty seeds on lying disks lost nothing");
}

/// Starts a member that is its whole group, has commands acknowledged by it, and then does `work` with it.
fn alone<T>(machine: &Machine, ledger: &Mutex<Ledger>, work: impl AsyncFnOnce(&Group) -> T) -> T {
    runtime().block_on(async {
        let started = machine.start(&MemNet::default(), &chance(5), &["a1"]).await;
        let (_host, group) = started.expect("what is left opens");
        let until = ledger.lock().acknowledged.len() + 100;
        while ledger.lock().acknowledged.len() < until {
            put(&group, ledger).await;
        }
        work(&group).await
    })
}

/// Log or state put back from earlier in the same run: the marks of both fit, their ends do not.
#[test]
fn a_log_and_a_state_of_different_moments_are_refused() {
    for (log_is_old, expected) in
        [(true, ["the log ends at index", "log-db"]), (false, ["the log begins after", "state-db"])]
    {
        let mut machine = Machine::new("a1", Faults::default());
        let ledger = Mutex::default();
        let (old_log, old_state) = alone(&machine, &ledger, async |group| {
            let old = (machine.log.image(), machine.state.image());
            while group.status().purged_index < 200 {
                put(group, &ledger).await;
            }
            old
        });
        machine.cut(&chance(6));
        if log_is_old {
            machine.log = old_log;
        } else {
            machine.state = old_state;
        }
        let started = runtime().block_on(machine.start(&MemNet::default(), &chance(7), &["a1"]));
        let refused = started.err().expect("log and state do not fit").to_string();
        assert!(expected.iter().all(|part| refused.contains(part)), "{refused}");
        assert!(refused.contains("kv member replace"), "{refused}");
    }
}

#[test]
fn a_failed_disk_stops_its_member_which_says_why_and_serves_again_on_a_sound_one() {
    let failing = Faults { fail_next_sync: true, ..Faults::default() };
    let full = Faults { full_after_bytes: Some(0), ..Faults::default() };
    for (faults, expected) in [(failing, "input/output error"), (full, "no space left")] {
        let machine = Machine::new("a1", Faults::default());
        let ledger = Mutex::default();
        alone(&machine, &ledger, async |group| {
            machine.log.set_faults(faults);
            assert!(!put(group, &ledger).await, "acknowledged on a failed disk");
            sleep(Duration::from_secs(1)).await;
            let stopped = group.status().stopped.expect("a member whose disk failed has stopped");
            assert!(stopped.contains(expected), "it does not say why: {stopped}");
        });
        machine.log.set_faults(Faults::default());
        machine.cut(&chance(6));
        alone(&machine, &ledger, async |group| check(group, &ledger.lock(), "after the fault"));
    }
}
