//! Checks KvSvr's guarantees while three real processes are killed, paused and cut off. The simulator's
//! recording clients call them in real time, and its oracles check the history.
//!
//! ```text
//!   clients, watchers, holders of leases --calls--> zones a b c  <--kill, pause, cut-- nemesis
//!           '--> record --> oracles: linearizable, watches, leases
//! ```
//! `HONGBAO_FAULT_SECONDS` (default 55) sets the length of the run. `HONGBAO_FAULT_SEED` (by default from the
//! clock, and printed) repeats the faults of an earlier run, but not its timing.
//!
//! Invariant: a run passes only if every kind of fault occurred, clients were answered, watchers received
//! everything, and leases expired.
//!
//! Not here: disks that lose what was not synced, which a killed process does not show; the
//! simulator and `base/replica/tests/crash` do that.

mod nemesis;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvsvr::client::{Client, ClientConfig};
use sim::RunState;
use sim::history::kv::KvHistory;
use sim::host::etcd::Etcd;
use sim::host::etcd::lease::LeaseHolder;
use sim::host::kv::{Api, KvClient, KvWatcher, Native, final_scan};
use sim::oracle::Verdict;
use tests::NODES;
use tests::zones::{Zones, inside};
use tokio::task::JoinSet;
use tokio::time::timeout;
use world::clock::SystemClock;
use world::rng::Seed;
use world::{Clock, NodeId};

use nemesis::{FAULTS, Fault, Nemesis};

const CLIENTS_PER_ZONE: u32 = 2;
const KEYS: u32 = 5;
const HOLDERS: u32 = 3;
/// Number of the first client of the nemesis.
const NEMESIS: u32 = 90;
/// Time that a call of our own client may take.
const DEADLINE: Duration = Duration::from_millis(2_500);
/// Answered calls below which a history is too thin to prove anything.
const ANSWERS_MIN: usize = 1_100;
const HOME_WITHIN: Duration = Duration::from_secs(60);

fn from_environment(name: &str, default: u64) -> u64 {
    let number = |text: String| text.parse().unwrap_or_else(|_| panic!("{name}={text}: expected a number"));
    std::env::var(name).map_or(default, number)
}

/// Clients of the zones, and the record of what they were told.
struct RecordingClients {
    seed: Seed,
    /// One for each zone.
    etcd: Vec<Etcd>,
    /// Ours, each with another zone as the nearest.
    native: Vec<Native>,
    record: Arc<RunState>,
}

impl RecordingClients {
    async fn of(zones: &Zones, seed: Seed) -> RecordingClients {
        // Only nodes write the system group.
        let net = tests::clients::net(&zones.tls_dir(), "a1");
        let mut etcd = Vec::new();
        for address in &zones.addresses {
            etcd.push(Etcd::at(&net, &address.etcd).await);
        }
        let endpoint = |zone: usize| (node(zone), zones.addresses[zone].peers.clone());
        let native = |nearest: usize| {
            let order = (0..NODES.len()).map(|step| (nearest + step) % NODES.len());
            let config = ClientConfig::new(order.map(endpoint).collect(), 2);
            let config = ClientConfig { deadline: DEADLINE, ..config };
            Native(Arc::new(Client::new(Arc::clone(&net), config)))
        };
        RecordingClients {
            seed,
            etcd,
            native: (0..NODES.len()).map(native).collect(),
            record: Arc::default(),
        }
    }

    fn client<A: Api>(&self, number: u32, asks: Option<NodeId>, api: A) -> KvClient<A> {
        let chance = self.seed.stream(number.into());
        let device = self.seed.stream(300 + u64::from(number));
        let shared = Arc::clone(&self.record);
        let think_ms = (5, 60);
        // No device fails here.
        let device = shared.client_faults.apps.crash_chance(device);
        KvClient { number, asks, api, keys: KEYS, think_ms, chance, device, shared }
    }

    /// Starts those who work until they are sent home.
    fn work(&self) -> JoinSet<()> {
        let mut working = JoinSet::new();
        let mut numbers = 0..;
        let mut next = || numbers.next().expect("there are more numbers");
        for (zone, (etcd, native)) in self.etcd.iter().zip(&self.native).enumerate() {
            for _ in 0..CLIENTS_PER_ZONE {
                let client = self.client(next(), Some(node(zone)), etcd.clone());
                working.spawn(client.run_and_probe(node(zone)));
            }
            let mut client = self.client(next(), None, native.clone());
            working.spawn(async move { client.run().await });
        }
        for number in 0..HOLDERS {
            let chance = self.seed.stream(100 + u64::from(number));
            let shared = Arc::clone(&self.record);
            working.spawn(LeaseHolder { number, zones: self.etcd.clone(), chance, shared }.run());
        }
        working
    }

