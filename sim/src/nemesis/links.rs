//! Faults of the links between hosts: cuts in one or both directions, firewalls, latency, and held or lost messages.
//!
//! Invariant: a link works only when no fault affects it, so ending one of two overlapping faults does not
//! repair it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use world::NodeId;

use super::{Nemesis, all_names, both, pairs};
use crate::env::wires::{self, Way};
use crate::host::{APPS, BANK, CROWD, OPERATOR};
use crate::schedule::{Fault, Kind};
use crate::stage::Stage;
use crate::target::Target;

/// Interval at which messages are lost.
const LOSE_EVERY_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Index of a fault in the schedule.
    Fault(usize),
    /// Node without power.
    Power(NodeId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    Cut,
    /// Messages are held back, and arrive when the link is repaired.
    Held,
    /// Calls in this direction are dropped. Answers to calls in the other direction pass.
    Firewalled,
}

/// One direction of a link: from, to.
pub type Pair = (String, String);

/// State of both directions of a link.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct LinkState {
    cut_forward: bool,
    cut_back: bool,
    held: bool,
}

#[derive(Default)]
pub struct Links {
    against: BTreeMap<Reason, BTreeSet<(Impairment, Pair)>>,
    /// State of each link as last applied to the simulation.
    told: BTreeMap<Pair, LinkState>,
    /// True if a link was impaired or repaired since this flag was last cleared.
    pub changed: bool,
}

impl Links {
    fn is(&self, way: Impairment, from: &str, to: &str) -> bool {
        let link = (way, (from.to_owned(), to.to_owned()));
        self.against.values().any(|links| links.contains(&link))
    }

    /// Returns true if a call from one host reaches the other, and is answered at once.
    pub fn lets_call(&self, from: &str, to: &str) -> bool {
        let impaired = |way| self.is(way, from, to) || self.is(way, to, from);
        !impaired(Impairment::Held)
            && !impaired(Impairment::Cut)
            && !self.is(Impairment::Firewalled, from, to)
    }

    /// Returns true if messages pass between the two, both ways and at once.
    pub fn works(&self, one: &str, other: &str) -> bool {
        self.lets_call(one, other) && self.lets_call(other, one)
    }

    pub(crate) fn impair(&mut self, reason: Reason, way: Impairment, pairs: impl IntoIterator<Item = Pair>) {
        self.changed = true;
        self.against.entry(reason).or_default().extend(pairs.into_iter().map(|pair| (way, pair)));
    }

    /// Removes one reason for impairment; returns true if it was present.
    pub fn mend(&mut self, reason: Reason) -> bool {
        self.changed = true;
        self.against.remove(&reason).is_some()
    }

    pub(crate) fn all_work(&self) -> bool {
        self.against.is_empty()
    }

    /// Returns true if nothing passes between `host` and any of `others`, in either direction.
    pub fn alone(&self, host: &str, others: &[String]) -> bool {
        others
            .iter()
            .all(|other| self.is(Impairment::Cut, host, other) && self.is(Impairment::Cut, other, host))
    }

    /// Applies the changes to the simulation; returns true if there were any.
    pub fn tell(&mut self, sim: &turmoil::Sim<'_>) -> bool {
        let impaired = self.against.values().flatten().map(|(_, (from, to))| (from.min(to), from.max(to)));
        let links = impaired.map(|(one, other)| (one.clone(), other.clone()));
        let links: BTreeSet<Pair> = links.chain(self.told.keys().cloned()).collect();
        let firewalled = self.against.values().flatten().filter(|(way, _)| *way == Impairment::Firewalled);
        let mut changed = wires::set_firewalls(&firewalled.map(|(_, route)| route.clone()).collect());
        for (one, other) in &links {
            let one = one.as_str();
            let other = other.as_str();
            let held = self.is(Impairment::Held, one, other) || self.is(Impairment::Held, other, one);
            let cut_forward = self.is(Impairment::Cut, one, other);
            let cut_back = self.is(Impairment::Cut, other, one);
            let now = LinkState { cut_forward, cut_back, held };
            let before = self.told.insert((one.to_owned(), other.to_owned()), now).unwrap_or_default();
            if before == now {
                continue;
            }
            changed = true;
            let uncut = if held { Way::Held } else { Way::Open };
            wires::set(one, other, if cut_forward || cut_back { Way::Cut } else { uncut });
            if before.held {
                sim.release(one, other);
            }
            sim.repair(one, other);
            match (cut_forward, cut_back, held) {
                (true, true, _) => sim.partition(one, other),
                (true, false, _) => sim.partition_oneway(one, other),
                (false, true, _) => sim.partition_oneway(other, one),
                (false, false, true) => sim.hold(one, other),
                (false, false, false) => {}
            }
        }
        changed
    }
}

impl Nemesis {
    /// Impairs links; returns true if it happened.
    pub(super) fn strain(&mut self, stage: &mut Stage, number: usize, fault: &Fault) -> bool {
        let aimed = aimed_at(stage, fault);
        let (way, links) = match fault.kind {
            Kind::Flap | Kind::LoseMessages => {
                self.again(stage, number);
                return !aimed.is_empty();
            }
            Kind::Latency => {
                let most_ms = fault.amount.unsigned_abs();
                delay(stage, fault, &(most_ms / 2..=most_ms));
                return !aimed.is_empty();
            }
            Kind::OneWay => (Impairment::Cut, aimed),
            Kind::Firewall => (Impairment::Firewalled, aimed),
            Kind::Hold => (Impairment::Held, aimed),
            // turmoil ticks every running host in each step and has no public way to skip one. So the host's
            // links are held instead, and its timers keep running.
            Kind::Pause => (Impairment::Held, pairs(&hosts(stage, &fault.place), &all_names(stage))),
            _ => (Impairment::Cut, both(aimed).collect()),
        };
        self.links.impair(Reason::Fault(number), way, links);
        self.links.tell(&stage.sim)
    }

