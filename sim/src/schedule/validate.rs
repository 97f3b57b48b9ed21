//! Validates a schedule: finds faults that cannot be injected or that destroy too much. Its tests are the
//! drills in drill/cases.txt.
//!
//! Invariant: a valid schedule never damages the disks of two zones. So if an oracle finds data missing, the
//! system is at fault.

use std::fmt;

use super::fault::{Aim, Effect};
use super::{Class, Fault, Scene, Schedule, list, span};
use crate::target::Target;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Index in the schedule, from 0. Commands are counted after the faults.
    pub place: usize,
    /// Description of the problem and its fix.
    pub what: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place + 1, self.what)
    }
}

/// Returns every problem of `schedule` on `scene`. A schedule without problems can be run.
pub fn validate(schedule: &Schedule, scene: &Scene) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (place, fault) in schedule.faults.iter().enumerate() {
        let before = &schedule.faults[..place];
        let found = [times(fault, scene), victims(fault, scene), disks(fault, before, scene)];
        problems.extend(found.into_iter().flatten().map(|what| Problem { place, what }));
    }
    for (place, command) in (schedule.faults.len()..).zip(&schedule.commands) {
        let never = (command.times == 0).then(|| "`times` is 0: write 1 or more, or remove it".to_owned());
        let found = never.or_else(|| too_late(command.at_ms, scene));
        problems.extend(found.map(|what| Problem { place, what }));
    }
    problems
}

/// Problem of one fault, with its fix.
type Found = Option<String>;

fn too_late(at_ms: u64, scene: &Scene) -> Found {
    let ends_ms = scene.ends_ms;
    let hint = "choose an earlier time, or raise `slot`, `slots` or `heal` in [event]";
    let what = format!("{} is not before the end of all faults at {}: {hint}", span(at_ms), span(ends_ms));
    (ends_ms <= at_ms).then_some(what)
}

fn times(fault: &Fault, scene: &Scene) -> Found {
    let row = fault.kind.row();
    let amount = fault.amount;
    let name = row.name;
    let least = *row.amount.start();
    let most = *row.amount.end();
    if !row.amount.contains(&amount) {
        let hint = if most == 0 { "remove `amount`".to_owned() } else { format!("write {least} to {most}") };
        return Some(format!("{name} cannot have an amount of {amount}: {hint}"));
    }
    if (row.effect == Effect::Moment) != (fault.from_ms == fault.to_ms) || fault.to_ms < fault.from_ms {
        return Some(match row.effect {
            Effect::Moment => format!("{name} is instantaneous: remove its duration"),
            Effect::Spell | Effect::Outage => format!("{name} has no duration: make it end after it begins"),
        });
    }
    too_late(fault.from_ms, scene).or_else(|| too_long(fault, scene))
}

fn too_long(fault: &Fault, scene: &Scene) -> Found {
    let hint = "shorten `for`, or raise `slot`, `slots` or `heal` in [event]";
    let [ends, must_end] = [fault.to_ms, scene.ends_ms].map(span);
    let what = format!("the fault lasts until {ends}, and all faults must end by {must_end}: {hint}");
    (scene.ends_ms < fault.to_ms).then_some(what)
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
        return Some(format!("{name} cannot target {stranger}: name a zone, or one of the nodes {nodes}"));
    }
    let shared = |place: &&Target| fault.and.iter().any(|other| place.overlaps(*other));
    if let Some(place) = fault.place.iter().find(shared) {
        return Some(format!("{place} is on both sides of the link: name each place on one side only"));
    }
    let (fits, hint) = match (row.aim, fault.place.as_slice()) {
        (Aim::All, places) => (places.is_empty(), "remove `where`"),
        (Aim::Nodes | Aim::Links, places) => (!places.is_empty(), "write, for example, where = [\"b1\"]"),
        (Aim::Zone, places) => (matches!(places, [Target::Zone(_)]), "write, for example, where = [\"b\"]"),
        (Aim::Pair, [Target::Node(one), Target::Node(other)]) => (one != other, "name two nodes"),
        (Aim::Pair, _) => (false, "write, for example, where = [\"a1\", \"b1\"]"),
    };
    if !fits {
        if fault.place.is_empty() {
            return Some(format!("{name} has no target: {hint}"));
        }
        return Some(format!("{name} cannot target {}: {hint}", list(&fault.place)));
    }
    let misled = row.aim != Aim::Links && !fault.and.is_empty();
    misled.then(|| format!("{name} does not affect links: remove `and`"))
}

/// Checks that nodes go down for one reason at a time, and that the disks of two zones survive.
fn disks(fault: &Fault, before: &[Fault], scene: &Scene) -> Found {
    let met = before.iter().filter(|other| other.from_ms < fault.to_ms && fault.from_ms < other.to_ms);
    for other in met {
        if let Some(node) = scene.nodes.iter().find(|node| fault.stops(**node) && other.stops(**node)) {
            let hint = "end one outage before the other begins";
            return Some(format!("{node} is already down at that time: {hint}"));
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
    let hint = "damage the disks of one zone only, because acknowledged writes need the disks of two zones to survive";
    Some(format!("the disks of zones {} would be lost or damaged: {hint}", list(&zones)))
}
