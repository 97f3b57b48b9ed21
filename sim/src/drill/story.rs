//! The story of a drill run: its timeline, zone conditions, verdicts and cost, for the terminal and the report.
//!
//! Invariant: a story is ok only if it has verdicts and all of them held.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use world::ZoneId;

use super::Drill;
use super::advice::Step;
use super::lanes::{Spell, lanes};
use super::left_behind::LeftBehind;
use super::own_cluster::ClusterScale;
use super::own_event::EventScale;
use super::users::Users;
use crate::history::{OperatorHistory, Outcome};
use crate::oracle::Verdict;
use crate::schedule::Order;

/// Subject of a line in the timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    Event,
    Fault,
    Operator,
    Violation,
}

impl Subject {
    /// Returns its class and name in the report, and its mark in the terminal.
    pub fn shown(self) -> (&'static str, &'static str, char) {
        match self {
            Subject::Event => ("event", "event", ' '),
            Subject::Fault => ("fault", "fault", '*'),
            Subject::Operator => ("person", "operator", '>'),
            Subject::Violation => ("bad", "violation", '!'),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub at_ms: u64,
    pub who: Subject,
    pub what: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Band {
    pub name: String,
    pub from_ms: u64,
    pub to_ms: u64,
}

/// Interval during which a zone was failed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shift {
    pub zone: ZoneId,
    pub from_ms: u64,
    pub to_ms: u64,
}

/// The operator's event and cluster beside what was simulated of them; `None` where the drill has its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    pub event: Option<EventScale>,
    pub cluster: Option<ClusterScale>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Story {
    pub title: String,
    pub about: String,
    pub seed: u64,
    pub end_ms: u64,
    pub zones: Vec<ZoneId>,
    pub slots: Vec<Band>,
    pub spells: Vec<Spell>,
    pub shifts: Vec<Shift>,
    pub timeline: Vec<Entry>,
    pub verdicts: Vec<Verdict>,
    pub faults: BTreeMap<String, u64>,
    pub replay: String,
    pub scale: Scale,
    pub users: Users,
    /// `None` if the run ended before the books were closed.
    pub left_behind: Option<LeftBehind>,
    /// Commands to type on the day.
    pub steps: Vec<Step>,
}

impl Story {
    /// Starts the story of a drill with its schedule, before anything else is known of the run.
    pub fn new(drill: &Drill, seed: u64, end_ms: u64) -> Story {
        let scene = drill.scene();
        let schedule = &drill.schedule;
        let mut story = Story {
            title: drill.title.clone(),
            about: drill.about.clone(),
            seed,
            end_ms,
            zones: scene.zones(),
            spells: lanes(schedule, &scene, end_ms),
            scale: Scale {
                event: drill.event.as_ref().map(|event| event.scale.clone()),
                cluster: drill.cluster.as_ref().map(|cluster| cluster.scale.clone()),
            },
            ..Story::default()
        };
        for fault in &schedule.faults {
            story.tell(fault.from_ms, Subject::Fault, fault.to_string());
            if fault.from_ms < fault.to_ms && fault.to_ms < scene.ends_ms {
                story.tell(fault.to_ms, Subject::Fault, format!("fault ends: {fault}"));
            }
        }
        story.tell(scene.ends_ms, Subject::Fault, "all faults have ended".to_owned());
        story
    }

    pub fn tell(&mut self, at_ms: u64, who: Subject, what: String) {
        let place = self.timeline.partition_point(|entry| entry.at_ms <= at_ms);
        self.timeline.insert(place, Entry { at_ms, who, what });
    }

    pub fn slots(&mut self, slots: impl Iterator<Item = Band>) {
        for slot in slots {
            self.tell(slot.from_ms, Subject::Event, format!("slot {} begins", slot.name));
            self.slots.push(slot);
        }
        if let Some(last) = self.slots.last().cloned() {
            self.tell(last.to_ms, Subject::Event, format!("slot {} ends (the last slot)", last.name));
        }
    }

    /// Adds commands, their outcomes and the failovers among them.
    pub fn commands(&mut self, commands: &OperatorHistory) {
        for op in commands.ops() {
            let came = match (&op.outcome, op.returned) {
                (Outcome::Done(reply), Some(returned)) => {
                    if reply.changed {
                        self.shift(op.call.order, returned.at_ms);
                    }
                    reply.said.clone()
                }
                (Outcome::Refused(reason), _) if matches!(op.call.order, Order::Advised(_)) => reason.clone(),
                (Outcome::Refused(reason), _) => format!("rejected: {reason}"),
                _ => "outcome unknown".to_owned(),
            };
            self.tell(op.invoked.at_ms, Subject::Operator, format!("`{}`: {came}", op.call.order));
        }
    }

    /// Begins a failover, which lasts to the end unless the zone is restored, or ends it.
    fn shift(&mut self, order: Order, at_ms: u64) {
        let (Order::Failover(zone) | Order::Restore(zone)) = order else { return };
        let end_ms = self.end_ms;
        let open = self.shifts.iter().position(|shift| shift.zone == zone && shift.to_ms == end_ms);
        match (order, open) {
            (Order::Failover(_), None) => self.shifts.push(Shift { zone, from_ms: at_ms, to_ms: end_ms }),
            (Order::Restore(_), Some(open)) => self.shifts[open].to_ms = at_ms,
            _ => {}
        }
    }

    /// Adds verdicts; violations with a time appear in the timeline, too.
    pub fn verdicts(&mut self, verdicts: Vec<Verdict>) {
        for verdict in &verdicts {
            for violation in &verdict.violations {
                if let Some(at_ms) = violation.at_ms {
                    self.tell(at_ms, Subject::Violation, format!("{}: {}", verdict.id, violation.what));
                }
            }
        }
        self.verdicts = verdicts;
    }

    pub fn ok(&self) -> bool {
        !self.verdicts.is_empty() && self.verdicts.iter().all(|verdict| verdict.held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::tests::sample;

    #[test]
    fn a_story_without_verdicts_is_not_ok() {
        let story = sample(false);
        assert!(story.ok());
        assert!(!sample(true).ok());
        assert!(!Story { verdicts: Vec::new(), ..story }.ok());
    }

    #[test]
    fn the_timeline_is_in_order_and_a_failover_lasts_until_the_restore() {
        let story = sample(true);
        assert!(story.timeline.is_sorted_by_key(|entry| entry.at_ms));
        let [shift] = story.shifts[..] else { panic!("one failover: {:?}", story.shifts) };
        assert_eq!((shift.from_ms, shift.to_ms), (31_050, 44_050));
    }
}
