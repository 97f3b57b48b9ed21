//! Finds problems of a schedule: faults that cannot be played, or that leave too little alive. Its tests are
//! drills (drill/cases.txt).
//!
//! Invariant: a schedule without a problem never harms the disks of two zones. If an oracle then finds
//! something missing, the system lost it.

use std::fmt;

use super::fault::{Aim, Effect};
use super::{Class, Fault, Scene, Schedule, list};
use crate::target::Target;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Place in the schedule, from 0: commands are counted after the faults.
    pub place: usize,
    /// Problem and cure.
    pub what: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place + 1, self.what)
    }
}

/// Returns every problem of `schedule` on `scene`; none means that it can be played.
pub fn validate(schedule: &Schedule, scene: &Scene) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (place, fault) in schedule.faults.iter().enumerate() {
        let before = &schedule.faults[..place];
        let found = [times(fault, scene), victims(fault, scene), disks(fault, before, scene)];
        problems.extend(found.into_iter().flatten().map(|what| Problem { place, what }));
    }
    for (place, command) in (schedule.faults.len()..).zip(&schedule.commands) {
        let never = (command.times == 0).then(|| "an order is given 0 times: leave times out".to_owned());
        let found = never.or_else(|| too_late(command.at_ms, scene));
        problems.extend(found.map(|what| Problem { place, what }));
    }
    problems
}

/// Problem of one fault, and its cure.
type Found = Option<String>;

fn too_late(at_ms: u64, scene: &Scene) -> Found {
    let ends_ms = scene.ends_ms;
    let cure = "let it happen earlier, or make the run longer";
    let what = format!("{at_ms} ms is not before the end of all faults at {ends_ms} ms: {cure}");
    (ends_ms <= at_ms).then_some(what)
}

fn times(fault: &Fault, scene: &Scene) -> Found {
    let row = fault.kind.row();
    let amount = fault.amount;
    let name = row.name;
    let least = *row.amount.start();
    let most = *row.amount.end();
    if !row.amount.contains(&amount) {
        let cure = if most == 0 { "leave it out".to_owned() } else { format!("write {least} to {most}") };
        return Some(format!("{name} with an amount of {amount}: {cure}"));
    }
    if (row.effect == Effect::Moment) != (fault.from_ms == fault.to_ms) || fault.to_ms < fault.from_ms {
        return Some(match row.effect {
            Effect::Moment => format!("{name} happens at one moment: leave its duration out"),
            Effect::Spell | Effect::Outage => format!("{name} lasts no time: let it end after it begins"),
        });
    }
    too_late(fault.from_ms, scene).or_else(|| too_late(fault.to_ms.saturating_sub(1), scene))
}

fn victims(fault: &Fault, scene: &Scene) -> Found {
    let row = fault.kind.row();
    let name = row.name;
    let unknown = |place: &&Target| match place {
        Target::Zone(_) | Target::Node(_) => !scene.nodes.iter().any(|node| place.covers(*node)),
        Target::Crowd | Target::Operator | Target::Bank => row.aim != Aim::Links,
    };
    if let Some(stranger) = fault.place.iter().chain(&fault.and).find(unknown) {
        let nodes = list(&scene.nodes);
        return Some(format!("{name} cannot be aimed at {stranger}: name zones, or nodes of {nodes}"));
    }
    let shared = |place: &&Target| fault.and.iter().any(|other| place.overlaps(*other));
    if let Some(place) = fault.place.iter().find(shared) {
        return Some(format!("{place} is on both sides of the link: name each place on one side only"));
    }
    let (fits, cure) = match (row.aim, fault.place.as_slice()) {
        (Aim::All, places) => (places.is_empty(), "leave where out"),
        (Aim::Nodes | Aim::Links, places) => (!places.is_empty(), "write where = [\"b1\"] or the like"),
        (Aim::Zone, places) => (matches!(places, [Target::Zone(_)]), "write where = [\"b\"] or the like"),
        (Aim::Pair, [Target::Node(one), Target::Node(other)]) => (one != other, "name two nodes"),
        (Aim::Pair, _) => (false, "write where = [\"a1\", \"b1\"] or the like"),
    };
    if !fits {
        return Some(format!("{name} aimed at {}: {cure}", list(&fault.place)));
    }
    let misled = row.aim != Aim::Links && !fault.and.is_empty();
    misled.then(|| format!("{name} has no other side: leave and out"))
}

/// Checks that nodes go down for one reason at a time, and that the disks of two zones survive.
fn disks(fault: &Fault, before: &[Fault], scene: &Scene) -> Found {
    let met = before.iter().filter(|other| other.from_ms < fault.to_ms && fault.from_ms < other.to_ms);
    for other in met {
        if let Some(node) = scene.nodes.iter().find(|node| fault.stops(**node) && other.stops(**node)) {
            let cure = "let one of the two end before the other";
            return Some(format!("{node} is down already at that time: {cure}"));
        }
    }
    let harms = |fault: &&Fault| {
        matches!(fault.kind.row().class, Class::BitRot | Class::DamagedFile | Class::LostDisk)
    };
    let harmed: Vec<&Fault> = before.iter().chain([fault]).filter(harms).collect();
    let mut zones = scene.zones();
    zones
        .retain(|zone| scene.nodes_of(*zone).iter().any(|node| harmed.iter().any(|fault| fault.hits(*node))));
    if zones.len() < 2 || !harms(&fault) {
        return None;
    }
    let cure =
        "harm disks of one zone only: what was acknowledged survives only while the disks of two zones do";
    Some(format!("the disks of zones {} would be lost or damaged: {cure}", list(&zones)))
}