    /// Starts watchers, who go home when they have been sent everything.
    fn watch(&self) -> JoinSet<()> {
        let mut watching = JoinSet::new();
        for (native, stream) in self.native.iter().zip(200..) {
            let chance = || self.seed.stream(stream);
            let etcd = KvWatcher::new(self.etcd.clone(), chance(), Arc::clone(&self.record));
            watching.spawn(etcd.run());
            let native = KvWatcher::new(vec![native.clone()], chance(), Arc::clone(&self.record));
            watching.spawn(native.run());
        }
        watching
    }
}

fn node(zone: usize) -> NodeId {
    NODES[zone].parse().expect("a node's name")
}

async fn everybody(what: &str, mut tasks: JoinSet<()>) {
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            ended.expect("nobody panicked");
        }
    };
    assert!(timeout(HOME_WITHIN, all).await.is_ok(), "{what}: some never came home");
}

fn answered(history: &KvHistory) -> usize {
    history.ops().iter().filter(|op| op.reply().is_some()).count()
}

/// Returns the verdicts, the number of calls that were answered, and the kinds of faults that came.
async fn play(
    mutant: Option<&'static str>,
    faults: &[Fault],
    lasts: Duration,
) -> (Vec<Verdict>, usize, BTreeSet<Fault>) {
    let number = from_environment("HONGBAO_FAULT_SEED", SystemClock::new().now().0);
    println!("seed {number}: {} s of faults", lasts.as_secs());
    let mut zones = Zones::up(mutant);
    let recording = RecordingClients::of(&zones, Seed::from_number(number)).await;
    let working = recording.work();
    let watching = recording.watch();
    let record = &recording.record;
    let own =
        |zone: usize| recording.client(NEMESIS + zone as u32, Some(node(zone)), recording.etcd[zone].clone());
    let mut nemesis = Nemesis::new((0..NODES.len()).map(own).collect(), recording.seed.stream(999)).await;
    let came = nemesis.run(&mut zones, record, faults, lasts, mutant.is_some()).await;
    record.heal();
    record.send_home();
    everybody("clients", working).await;
    let scans = async {
        final_scan(recording.etcd.clone(), record).await;
        final_scan(recording.native.clone(), record).await;
    };
    timeout(HOME_WITHIN, Box::pin(scans)).await.expect("a zone is read to the end");
    everybody("watchers", watching).await;
    let evidence = record.evidence();
    assert!(evidence.probes.values().all(|serves| *serves), "not every zone serves: {:?}", evidence.probes);
    let answered = answered(&evidence.kv.history) + answered(&evidence.etcd.history);
    let verdicts = sim::judge_clients(&evidence);
    println!("{answered} calls answered");
    verdicts.iter().for_each(|verdict| println!("  {}: {}", verdict.property, verdict.detail));
    (verdicts, answered, came)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: network namespaces"]
async fn everything_promised_holds_while_zones_are_killed_paused_and_cut_off() {
    let name = "everything_promised_holds_while_zones_are_killed_paused_and_cut_off";
    if !tokio::task::block_in_place(|| inside(name)) {
        return;
    }
    let lasts = Duration::from_secs(from_environment("HONGBAO_FAULT_SECONDS", 55));
    let (verdicts, answered, faults) = play(None, &FAULTS, lasts).await;
    assert!(verdicts.iter().all(|verdict| verdict.held && verdict.checked > 0), "{verdicts:#?}");
    assert_eq!(faults.len(), FAULTS.len(), "not every kind of fault came: {faults:?}; give it more time");
    assert!(answered > ANSWERS_MIN, "only {answered} calls were answered");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: network namespaces"]
async fn a_zone_that_answers_reads_without_asking_a_quorum_is_found_out() {
    let name = "a_zone_that_answers_reads_without_asking_a_quorum_is_found_out";
    if !tokio::task::block_in_place(|| inside(name)) {
        return;
    }
    // It ends with the first cut that hits the leader.
    let faults = [Fault::CutOff];
    let (verdicts, ..) = play(Some("read-without-quorum"), &faults, Duration::from_secs(40)).await;
    let mut broken = verdicts.iter().filter(|verdict| verdict.violation_count > 0);
    assert!(broken.any(|verdict| verdict.property == "the KV is linearizable"), "{verdicts:#?}");
}