    /// Cuts or repairs the links, in turn; returns the time until the next change.
    pub(super) fn flap(&mut self, stage: &Stage, number: usize, fault: &Fault) -> u64 {
        if !self.links.mend(Reason::Fault(number)) {
            self.links.impair(Reason::Fault(number), Impairment::Cut, both(aimed_at(stage, fault)));
        }
        self.links.tell(&stage.sim);
        self.chance.random_range(1..=fault.amount.unsigned_abs().max(1))
    }

    /// Randomly drops the messages in flight on working links; returns the time until the next try. turmoil's
    /// own `fail_rate` is not used, because it would repair one-way cuts.
    pub(super) fn lose(&mut self, stage: &Stage, fault: &Fault) -> u64 {
        let sim = &stage.sim;
        let percent = u32::try_from(fault.amount).unwrap_or_default();
        for (one, other) in aimed_at(stage, fault) {
            if !self.links.works(&one, &other) || !self.chance.random_ratio(percent, 100) {
                continue;
            }
            let from = sim.lookup(one.as_str());
            let to = sim.lookup(other.as_str());
            let mut lost = 0;
            sim.links(|links| {
                let here = links.filter(|link| link.pair() == (from, to) || link.pair() == (to, from));
                lost = here.map(Iterator::count).sum();
            });
            // What is on the way when a link is cut is lost; what is sent next passes again.
            sim.partition(one.as_str(), other.as_str());
            sim.repair(one.as_str(), other.as_str());
            stage.shared.count("messages-lost", lost as u64);
        }
        LOSE_EVERY_MS
    }
}

/// Returns the links from the victims to the other side.
fn aimed_at(stage: &Stage, fault: &Fault) -> Vec<Pair> {
    let faced = stage.sites.iter().filter(|site| fault.faces(site.id)).map(|site| site.name());
    let other = if fault.and.is_empty() { faced.collect() } else { hosts(stage, &fault.and) };
    pairs(&hosts(stage, &fault.place), &other)
}

fn hosts(stage: &Stage, places: &[Target]) -> Vec<String> {
    let hosts = |place: &Target| match place {
        Target::Crowd => vec![CROWD.to_owned(), APPS.to_owned()],
        Target::Operator => vec![OPERATOR.to_owned()],
        Target::Bank => vec![BANK.to_owned()],
        place => stage.sites.iter().filter(|site| place.covers(site.id)).map(|site| site.name()).collect(),
    };
    places.iter().flat_map(hosts).collect()
}

/// Sets the shortest and longest latency of the fault's links.
pub(super) fn delay(stage: &Stage, fault: &Fault, latency_ms: &RangeInclusive<u64>) {
    for (one, other) in aimed_at(stage, fault) {
        set_latency(&stage.sim, &one, &other, latency_ms);
    }
}

/// Sets the shortest and longest latency between two hosts. Setting only the longest is not enough:
/// below the network's shortest, turmoil panics at the next message.
fn set_latency(sim: &turmoil::Sim<'_>, one: &str, other: &str, latency_ms: &RangeInclusive<u64>) {
    let min = *latency_ms.start();
    let max = *latency_ms.end();
    assert!(min <= max, "a message takes at least {min} and at most {max} ms");
    sim.set_link_latency(one, other, Duration::from_millis(min));
    sim.set_link_max_message_latency(one, other, Duration::from_millis(max));
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use turmoil::net::{TcpListener, TcpStream};

    use super::*;

    /// Returns the shortest and longest round trip over a link with this latency; others have 5 to 9 ms.
    fn round_trips(latency: &RangeInclusive<u64>) -> (u64, u64) {
        let mut sim = turmoil::Builder::new()
            .rng_seed(1)
            .min_message_latency(Duration::from_millis(5))
            .max_message_latency(Duration::from_millis(9))
            .build();
        sim.host("echo", || async {
            let listener = TcpListener::bind(("0.0.0.0", 1)).await?;
            let (mut caller, _) = listener.accept().await?;
            loop {
                let byte = caller.read_u8().await?;
                caller.write_u8(byte).await?;
            }
        });
        let (told, trips) = std::sync::mpsc::channel();
        sim.client("caller", async move {
            let mut echo = TcpStream::connect("echo:1").await?;
            for _ in 0..20 {
                let sent = tokio::time::Instant::now();
                echo.write_u8(7).await?;
                echo.read_u8().await?;
                told.send(u64::try_from(sent.elapsed().as_millis())?)?;
            }
            Ok(())
        });
        set_latency(&sim, "caller", "echo", latency);
        sim.run().expect("twenty round trips");
        let trips: Vec<u64> = trips.try_iter().collect();
        (*trips.iter().min().expect("some"), *trips.iter().max().expect("some"))
    }

    #[test]
    fn messages_take_what_was_asked_for_on_a_link_slower_or_faster_than_the_network() {
        let (least, most) = round_trips(&(100..=120));
        assert!(200 <= least, "{least} to {most} ms there and back");
        assert!(most <= 250, "{least} to {most} ms there and back");
        let (least, most) = round_trips(&(1..=2));
        assert!(2 <= least, "{least} to {most} ms there and back");
        assert!(most < 10, "{least} to {most} ms there and back");
    }
}
