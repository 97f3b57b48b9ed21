//! The nemesis injects a schedule's faults into a running simulation, and restarts nodes that exit.
//!
//! Invariant: every choice that a fault leaves open comes from the run's seed, and no fault outlasts the
//! fault phase. Faults are counted here; their effects are counted where they occur (`RunState::happened`).

mod links;
mod looks;
mod on_disks;
mod play;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;
use world::NodeId;
use world::rng::Stream;

use crate::history::conditions::Illness;
use crate::host::node::Site;
use crate::host::{APPS, BANK, CROWD, OPERATOR};
use crate::knobs::{Knobs, Purpose, stream};
use crate::oracle::i9_island::{Isolation, Outages, Trouble};
use crate::schedule::Schedule;
use crate::stage::Stage;
use links::{Impairment, Links, Pair, Reason};

/// Delay before the supervisor restarts a node that exited.
const SUPERVISED_AFTER_MS: u64 = 700;
/// Number of times a node refuses its disk before the operators replace it.
const REFUSALS_MAX: u32 = 2;
/// Error of a wall clock up to which slots start and packets are released in time.
const CLOCK_ERROR_MAX_MS: u64 = 1_000;
/// Time without trouble after which every node has asked every zone for the time.
const AGREED_AFTER_MS: u64 = 3_000;

/// Planned step. The numbers are indexes into the schedule.
#[derive(Clone, Copy, Debug)]
enum Later {
    Begin(usize),
    /// Next change of a fault that comes and goes.
    Again(usize),
    End(usize),
    Order(usize),
    Heal,
}

/// Troubles since all nodes last agreed on the time.
#[derive(Default)]
struct Doubts {
    /// Nodes whose wall clocks were wrong.
    wrong: BTreeSet<NodeId>,
    /// Nodes that were down, and may have forgotten other clocks' times.
    down: BTreeSet<NodeId>,
    /// Time of the last trouble.
    unwell_ms: u64,
}

impl Doubts {
    /// Returns true if two wrong clocks may mislead the node, or its own while another node was down.
    fn mislead(&self, node: NodeId) -> bool {
        let others_down = self.down.iter().any(|other| *other != node);
        self.wrong.len() > 1 || (self.wrong.contains(&node) && others_down)
    }
}

pub struct Nemesis {
    schedule: Schedule,
    knobs: Knobs,
    links: Links,
    now_ms: u64,
    /// Steps to come, by their time.
    pending: BTreeMap<u64, Vec<Later>>,
    /// Nodes that are down because of a fault.
    down: BTreeSet<NodeId>,
    /// Nodes that exited, with the time of their restart.
    ended: BTreeMap<NodeId, u64>,
    /// Nodes whose disks were lost or damaged, and not replaced since.
    harmed: BTreeSet<NodeId>,
    /// Nodes whose disks are slow or full.
    hampered: BTreeSet<NodeId>,
    /// Nodes with another node's disk.
    swapped: BTreeSet<NodeId>,
    chance: Stream,
    doubts: Doubts,
    pub outages: Outages,
    /// Faults that really happened, by name.
    pub counts: BTreeMap<String, u64>,
    pub lost_writes: u64,
}

impl Nemesis {
    /// Plans every step. At the same moment, faults end before others begin.
    pub fn new(schedule: Schedule, seed: u64, knobs: &Knobs) -> Nemesis {
        let mut nemesis = Nemesis {
            schedule: schedule.clone(),
            knobs: knobs.clone(),
            links: Links::default(),
            now_ms: 0,
            pending: BTreeMap::new(),
            down: BTreeSet::new(),
            ended: BTreeMap::new(),
            harmed: BTreeSet::new(),
            hampered: BTreeSet::new(),
            swapped: BTreeSet::new(),
            chance: stream(seed, Purpose::Faults, 0),
            doubts: Doubts::default(),
            outages: Outages::default(),
            counts: BTreeMap::new(),
            lost_writes: 0,
        };
        let faults = || schedule.faults.iter().enumerate();
        for (number, fault) in faults().filter(|(_, fault)| fault.from_ms < fault.to_ms) {
            nemesis.plan(fault.to_ms, Later::End(number));
        }
        for (number, fault) in faults() {
            nemesis.plan(fault.from_ms, Later::Begin(number));
        }
        for (number, command) in schedule.commands.iter().enumerate() {
            nemesis.plan(command.at_ms, Later::Order(number));
        }
        nemesis.plan(knobs.safety_ms, Later::Heal);
        nemesis
    }

