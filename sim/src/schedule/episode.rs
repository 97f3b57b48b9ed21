//! Generates episodes: the faults of one class with their targets, and the operator's reactions. Five classes
//! combine several kinds of fault:
//!
//! ```text
//!   amnesia  slow disks, then a power cut: a node that acknowledges before it syncs loses writes
//!              one      one machine, which restarts before the others notice
//!              all      all machines at once
//!              voter    a node that has just helped to elect a leader; the old leader returns and
//!                       the new one is cut off
//!   zombie   a zone stalls, is failed over, and resumes as if nothing had happened; in most
//!            cases it stalls while it claims files for a slot, if the slots are known
//!   slow-survivors
//!            a zone is lost while the disks of the others are slow, and often their lines too
//!   nodes-down
//!            a zone is lost while nodes of the others are dead or hang (episode/nodes_down.rs)
//!   forgotten-failover
//!            a zone is lost while another is still failed over (episode/forgotten.rs)
//! ```
//!
//! Invariant: a node is down for one reason at a time, and only one zone's disks are damaged. An episode that
//! does not fit into the schedule is dropped.

mod amendments;
mod forgotten;
mod nodes_down;

use std::ops::RangeInclusive;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use world::rng::Stream;
use world::{NodeId, ZoneId};

use super::fault::Effect;
use super::loss::{ELECTION_MS, ELECTION_SYNCS, LATENCY_MAX_MS, SYNC_MAX_MS};
use super::{
    BankFault, Class, Command, Expect, Fault, Kind, Order, Scene, Schedule, Store, TicketDamage, ZoneVerb,
};
use crate::target::Target;

/// Attempts to find room before an episode is left out.
const TRIES: usize = 20;
/// One episode in this many begins near a slot's start...
const AT_SLOT_ONE_IN: u32 = 3;
/// ...at most this far from it.
const AT_SLOT_WITHIN_MS: u64 = 300;
/// Minimum time between two outages of a node.
const BETWEEN_OUTAGES_MS: u64 = 200;
/// In zones with several nodes, one fault of links in this many hits a single node.
const SINGLE_NODE_ONE_IN: u32 = 3;
const SURGE_MS: u64 = 6_000;
const SURGE_ONE_IN: u32 = 6;
const EPISODE_MIN_MS: u64 = 50;
/// Time from the loss of a leader to the power cut of a voter: about as long as an election takes.
const ELECTED_WITHIN_MS: RangeInclusive<u64> = 500..=1_800;
/// Sync time of a voter: longer than the election.
const VOTER_SYNC_MS: i64 = 2_500;
/// Time from the start of a pause to a slot: nodes claim files a second before they issue them.
const BEFORE_A_SLOT_MS: RangeInclusive<u64> = 1_600..=2_600;
/// Maximum time from the end of the pause to the slot.
const GOES_ON_BEFORE_MS: u64 = 600;
/// Shortest sync of slow survivors: about the time that a vote gets on a healthy cluster.
const SLOW_SYNC_MIN_MS: u64 = 100;
const BANK_FAULTS_PER_EPISODE: u32 = 4;
/// Minimum length of a fault of the bank. A shorter one often falls between two releases.
const BANK_FAULT_MIN_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug)]
struct Window {
    from: u64,
    to: u64,
}

pub(super) struct Builder<'a> {
    scene: &'a Scene,
    from_ms: u64,
    /// Only zone whose disks are harmed.
    weak: ZoneId,
    pub(super) schedule: Schedule,
}

impl Class {
    pub(super) fn takes_nodes_down(self) -> bool {
        let stops = Kind::TABLE.iter().any(|row| row.class == self && row.effect == Effect::Outage);
        stops
            || matches!(
                self,
                Class::Blackout
                    | Class::Zone
                    | Class::Amnesia
                    | Class::SlowSurvivors
                    | Class::NodesDown
                    | Class::ForgottenFailover
            )
    }
}

