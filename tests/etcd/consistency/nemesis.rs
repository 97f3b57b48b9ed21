//! Injects faults into zones: kills, pauses, and partitions in one or both directions, sometimes two at once.
//!
//! The kinds of fault take turns, so that even a short run has each. Zone and duration are random, with a
//! bias towards the leader of the etcd group.
//!
//! Invariant: after each fault, all zones run and reach each other again.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use sim::RunState;
use sim::history::Outcome;
use sim::history::kv::KvCall;
use sim::host::etcd::Etcd;
use sim::host::kv::{Api, KvClient};
use sim::oracle::i8_replay;
use sim::time::elapsed_ms;
use tests::NODES;
use tests::zones::Zones;
use tokio::time::{sleep, timeout};
use world::rng::Stream;

const LASTS_MS: RangeInclusive<u64> = 1_000..=3_500;
/// The length of a zone's stall, which exceeds leases and deadlines.
const STILL_MS: RangeInclusive<u64> = 3_000..=12_000;
const QUIET_MS: RangeInclusive<u64> = 800..=2_500;
const LEADER_WITHIN: Duration = Duration::from_millis(300);
/// Attempts to write while one zone is cut off; each waits for seconds.
const WRITES_MAX: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    Pause,
    CutOff,
    /// What a zone sends reaches nobody; it hears everybody.
    Mute,
    Part,
    /// A zone is cut off and another one is ended: nothing can be acknowledged.
    NoQuorum,
    AllKilled,
}

pub const FAULTS: [Fault; 7] =
    [Fault::CutOff, Fault::Kill, Fault::Pause, Fault::Mute, Fault::Part, Fault::NoQuorum, Fault::AllKilled];

/// Returns true if a client was told less than another had been told before it asked.
fn is_broken(record: &RunState) -> bool {
    let evidence = record.evidence();
    let mut histories = [&evidence.kv.history, &evidence.etcd.history].into_iter();
    histories.any(|history| i8_replay::check(history, None).violation_count > 0)
}

pub struct Nemesis {
    /// One for each zone.
    clients: Vec<KvClient<Etcd>>,
    members: Vec<u64>,
    chance: Stream,
}

impl Nemesis {
    pub async fn new(mut clients: Vec<KvClient<Etcd>>, chance: Stream) -> Nemesis {
        let mut members = Vec::new();
        for client in &mut clients {
            let status = client.api.0.status().await.expect("it serves");
            members.push(status.header().expect("a header").member_id());
        }
        Nemesis { clients, members, chance }
    }

    /// Does harm in turn, to the leader if `leader_always`: for this time, and on a slow machine up to twice as long,
    /// until every kind has come; not any more when a promise was broken. Returns the kinds that came.
    pub async fn run(
        &mut self,
        zones: &mut Zones,
        record: &RunState,
        faults: &[Fault],
        lasts: Duration,
        leader_always: bool,
    ) -> BTreeSet<Fault> {
        let mut came = BTreeSet::new();
        let lasts_ms = u64::try_from(lasts.as_millis()).expect("a test is short");
        let until_ms = elapsed_ms() + lasts_ms;
        for fault in faults.iter().copied().cycle() {
            self.pause(QUIET_MS).await;
            let over_ms = elapsed_ms().saturating_sub(until_ms);
            let is_over = over_ms > 0 && (came.len() == faults.len() || over_ms > lasts_ms);
            if is_over || is_broken(record) {
                break;
            }
            if let Some(fallen) = zones.fallen() {
                panic!("{fallen}");
            }
            let zone = self.victim(leader_always).await;
            println!("{:>6} ms: {fault:?} {}", elapsed_ms(), NODES[zone]);
            came.insert(fault);
            self.strike(fault, zone, zones).await;
        }
        came
    }

    async fn pause(&mut self, range_ms: RangeInclusive<u64>) {
        sleep(Duration::from_millis(self.chance.random_range(range_ms))).await;
    }

    async fn strike(&mut self, fault: Fault, zone: usize, zones: &mut Zones) {
        let other = (zone + self.chance.random_range(1..NODES.len())) % NODES.len();
        match fault {
            Fault::Kill => zones.kill(zone),
            Fault::Pause => zones.pause(zone),
            Fault::CutOff | Fault::NoQuorum => zones.cut_off(zone),
            Fault::Mute => zones.mute(zone),
            Fault::Part => zones.part(zone, other),
            Fault::AllKilled => (0..NODES.len()).for_each(|zone| zones.kill(zone)),
        }
        self.pause(if fault == Fault::Pause { STILL_MS } else { LASTS_MS }).await;
        match fault {
            Fault::Kill => zones.start(zone),
            Fault::Pause => zones.resume(zone),
            Fault::AllKilled => (0..NODES.len()).for_each(|zone| zones.start(zone)),
            Fault::NoQuorum => {
                zones.kill(other);
                self.pause(LASTS_MS).await;
                zones.start(other);
            }
            Fault::CutOff => self.invite_stale_read(zone, other).await,
            Fault::Mute | Fault::Part => {}
        }
        zones.heal();
    }

    /// Writes through another zone, then reads at the one that is cut off. Left to chance this may not happen in a
    /// whole run: that zone's own clients soon all wait for writes.
    async fn invite_stale_read(&mut self, cut_off: usize, other: usize) {
        let key = format!("{}nemesis", Etcd::PREFIX);
        for attempt in 0..WRITES_MAX {
            let put = KvCall::Put { key: key.clone(), value: format!("nemesis.{}.{attempt}", elapsed_ms()) };
            if let Some(Outcome::Done(_)) = self.clients[other].call(put).await {
                self.clients[cut_off].call(KvCall::Get { key }).await;
                return;
            }
            self.pause(QUIET_MS).await;
        }
        panic!("{} takes no write while only {} is cut off", NODES[other], NODES[cut_off]);
    }

    async fn victim(&mut self, leader_always: bool) -> usize {
        let chosen = leader_always || self.chance.random_ratio(1, 2);
        match self.leader().await.filter(|_| chosen) {
            Some(leader) => leader,
            None => self.chance.random_range(0..NODES.len()),
        }
    }

    async fn leader(&mut self) -> Option<usize> {
        for client in &mut self.clients {
            let Ok(Ok(status)) = timeout(LEADER_WITHIN, client.api.0.status()).await else { continue };
            if let Some(zone) = self.members.iter().position(|member| *member == status.leader()) {
                return Some(zone);
            }
        }
        None
    }
}
