//! The story of a drill run: its timeline, zone conditions, verdicts and cost, for the terminal and the report.
//!
//! Invariants: a story is ok only if it has verdicts and all of them held. It has its texts in both languages, so the
//! language changes nothing about a run.

use std::collections::BTreeMap;
use std::ops::Range;

use admin::api::Judgement;
use serde::{Deserialize, Serialize};
use world::ZoneId;
use world::text::Language;

use super::advice::Step;
use super::lanes::{self, Condition, Spell};
use super::left_behind::LeftBehind;
use super::own_cluster::ClusterScale;
use super::own_event::EventScale;
use super::users::Users;
use super::words::zone_name;
use super::{Drill, Names};
use crate::history::doors::{Doors, Part};
use crate::history::{OperatorHistory, Outcome};
use crate::oracle::Verdict;
use crate::schedule::Order;

/// Subject of a line in the timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    Event,
    Fault,
    /// The cluster's own reactions, and the words of `hongbao status`.
    Cluster,
    Operator,
    Violation,
}

impl Subject {
    /// Returns its class and name in the report, and its mark in the terminal.
    pub fn shown(self, language: Language) -> (&'static str, &'static str, char) {
        match self {
            Subject::Event => ("event", language.pick("event", "活动"), ' '),
            Subject::Fault => ("fault", language.pick("fault", "故障"), '*'),
            Subject::Cluster => ("cluster", language.pick("cluster", "集群"), ' '),
            Subject::Operator => ("person", language.pick("operator", "运维"), '>'),
            Subject::Violation => ("bad", language.pick("violation", "违反"), '!'),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub at_ms: u64,
    pub who: Subject,
    pub what: String,
    pub what_zh: String,
}

impl Entry {
    pub fn text(&self, language: Language) -> &str {
        language.pick(&self.what, &self.what_zh)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Band {
    pub name: String,
    pub from_ms: u64,
    pub to_ms: u64,
}

/// Interval during which a zone was failed over, or closed.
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
    pub names: Names,
    /// True if phones call a proxy of the operator's, which is not simulated.
    pub is_proxied: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Story {
    pub title: String,
    pub title_zh: String,
    pub about: String,
    pub about_zh: String,
    pub seed: u64,
    pub end_ms: u64,
    pub zones: Vec<ZoneId>,
    pub slots: Vec<Band>,
    /// Times of the faults.
    pub faults_ms: Vec<Range<u64>>,
    pub spells: Vec<Spell>,
    pub failovers: Vec<Shift>,
    /// Times in which a zone's nodes ran and took no users.
    pub closures: Vec<Shift>,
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
        let faults = &drill.schedule.faults;
        let mut story = Story {
            title: drill.title.clone(),
            title_zh: drill.title_zh.clone(),
            about: drill.about.clone(),
            about_zh: drill.about_zh.clone(),
            seed,
            end_ms,
            zones: scene.zones(),
            faults_ms: faults.iter().map(|fault| fault.from_ms..fault.to_ms).collect(),
            scale: Scale {
                event: drill.event.as_ref().map(|event| event.scale.clone()),
                cluster: drill.cluster.as_ref().map(|cluster| cluster.scale.clone()),
                names: drill.setting.names,
                is_proxied: drill.cluster.as_ref().is_some_and(|cluster| cluster.is_proxied),
            },
            ..Story::default()
        };
        for fault in faults {
            story.tell(fault.from_ms, Subject::Fault, |language| fault.describe(language));
            if fault.from_ms < fault.to_ms {
                story.tell(fault.to_ms, Subject::Fault, |language| match faults.len() {
                    1 => language.pick("the fault ends", "故障结束").to_owned(),
                    _ => language.pick("fault ends: ", "故障结束：").to_owned() + &fault.describe(language),
                });
            }
        }
        story
    }

    pub fn title(&self, language: Language) -> &str {
        language.pick(&self.title, &self.title_zh)
    }

    pub fn tell(&mut self, at_ms: u64, who: Subject, text: impl Fn(Language) -> String) {
        let place = self.timeline.partition_point(|entry| entry.at_ms <= at_ms);
        let entry = Entry { at_ms, who, what: text(Language::English), what_zh: text(Language::Chinese) };
        self.timeline.insert(place, entry);
    }

    pub fn slots(&mut self, slots: impl Iterator<Item = Band>) {
        for slot in slots {
            let name = &slot.name;
            self.tell(slot.from_ms, Subject::Event, |language| {
                language.pick(format!("slot {name} begins"), format!("场次 {name} 开始"))
            });
            self.slots.push(slot);
        }
        if let Some(Band { name, to_ms, .. }) = self.slots.last().cloned() {
            self.tell(to_ms, Subject::Event, |language| {
                language.pick(format!("the last slot, {name}, ends"), format!("最后一个场次 {name} 结束"))
            });
        }
    }

    /// Adds what became of the zones.
    pub fn observe(&mut self, drill: &Drill, doors: &Doors) {
        let scene = drill.scene();
        for zone in self.zones.clone() {
            let nodes = scene.nodes_of(zone);
            let own = drill.schedule.faults.iter().filter(|fault| nodes.iter().all(|node| fault.hits(*node)));
            let struck_ms: Vec<Range<u64>> = own.map(|fault| fault.from_ms..fault.to_ms).collect();
            self.add_failovers(zone, doors);
            self.add_spells(lanes::spells(zone, &doors.statuses, &struck_ms, self.end_ms));
            for closed_ms in lanes::closures(zone, &doors.looks, self.end_ms) {
                self.add_closure(zone, closed_ms);
            }
        }
    }

    pub(super) fn add_spells(&mut self, spells: Vec<Spell>) {
        for spell in spells.iter().skip(1) {
            let covers =
                |out: &Shift| out.zone == spell.zone && (out.from_ms..out.to_ms).contains(&spell.from_ms);
            let is_out = self.failovers.iter().any(covers);
            self.tell(spell.from_ms, Subject::Cluster, |language| {
                let zone = zone_name(spell.zone, language);
                let word = match spell.condition {
                    Condition::Serving => Judgement { is_out, ..Judgement::default() }.describe(language),
                    condition => condition.word(language).to_owned(),
                };
                language.pick(format!("`status`: {zone} is {word}"), format!("`status`：{zone} {word}"))
            });
        }
        self.spells.extend(spells);
    }

    pub(super) fn add_closure(&mut self, zone: ZoneId, Range { start, end }: Range<u64>) {
        self.tell_of(zone, start, ("closes its ports to phones", "对手机关闭端口"));
        if end < self.end_ms {
            self.tell_of(zone, end, ("opens its ports again", "重新开放端口"));
        }
        self.closures.push(Shift { zone, from_ms: start, to_ms: end });
    }

    pub(super) fn add_failovers(&mut self, zone: ZoneId, doors: &Doors) {
        let mut before = Part::Active;
        for change in doors.records.iter().filter(|change| change.zone == zone) {
            let at_ms = change.seen_ms;
            match (std::mem::replace(&mut before, change.part), change.part) {
                (Part::Active, Part::FailedOver) => {
                    self.failovers.push(Shift { zone, from_ms: at_ms, to_ms: self.end_ms });
                }
                (Part::FailedOver, Part::SteppedIn) => self.tell_of(
                    zone,
                    at_ms,
                    (
                        "steps in by itself, because another zone cannot serve",
                        "临时顶替，因为另一个可用区无法服务",
                    ),
                ),
                (Part::SteppedIn, Part::FailedOver) => {
                    self.tell_of(
                        zone,
                        at_ms,
                        ("is no longer needed, and is taken out again", "不再需要顶替，重新切出"),
                    );
                }
                (Part::FailedOver | Part::SteppedIn, Part::Active) => {
                    if let Some(failover) = self.failovers.last_mut() {
                        failover.to_ms = at_ms;
                    }
                    if self.slots.last().is_some_and(|last| last.to_ms < at_ms) {
                        self.tell_of(zone, at_ms, ("is restored, as the drill ends", "在演练结束时被切回"));
                    }
                }
                _ => {}
            }
        }
    }

    fn tell_of(&mut self, zone: ZoneId, at_ms: u64, (english, chinese): (&str, &str)) {
        self.tell(at_ms, Subject::Cluster, |language| {
            format!("{} {}", zone_name(zone, language), language.pick(english, chinese))
        });
    }

    /// Adds commands and their outcomes. The commands' own messages exist only in English.
    pub fn commands(&mut self, commands: &OperatorHistory) {
        for op in commands.ops() {
            let order = op.call.order;
            let (english, chinese) = match &op.outcome {
                Outcome::Done(reply) if reply.changed => (reply.said.clone(), "已执行"),
                Outcome::Done(reply) => (format!("nothing to change: {}", reply.said), "无需改动"),
                Outcome::Refused(reason) if matches!(order, Order::Advised(_)) => {
                    (reason.clone(), "未建议任何命令")
                }
                Outcome::Refused(reason) => (format!("rejected: {reason}"), "被拒绝"),
                Outcome::Unknown => ("outcome unknown".to_owned(), "结果未知"),
            };
            self.tell(op.invoked.at_ms, Subject::Operator, |language| {
                language.pick(format!("`{order}`: {english}"), format!("`{order}`：{chinese}"))
            });
        }
    }

    /// Adds verdicts; violations with a time appear in the timeline, too.
    pub fn verdicts(&mut self, verdicts: Vec<Verdict>) {
        for verdict in &verdicts {
            for violation in &verdict.violations {
                if let Some(at_ms) = violation.at_ms {
                    self.tell(at_ms, Subject::Violation, |_| format!("{}: {}", verdict.id, violation.what));
                }
            }
        }
        self.verdicts = verdicts;
    }

    pub fn ok(&self) -> bool {
        !self.verdicts.is_empty() && self.verdicts.iter().all(|verdict| verdict.held)
    }

    /// Returns the conditions that some zone was in, for a legend.
    pub fn conditions(&self) -> impl Iterator<Item = Condition> {
        Condition::ALL
            .into_iter()
            .filter(|condition| self.spells.iter().any(|spell| spell.condition == *condition))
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
        let [failover] = story.failovers[..] else { panic!("one failover: {:?}", story.failovers) };
        assert_eq!((failover.from_ms, failover.to_ms), (31_050, 44_050));
    }
}