    fn plan(&mut self, at_ms: u64, what: Later) {
        self.pending.entry(at_ms).or_default().push(what);
    }

    /// Carries out what is due at `now_ms`. Call it between steps of the simulation.
    pub fn tick(&mut self, stage: &mut Stage, now_ms: u64) {
        self.now_ms = now_ms;
        while let Some(due) = self.pending.first_entry().filter(|entry| *entry.key() <= now_ms) {
            for later in due.remove() {
                match later {
                    Later::Begin(number) => self.begin(stage, number),
                    Later::Again(number) => self.again(stage, number),
                    Later::End(number) => self.end(stage, number),
                    Later::Order(number) => self.give_order(stage, number),
                    Later::Heal => self.heal(stage),
                }
            }
        }
        self.supervise(stage);
        self.note(stage);
    }

    fn supervise(&mut self, stage: &mut Stage) {
        for site in stage.sites.clone() {
            if self.down.contains(&site.id) || stage.sim.is_host_running(site.name()) {
                self.ended.remove(&site.id);
                continue;
            }
            let at_ms = *self.ended.entry(site.id).or_insert(self.now_ms + SUPERVISED_AFTER_MS);
            if self.now_ms < at_ms {
                continue;
            }
            // The disk is known to be bad, and not just in the wrong machine.
            let is_bad = self.harmed.contains(&site.id) && !self.swapped.contains(&site.id);
            if is_bad && site.refusals() >= REFUSALS_MAX {
                self.replace_disk(stage, &site);
                self.count("refused-disk-replaced");
            } else {
                tracing::info!(target: "sim::nemesis", node = %site.id, "started again by its supervisor");
                // The process is gone, not the machine: the disk keeps what was written.
                site.cut_power(&mut |n| n - 1);
                self.start(stage, &site);
                self.count("supervised-restart");
            }
        }
    }

    fn count(&mut self, name: &str) {
        *self.counts.entry(name.to_owned()).or_default() += 1;
    }

    /// Ends a node's process; returns false if it was down. With `keeps` the machine loses power,
    /// too, and at most this percentage of the unsynced writes survives.
    fn stop(&mut self, stage: &mut Stage, site: &Site, keeps: Option<usize>) -> bool {
        self.down.insert(site.id);
        if !stage.sim.is_host_running(site.name()) {
            // Already down; a power cut now takes nothing more.
            return false;
        }
        if keeps.is_some() {
            // Cut the network first: a machine without power does not close its connections.
            let around = pairs(&[site.name()], &all_names(stage));
            self.links.impair(Reason::Power(site.id), Impairment::Cut, both(around));
            self.links.tell(&stage.sim);
        }
        let lost = site.cut_power(&mut |n| match keeps {
            None => n - 1,
            Some(keeps) => self.chance.random_range(0..=n.saturating_sub(1) * keeps / 100),
        });
        stage.sim.crash(site.name());
        self.lost_writes += lost as u64;
        if lost > 0 {
            self.count("unsynced-writes-lost");
        }
        tracing::info!(target: "sim::nemesis", node = %site.id, lost, power = keeps.is_some(), "down");
        true
    }

    fn start(&mut self, stage: &mut Stage, site: &Site) {
        self.down.remove(&site.id);
        self.ended.remove(&site.id);
        if self.links.mend(Reason::Power(site.id)) {
            self.links.tell(&stage.sim);
        }
        stage.sim.bounce(site.name());
    }