impl<'a> Builder<'a> {
    pub(super) fn new(scene: &'a Scene, from_ms: u64, chance: &mut Stream) -> Builder<'a> {
        Builder { scene, from_ms, weak: pick(&scene.zones(), chance), schedule: Schedule::default() }
    }

    /// Adds one episode of `class`. With `operated`, an operator reacts to lost zones.
    pub(super) fn episode(&mut self, class: Class, operated: bool, chance: &mut Stream) {
        match class {
            Class::Amnesia => self.amnesia(chance),
            Class::Zombie => self.zombie(chance),
            Class::Surge => self.surge(chance),
            Class::SlowSurvivors => self.slow_survivors(chance),
            Class::NodesDown => self.nodes_down(chance),
            Class::ForgottenFailover => self.forgotten_failover(chance),
            class if class.takes_nodes_down() => self.outage(class, operated, chance),
            Class::Partition | Class::OneWay | Class::Flap | Class::Hold | Class::Latency | Class::Loss => {
                self.link(class, operated, chance);
            }
            Class::Bank => self.bank(chance),
            Class::Repeat | Class::Overload | Class::Clients => {
                let window = self.window(chance);
                let (kind, amount) = kind(class, chance);
                self.add(kind, window, Vec::new(), amount);
            }
            Class::OldController => self.old_controller(chance),
            Class::Operator => self.operator(chance),
            _ => self.at_node(class, chance),
        }
    }

    /// Adds several faults of the bank, because it has many kinds and they disturb nothing but payouts.
    fn bank(&mut self, chance: &mut Stream) {
        for _ in 0..BANK_FAULTS_PER_EPISODE {
            let Window { from, to } = self.window(chance);
            let to = to.max(from + BANK_FAULT_MIN_MS).min(self.scene.ends_ms);
            let (kind, amount) = kind(Class::Bank, chance);
            self.add(kind, Window { from, to }, Vec::new(), amount);
        }
    }

    fn add(&mut self, kind: Kind, window: Window, place: Vec<Target>, amount: i64) {
        assert!(self.from_ms <= window.from, "{window:?} is outside of the schedule");
        assert!(window.from < window.to, "{window:?} is outside of the schedule");
        assert!(window.to <= self.scene.ends_ms, "{window:?} is outside of the schedule");
        let to_ms = if kind.row().effect == Effect::Moment { window.from } else { window.to };
        let fault = Fault { from_ms: window.from, to_ms, kind, place, and: Vec::new(), amount };
        self.schedule.faults.push(fault);
    }

    fn command(&mut self, at_ms: u64, order: Order, times: u32, expect: Expect) {
        if at_ms < self.scene.ends_ms {
            self.schedule.commands.push(Command { at_ms, order, times, expect });
        }
    }

    fn window(&self, chance: &mut Stream) -> Window {
        let latest = self.scene.ends_ms.saturating_sub(EPISODE_MIN_MS).max(self.from_ms);
        let mut from = chance.random_range(self.from_ms..=latest);
        if chance.random_ratio(1, AT_SLOT_ONE_IN)
            && let Some(slot) = self.scene.slots_ms.choose(chance)
        {
            let early = slot.saturating_sub(AT_SLOT_WITHIN_MS);
            from = chance.random_range(early..=slot + AT_SLOT_WITHIN_MS).clamp(self.from_ms, latest);
        }
        let length = match chance.random_range(0..10) {
            0..5 => chance.random_range(EPISODE_MIN_MS..=800),
            5..8 => chance.random_range(800..=4_000),
            _ => chance.random_range(4_000..=12_000),
        };
        Window { from, to: (from + length).min(self.scene.ends_ms) }
    }

    fn up(&self, node: NodeId, window: Window) -> bool {
        let apart = |fault: &Fault| {
            window.to + BETWEEN_OUTAGES_MS < fault.from_ms || fault.to_ms + BETWEEN_OUTAGES_MS < window.from
        };
        self.schedule.faults.iter().filter(|fault| fault.stops(node)).all(apart)
    }

    /// Finds a window in which all these nodes are up, among some that `draw` returns.
    fn room(&self, nodes: &[NodeId], draw: impl FnMut() -> Window) -> Option<Window> {
        let mut windows = std::iter::repeat_with(draw).take(TRIES);
        windows.find(|window| nodes.iter().all(|node| self.up(*node, *window)))
    }

    /// Draws one node in most cases, sometimes several.
    fn victims(&self, chance: &mut Stream) -> Vec<NodeId> {
        let mut nodes = self.scene.nodes.clone();
        nodes.shuffle(chance);
        nodes.truncate(if chance.random_ratio(7, 10) { 1 } else { chance.random_range(1..=nodes.len()) });
        nodes
    }

    fn outage(&mut self, class: Class, operated: bool, chance: &mut Stream) {
        let weak = pick(&self.scene.nodes_of(self.weak), chance);
        let zone = pick(&self.scene.zones(), chance);
        let nodes = match class {
            Class::Crash | Class::PowerCut => self.victims(chance),
            Class::Blackout => self.scene.nodes.clone(),
            Class::Zone => self.scene.nodes_of(zone),
            Class::SwappedDisks => vec![weak, pick(&self.scene.nodes, chance)],
            _ => vec![weak],
        };
        if class == Class::SwappedDisks && nodes[0] == nodes[1] {
            return;
        }
        let (kind, amount) = kind(class, chance);
        let Some(window) = self.room(&nodes, || self.window(chance)) else { return };
        let place = if class == Class::Zone { vec![Target::Zone(zone)] } else { at(&nodes) };
        self.add(kind, window, place, amount);
        if class == Class::Zone && operated {
            self.failover(zone, window, chance);
        }
    }

    /// Adds commands that fail a lost zone over, and restore it when it is back.
    fn failover(&mut self, zone: ZoneId, lost: Window, chance: &mut Stream) {
        let times = if chance.random_ratio(1, 5) { 2 } else { 1 };
        let soon = lost.from + chance.random_range(200..=2_500);
        self.command(soon, Order::Failover(zone), times, Expect::Any);
        // Sometimes too early, sometimes never.
        if chance.random_ratio(4, 5) {
            let after = (lost.to + chance.random_range(0..=3_000)).saturating_sub(500).max(lost.from + 1);
            self.command(after, Order::Restore(zone), times, Expect::Any);
        }
    }

    /// Adds a fault between one zone and the other zones, one of them, or the users. In place of a zone with
    /// several nodes it may hit one of them, and then also its links to the others.
    fn link(&mut self, class: Class, operated: bool, chance: &mut Stream) {
        let mut zones = self.scene.zones();
        zones.shuffle(chance);
        let (zone, others) = zones.split_first().expect("a scene has zones");
        let mut place = vec![Target::Zone(*zone)];
        let mut and: Vec<Target> = others.iter().copied().map(Target::Zone).collect();
        match chance.random_range(0..10) {
            0 => and = vec![Target::Crowd],
            1 => and.push(Target::Crowd),
            2..5 => and.truncate(1),
            _ => {}
        }
        let mut nodes = self.scene.nodes_of(*zone);
        if 1 < nodes.len() && chance.random_ratio(1, SINGLE_NODE_ONE_IN) {
            nodes.shuffle(chance);
            place = at(&nodes[..1]);
            and.extend(at(&nodes[1..]));
        }
        let window = self.window(chance);
        if class == Class::Partition && operated {
            self.failover(*zone, window, chance);
        }
        let (kind, amount) = kind(class, chance);
        if chance.random_ratio(1, 2) {
            std::mem::swap(&mut place, &mut and);
        }
        self.schedule.faults.push(Fault { from_ms: window.from, to_ms: window.to, kind, place, and, amount });
    }

    fn at_node(&mut self, class: Class, chance: &mut Stream) {
        let weak = pick(&self.scene.nodes_of(self.weak), chance);
        let needs_replicas =
            matches!(class, Class::Election | Class::Snapshot | Class::FailedSync | Class::StalledStore);
        let able = if needs_replicas { self.scene.voters() } else { self.scene.nodes.clone() };
        let node = pick(&able, chance);
        let Some(mut window) = self.room(&[node], || self.window(chance)) else { return };
        let (kind, amount) = kind(class, chance);
        if class == Class::Clock && chance.random_ratio(1, 2) {
            window.to = self.scene.ends_ms;
        }
        let nodes = match class {
            Class::BitRot | Class::TicketFile => vec![weak],
            Class::Backlog => self.scene.nodes.clone(),
            // All zones apply the same writes, so they tend to lag together.
            Class::StalledStore if chance.random_ratio(1, 2) => able,
            _ => vec![node],
        };
        self.add(kind, window, at(&nodes), amount);
    }

    /// Adds an old controller; in most cases a zone is failed over between its decision and its act.
    fn old_controller(&mut self, chance: &mut Stream) {
        let verb = pick(&[ZoneVerb::Failover, ZoneVerb::Restore], chance);
        let acts = self.window(chance).to;
        let decides = acts.saturating_sub(chance.random_range(500..=15_000)).max(self.from_ms);
        let zones = self.scene.zones();
        if chance.random_ratio(3, 4) {
            let order = Order::Failover(pick(&zones, chance));
            self.command(decides.midpoint(acts), order, 1, Expect::Any);
        }
        let window = Window { from: decides, to: acts };
        self.add(Kind::OldController(verb), window, vec![Target::Zone(pick(&zones, chance))], 0);
    }

    fn operator(&mut self, chance: &mut Stream) {
        let at_ms = self.window(chance).from;
        let zone = pick(&self.scene.zones(), chance);
        let (order, expect) = match chance.random_range(0..3) {
            0 => (Order::Failover(zone), Expect::Any),
            1 => (Order::Restore(zone), Expect::Any),
            _ => (Order::Failover(ZoneId::from_index(25).expect("a letter")), Expect::Refused),
        };
        self.command(at_ms, order, chance.random_range(1..=3), expect);
    }

    /// Slows disks and cuts the power. A node that does not wait for its syncs loses acknowledged writes.
    fn amnesia(&mut self, chance: &mut Stream) {
        let mut nodes = self.scene.voters();
        nodes.shuffle(chance);
        let down_ms = match chance.random_range(0..4) {
            0 => {
                nodes.truncate(1);
                chance.random_range(5..=120)
            }
            1 => chance.random_range(5..=1_500),
            _ => return self.voter_forgets(&nodes, chance),
        };
        let lead_ms = chance.random_range(150..=600);
        let Some(slow) = self.room_of(lead_ms + down_ms, &nodes, chance) else { return };
        self.add(Kind::SlowDisk, slow, at(&nodes), chance.random_range(100..=500));
        self.add(Kind::PowerCut, Window { from: slow.from + lead_ms, ..slow }, at(&nodes), 0);
    }

    /// Finds a window of this length in which all these nodes are up.
    fn room_of(&self, length_ms: u64, nodes: &[NodeId], chance: &mut Stream) -> Option<Window> {
        let latest = self.scene.ends_ms.checked_sub(length_ms).filter(|latest| self.from_ms <= *latest)?;
        self.room(nodes, || {
            let from = chance.random_range(self.from_ms..=latest);
            Window { from, to: from + length_ms }
        })
    }

    /// Lets a voter forget its vote. `nodes` are the voters, in any order.
    fn voter_forgets(&mut self, nodes: &[NodeId], chance: &mut Stream) {
        let [old, voter, new, ..] = nodes[..] else { return };
        let lead_ms = chance.random_range(ELECTED_WITHIN_MS);
        let down_ms = chance.random_range(20..=150);
        let cut_off_ms = chance.random_range(1_500..=4_000);
        let Some(Window { from, to }) = self.room_of(lead_ms + cut_off_ms, nodes, chance) else { return };
        let at_ms = from + lead_ms;
        let back = from + lead_ms + down_ms;
        self.add(Kind::Partition, Window { from, to: at_ms }, vec![Target::Zone(old.zone())], 0);
        self.add(Kind::SlowDisk, Window { from, to: back }, at(&[voter, new]), VOTER_SYNC_MS);
        self.add(Kind::PowerCut, Window { from: at_ms, to: back }, at(&[voter]), 0);
        self.add(Kind::Partition, Window { from: at_ms, to }, vec![Target::Zone(new.zone())], 0);
    }

    /// Draws the interval in which a zone stalls.
    fn stands_still(&self, chance: &mut Stream) -> Window {
        let slot = self.scene.slots_ms.choose(chance).copied().filter(|_| chance.random_ratio(3, 4));
        if let Some(slot) = slot {
            // Its claims are held back, and arrive before others make theirs.
            let lead = chance.random_range(BEFORE_A_SLOT_MS);
            let from = slot.saturating_sub(lead).max(self.from_ms);
            let goes_on = slot.saturating_sub(chance.random_range(0..=GOES_ON_BEFORE_MS));
            return Window { from, to: goes_on.max(from + 1) };
        }
        let for_ms = chance.random_range(2_000..=6_000);
        let latest = self.scene.ends_ms.saturating_sub(for_ms).max(self.from_ms);
        let from = chance.random_range(self.from_ms..=latest);
        Window { from, to: from + for_ms }
    }

    /// Adds a surge, rarely and at most once, because it has more requests than the rest of a run.
    fn surge(&mut self, chance: &mut Stream) {
        let node = [pick(&self.scene.nodes, chance)];
        let is_first = self.schedule.faults.iter().all(|fault| fault.kind != Kind::Surge);
        let lengthened = |Window { from, .. }| Window { from, to: (from + SURGE_MS).min(self.scene.ends_ms) };
        if is_first
            && chance.random_ratio(1, SURGE_ONE_IN)
            && let Some(window) = self.room(&node, || lengthened(self.window(chance)))
        {
            self.add(Kind::Surge, window, at(&node), chance.random_range(2..=5));
        }
    }

    /// Loses a zone for as long as I10 gives the others to recover, with their disks as slow as time allows.
    fn slow_survivors(&mut self, chance: &mut Stream) {
        let mut zones = self.scene.zones();
        zones.shuffle(chance);
        let [lost, one, other] = zones[..] else { return };
        let room_ms = (self.scene.ends_ms - self.from_ms).saturating_sub(ELECTION_MS);
        let sync_ms = chance.random_range(SLOW_SYNC_MIN_MS..=SYNC_MAX_MS).min(room_ms / ELECTION_SYNCS);
        let length_ms = ELECTION_MS + ELECTION_SYNCS * sync_ms;
        let Some(window) = self.room_of(length_ms, &self.scene.nodes_of(lost), chance) else { return };
        self.add(Kind::PowerCut, window, vec![Target::Zone(lost)], 0);
        let slow = if chance.random_ratio(1, 4) { vec![one] } else { vec![one, other] };
        let slow = slow.into_iter().map(Target::Zone).collect();
        self.add(Kind::SlowDisk, window, slow, sync_ms.max(1).cast_signed());
        if chance.random_ratio(1, 2) {
            self.add(Kind::Latency, window, vec![Target::Zone(one)], LATENCY_MAX_MS.cast_signed());
        }
    }

    fn zombie(&mut self, chance: &mut Stream) {
        let zone = pick(&self.scene.zones(), chance);
        let window = self.stands_still(chance);
        // What the zone was about to say is still under way when it is failed over.
        let failover = window.from + chance.random_range(50..=600);
        let restore = window.to.max(failover) + chance.random_range(500..=2_500);
        let up = self.scene.nodes_of(zone).iter().all(|node| self.up(*node, window));
        if up && restore < self.scene.ends_ms {
            self.add(Kind::Pause, window, vec![Target::Zone(zone)], 0);
            self.command(failover, Order::Failover(zone), 1, Expect::Any);
            self.command(restore, Order::Restore(zone), 1, Expect::Any);
        }
    }
}

fn pick<T: Copy>(from: &[T], chance: &mut Stream) -> T {
    *from.choose(chance).expect("there is something to draw from")
}

fn at(nodes: &[NodeId]) -> Vec<Target> {
    nodes.iter().copied().map(Target::Node).collect()
}

fn store(chance: &mut Stream) -> Store {
    pick(&[Store::Log, Store::State, Store::Files], chance)
}

/// Draws a kind of fault of the class, and its amount.
fn kind(class: Class, chance: &mut Stream) -> (Kind, i64) {
    use {Class as C, TicketDamage as T};
    let damaged: [fn(Store) -> Kind; 3] = [Kind::FileMissing, Kind::FileTruncated, Kind::FileRolledBack];
    let tickets = [T::Missing, T::Truncated, T::Altered, T::Exchanged, T::StaleBuild];
    match class {
        C::Crash => (Kind::Crash, 0),
        C::PowerCut | C::Blackout | C::Zone => (Kind::PowerCut, pick(&[0, 100, 100], chance)),
        C::DamagedFile => (pick(&damaged, chance)(store(chance)), 0),
        C::LostDisk => (Kind::LoseDisk, 0),
        C::SwappedDisks => (Kind::SwapDisks, 0),
        C::Partition => (Kind::Partition, 0),
        C::OneWay => (pick(&[Kind::OneWay, Kind::Firewall], chance), 0),
        C::Flap => (Kind::Flap, chance.random_range(40..=900)),
        C::Hold => (Kind::Hold, 0),
        C::Latency => (Kind::Latency, chance.random_range(2..=160)),
        C::Loss => (Kind::LoseMessages, chance.random_range(1..=50)),
        C::Pause => (Kind::Pause, 0),
        C::Backlog => (Kind::StopSettlers, 0),
        C::FullDisk => (Kind::FullDisk, 0),
        C::StalledStore => (Kind::StalledStore, 0),
        C::SlowDisk => (Kind::SlowDisk, chance.random_range(1..=250)),
        C::FailedSync => (Kind::FailSync, 0),
        C::BitRot => (Kind::BitRot(store(chance)), chance.random_range(1..=16)),
        C::Clock => {
            let sign = pick(&[1, -1], chance);
            let far = if chance.random_ratio(1, 4) { 600_000 } else { 3_000 };
            match chance.random_range(0..3) {
                0 => (Kind::ClockDrift, sign * chance.random_range(10..=50_000)),
                _ => (Kind::ClockJump, sign * chance.random_range(5..=far)),
            }
        }
        C::Election => (pick(&[Kind::Elect, Kind::Elect, Kind::TransferLeader], chance), 0),
        C::Snapshot => (Kind::Snapshot, 0),
        C::TicketFile => (Kind::DamageTicketFile(pick(&tickets, chance)), 0),
        C::Repeat => (Kind::RepeatMessages, chance.random_range(1..=50)),
        C::Overload => (Kind::Burst, chance.random_range(2..=20)),
        C::Clients => (Kind::CrashCrowd, chance.random_range(1..=100)),
        C::Bank => (Kind::BankFault(pick(&BankFault::ALL, chance)), chance.random_range(1..=100)),
        C::OldController
        | C::Operator
        | C::Amnesia
        | C::Zombie
        | C::Surge
        | C::SlowSurvivors
        | C::NodesDown
        | C::ForgottenFailover => {
            unreachable!("{class} has its own episodes")
        }
    }
}