    /// Ends all faults and replaces the disks that were harmed.
    fn heal(&mut self, stage: &mut Stage) {
        // A sync that was to fail may not have come.
        stage.sites.iter().for_each(|site| on_disks::mend(site));
        for site in stage.sites.clone() {
            if self.harmed.contains(&site.id) {
                self.replace_disk(stage, &site);
            }
        }
    }

    /// Records evidence: times of trouble, isolated zones and impaired machines.
    fn note(&mut self, stage: &Stage) {
        if std::mem::take(&mut self.links.changed) {
            self.note_isolations(stage);
        }
        let ill = [&self.down, &self.harmed, &self.hampered, &self.swapped];
        let calm = ill.iter().all(|nodes| nodes.is_empty()) && self.ended.is_empty() && self.links.all_work();
        match self.outages.troubles.last_mut().filter(|trouble| trouble.to.is_none()) {
            Some(trouble) if calm => trouble.to = Some(stage.shared.moment()),
            None if !calm => self.outages.troubles.push(Trouble { from: stage.shared.moment(), to: None }),
            _ => {}
        }
        self.note_clocks(stage, calm);
        let mut evidence = stage.shared.evidence();
        for node in stage.sites.iter().map(|site| site.id) {
            let disk = [&self.swapped, &self.hampered, &self.harmed].iter().any(|ill| ill.contains(&node));
            evidence.conditions.note(node, Illness::Disk, disk, self.now_ms);
            evidence.conditions.note(node, Illness::Clock, self.doubts.mislead(node), self.now_ms);
        }
    }

    /// Records the zones whose voter reaches no other voter. Further nodes carry no Raft messages.
    fn note_isolations(&mut self, stage: &Stage) {
        for site in &stage.voters {
            let others = stage.voters.iter().filter(|other| other.id != site.id).map(|other| other.name());
            let alone = self.links.alone(&site.name(), &others.collect::<Vec<_>>());
            let zone = site.id.zone();
            let last = self.outages.isolations.iter_mut().rfind(|isolation| isolation.zone == zone);
            match last.filter(|isolation| isolation.to.is_none()) {
                Some(isolation) if !alone => isolation.to = Some(stage.shared.moment()),
                None if alone => {
                    self.outages.isolations.push(Isolation { zone, from: stage.shared.moment(), to: None });
                }
                _ => {}
            }
        }
    }

    fn note_clocks(&mut self, stage: &Stage, calm: bool) {
        let is_wrong = |site: &&Arc<Site>| CLOCK_ERROR_MAX_MS < site.clock.error_ms().unsigned_abs();
        let wrong: BTreeSet<NodeId> = stage.sites.iter().filter(is_wrong).map(|site| site.id).collect();
        if !calm || !wrong.is_empty() {
            self.doubts.unwell_ms = self.now_ms;
        } else if self.doubts.unwell_ms + AGREED_AFTER_MS <= self.now_ms {
            self.doubts = Doubts { unwell_ms: self.doubts.unwell_ms, ..Doubts::default() };
        }
        self.doubts.wrong.extend(wrong);
        self.doubts.down.extend(self.down.iter().chain(self.ended.keys()));
    }
}

fn all_names(stage: &Stage) -> Vec<String> {
    let outside = [CROWD, APPS, OPERATOR, BANK].map(str::to_owned);
    stage.sites.iter().map(|site| site.name()).chain(outside).collect()
}

fn pairs(some: &[String], others: &[String]) -> Vec<Pair> {
    let all = some.iter().flat_map(|one| others.iter().map(move |other| (one.clone(), other.clone())));
    all.filter(|(one, other)| one != other).collect()
}

/// Returns the links in both directions.
fn both(pairs: Vec<Pair>) -> impl Iterator<Item = Pair> {
    pairs.into_iter().flat_map(|(one, other)| [(other.clone(), one.clone()), (one, other)])
}
