//! Rules over time: the rules in force and their scheduled changes.
//!
//! ```text
//!   changed   from now on, permanently or until a time      overrides what was planned for that time
//!   planned   for a future period                           rejected if it conflicts with another plan
//!   moved     with the slot for which they were planned
//!   cancelled when an amendment replaces a slot's windows
//! ```
//! A temporary change is stored together with its end, so no process has to be running to undo it.
//!
//! Invariant: after the last step, every temporarily changed rule has its permanent value again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use world::UnixMs;

use super::{RuleError, Rules, value_text};

/// Maximum number of scheduled changes in a record.
const STEPS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleStep {
    pub from_ms: UnixMs,
    pub rules: Rules,
}

/// The current rules and their scheduled changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RuleTimeline {
    pub first: Rules,
    /// Beginnings and ends of temporary changes, in order of time.
    pub then: Vec<RuleStep>,
}

/// A value that a rule has for a limited time.
struct Temporary {
    key: String,
    value: String,
    lasting: String,
    during: Range<UnixMs>,
}

impl<'de> Deserialize<'de> for RuleTimeline {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RuleTimeline, D::Error> {
        #[derive(Deserialize)]
        struct Parts {
            first: Rules,
            then: Vec<RuleStep>,
        }
        let Parts { first, then } = Parts::deserialize(deserializer)?;
        let timeline = RuleTimeline { first, then };
        for rules in timeline.all() {
            let mut checked = rules.clone();
            for (key, value) in rules.entries() {
                checked.set(&key, &value_text(&value)).map_err(serde::de::Error::custom)?;
            }
        }
        if !timeline.then.is_sorted_by_key(|step| step.from_ms) {
            return Err(serde::de::Error::custom(
                "the scheduled rule changes are not in chronological order",
            ));
        }
        Ok(timeline)
    }
}

impl RuleTimeline {
    pub fn at(&self, now: UnixMs) -> &Rules {
        self.then.iter().rfind(|step| step.from_ms <= now).map_or(&self.first, |step| &step.rules)
    }

    fn all(&self) -> impl Iterator<Item = &Rules> {
        std::iter::once(&self.first).chain(self.then.iter().map(|step| &step.rules))
    }

    /// Returns each rule's values from `now` on, with the time at which each takes effect. `null` means that
    /// the rule is not set.
    pub fn courses(&self, now: UnixMs) -> BTreeMap<String, Vec<(UnixMs, Value)>> {
        let to_come = self.then.iter().filter(|step| now < step.from_ms);
        let to_come = to_come.map(|step| (step.from_ms, step.rules.entries()));
        let steps: Vec<(UnixMs, BTreeMap<String, Value>)> =
            std::iter::once((now, self.at(now).entries())).chain(to_come).collect();
        let keys: BTreeSet<&String> = steps.iter().flat_map(|(_, entries)| entries.keys()).collect();
        let course = |key: &String| {
            let value = |entries: &BTreeMap<String, Value>| entries.get(key).cloned().unwrap_or(Value::Null);
            let mut course: Vec<(UnixMs, Value)> =
                steps.iter().map(|(from_ms, entries)| (*from_ms, value(entries))).collect();
            course.dedup_by(|(_, later), (_, earlier)| later == earlier);
            (key.clone(), course)
        };
        keys.into_iter().map(course).collect()
    }

    fn temporary(&self, now: UnixMs) -> Vec<Temporary> {
        let mut found = Vec::new();
        for (key, course) in self.courses(now) {
            let Some((_, lasting)) = course.last() else { continue };
            let spans = course.iter().zip(course.iter().skip(1));
            found.extend(spans.filter(|((_, value), _)| value != lasting).map(
                |((from, value), (until, _))| {
                    let value = value_text(value);
                    let lasting = value_text(lasting);
                    Temporary { key: key.clone(), value, lasting, during: *from..*until }
                },
            ));
        }
        found
    }

    /// Sets rules from `now` on. With `until`, the previous schedule resumes at that time.
    pub fn changed(
        &self,
        changes: &BTreeMap<String, String>,
        now: UnixMs,
        until: Option<UnixMs>,
    ) -> Result<RuleTimeline, RuleError> {
        self.changed_from(now, changes, now, until)
    }

    /// Schedules rules for a future period. Fails if one of them already has a different temporary value in
    /// part of it.
    pub fn planned(
        &self,
        changes: &BTreeMap<String, String>,
        now: UnixMs,
        during: Range<UnixMs>,
    ) -> Result<RuleTimeline, RuleError> {
        let next = self.changed_from(now, changes, during.start.max(now), Some(during.end))?;
        let before = self.courses(now);
        let after = next.courses(now);
        let is_in_the_way = |it: &Temporary| {
            let overlaps = it.during.start < during.end && during.start < it.during.end;
            overlaps && before.get(&it.key) != after.get(&it.key)
        };
        match self.temporary(now).into_iter().find(is_in_the_way) {
            Some(Temporary { key, value, during, .. }) => Err(RuleError::Planned { key, value, during }),
            None => Ok(next),
        }
    }

    /// Moves the changes that are scheduled within a slot when the slot or its end moves.
    pub fn moved(
        &self,
        now: UnixMs,
        slot: Range<UnixMs>,
        to: Range<UnixMs>,
    ) -> Result<RuleTimeline, RuleError> {
        let follow = |at: UnixMs| if at == slot.end { to.end } else { to.start.plus(at.since(slot.start)) };
        let mut planned = self.temporary(now);
        planned.retain_mut(|it| {
            // A change that is already in force belongs to the slot only if it lies entirely within it.
            let is_of_slot =
                now < it.during.start || (slot.start <= it.during.start && it.during.end <= slot.end);
            it.during = it.during.start.max(slot.start)..it.during.end.min(slot.end);
            is_of_slot && !it.during.is_empty()
        });
        let mut next = self.clone();
        for Temporary { key, lasting, during, .. } in &planned {
            let before = BTreeMap::from([(key.clone(), lasting.clone())]);
            next = next.changed_from(now, &before, during.start, Some(during.end))?;
        }
        for Temporary { key, value, during, .. } in planned {
            let from = follow(during.start).max(now);
            next = next.changed_from(now, &BTreeMap::from([(key, value)]), from, Some(follow(during.end)))?;
        }
        Ok(next)
    }

    /// Cancels the temporary values that the chosen rules have in a future period.
    pub fn cancelled(
        &self,
        now: UnixMs,
        period: Range<UnixMs>,
        is_chosen: impl Fn(&String) -> bool,
    ) -> Result<RuleTimeline, RuleError> {
        let mut next = self.clone();
        for Temporary { key, lasting, during, .. } in self.temporary(now) {
            let common = during.start.max(period.start)..during.end.min(period.end);
            // What is in force already was not planned for this period.
            if is_chosen(&key) && now < during.start && !common.is_empty() {
                next = next.changed_from(
                    now,
                    &BTreeMap::from([(key, lasting)]),
                    common.start,
                    Some(common.end),
                )?;
            }
        }
        Ok(next)
    }

    fn changed_from(
        &self,
        now: UnixMs,
        changes: &BTreeMap<String, String>,
        from: UnixMs,
        until: Option<UnixMs>,
    ) -> Result<RuleTimeline, RuleError> {
        // Validate even if the period is over, so that a mistake is never reported as "no change".
        changes.iter().try_for_each(|(key, value)| Rules::default().set(key, value))?;
        let mut next = RuleTimeline {
            first: self.at(now).clone(),
            then: self.then.iter().filter(|step| now < step.from_ms).cloned().collect(),
        };
        for at in [Some(from), until].into_iter().flatten().filter(|at| now < *at) {
            if next.then.iter().all(|step| step.from_ms != at) {
                let rules = next.at(at).clone();
                next.then.push(RuleStep { from_ms: at, rules });
                next.then.sort_by_key(|step| step.from_ms);
            }
        }
        let steps = next.then.iter_mut().map(|step| (step.from_ms, &mut step.rules));
        for (at, rules) in std::iter::once((now, &mut next.first)).chain(steps) {
            if from <= at && until.is_none_or(|until| at < until) {
                changes.iter().try_for_each(|(key, value)| rules.set(key, value))?;
            }
        }
        let mut last = next.first.clone();
        next.then.retain(|step| std::mem::replace(&mut last, step.rules.clone()) != step.rules);
        if STEPS_MAX < next.then.len() {
            return Err(RuleError::TooMany { what: "changes are scheduled", most: STEPS_MAX });
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::Switches;

    fn set(timeline: &RuleTimeline, rule: &str, now: u64, until: Option<u64>) -> RuleTimeline {
        let (key, value) = rule.split_once('=').expect("KEY=VALUE");
        let changes = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        timeline.changed(&changes, UnixMs(now), until.map(UnixMs)).expect("accepted")
    }

    #[test]
    fn a_temporary_change_ends_by_itself_and_leaves_the_others() {
        let rules = set(&RuleTimeline::default(), "pace_percent=50", 100, Some(200));
        let rules = set(&rules, "quota_per_s=5", 120, Some(300));
        let rules = set(&rules, "nothing_percent=1", 130, None);
        let at = |rules: &RuleTimeline, now| {
            let rules = rules.at(UnixMs(now)).clone();
            (rules.pace_percent, rules.quota_per_s, rules.nothing_percent)
        };
        assert_eq!([at(&rules, 0), at(&rules, 199)], [(50, 5, 1); 2]);
        let later = [200, 299, 300].map(|now| at(&rules, now));
        assert_eq!(later, [(100, 5, 1), (100, 5, 1), (100, 20_000, 1)]);
        // A temporary change of what is temporary already, and one that is for good.
        let longer = set(&rules, "pace_percent=10", 150, Some(400));
        assert_eq!([at(&longer, 200).0, at(&longer, 399).0, at(&longer, 400).0], [10, 10, 100]);
        let shorter = set(&rules, "pace_percent=10", 150, Some(180));
        assert_eq!([at(&shorter, 179).0, at(&shorter, 180).0, at(&shorter, 200).0], [10, 50, 100]);
        let lasting = set(&rules, "pace_percent=70", 150, None);
        assert_eq!([at(&lasting, 150).0, at(&lasting, 500).0], [70, 70]);
        // What is over is forgotten.
        assert_eq!(set(&rules, "pace_percent=100", 1_000, None).then, []);
    }

    fn plan(
        timeline: &RuleTimeline,
        rule: &str,
        now: u64,
        during: Range<u64>,
    ) -> Result<RuleTimeline, RuleError> {
        let (key, value) = rule.split_once('=').expect("KEY=VALUE");
        let changes = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        timeline.planned(&changes, UnixMs(now), UnixMs(during.start)..UnixMs(during.end))
    }

    fn nothing(timeline: &RuleTimeline, times: &[u64]) -> Vec<u32> {
        times.iter().map(|now| timeline.at(UnixMs(*now)).nothing_percent).collect()
    }

    #[test]
    fn what_is_planned_begins_and_ends_by_itself_and_overlaps_nothing() {
        let rules = plan(&RuleTimeline::default(), "nothing_percent=30", 0, 100..200).expect("planned");
        assert_eq!(nothing(&rules, &[0, 99, 100, 199, 200]), [0, 0, 30, 30, 0]);
        assert_eq!(
            plan(&rules, "nothing_percent=30", 150, 100..200).expect("repeated").at(UnixMs(150)),
            rules.at(UnixMs(150))
        );
        for during in [50..101, 120..130, 199..300, 0..500] {
            let refused = plan(&rules, "nothing_percent=40", 0, during);
            let during = UnixMs(100)..UnixMs(200);
            let key = "nothing_percent".to_owned();
            let value = "30".to_owned();
            assert_eq!(refused, Err(RuleError::Planned { key, value, during }));
        }
        let both = plan(&rules, "nothing_percent=40", 0, 200..300).expect("one after the other");
        let both = plan(&both, "user_interval_ms=900", 0, 150..250).expect("another rule");
        assert_eq!(nothing(&both, &[99, 100, 200, 250, 299, 300]), [0, 30, 40, 40, 40, 0]);
        assert_eq!([149, 150, 250].map(|now| both.at(UnixMs(now)).user_interval_ms), [200, 900, 200]);
        // Now wins over what was planned; a change for good ends it.
        assert_eq!(nothing(&set(&both, "nothing_percent=0", 90, Some(150)), &[100, 150, 200]), [0, 30, 40]);
        assert_eq!(nothing(&set(&both, "nothing_percent=5", 90, None), &[100, 200, 300]), [5, 5, 5]);
        assert!(
            matches!(plan(&both, "nothing=1", 500, 100..200), Err(RuleError::Unknown(_))),
            "although it is over"
        );
    }

    #[test]
    fn what_is_planned_for_a_slot_moves_with_it() {
        let rules = plan(&RuleTimeline::default(), "nothing_percent=30", 0, 120..200).expect("planned");
        let rules = plan(&rules, "nothing_percent=30", 0, 200..300).expect("of the next slot");
        let rules = set(&rules, "pace_percent=50", 0, Some(150));
        let moved = |now, slot: Range<u64>, to: Range<u64>| {
            let [slot, to] = [slot, to].map(|it| UnixMs(it.start)..UnixMs(it.end));
            rules.moved(UnixMs(now), slot, to).expect("moved")
        };
        let later = moved(50, 200..300, 400..500);
        assert_eq!(nothing(&later, &[119, 120, 199, 200, 399, 400, 499, 500]), [0, 30, 30, 0, 0, 30, 30, 0]);
        let longer = moved(250, 200..300, 200..350);
        assert_eq!(nothing(&longer, &[250, 300, 349, 350]), [30, 30, 30, 0]);
        let pace = moved(50, 100..200, 500..600);
        assert_eq!(nothing(&pace, &[120, 200, 300, 519, 520, 600]), [0, 30, 0, 0, 30, 0]);
        assert_eq!(
            [149, 150, 500].map(|now| pace.at(UnixMs(now)).pace_percent),
            [50, 100, 100],
            "not of the slot"
        );
    }

    #[test]
    fn the_course_of_a_rule_says_what_will_change() {
        let rules = set(&RuleTimeline::default(), "pace_percent=50", 100, Some(200));
        let rules = set(&rules, "quota_per_s.b=5", 120, Some(300));
        let check = |now, key: &str, want: &[(u64, Value)]| {
            let want: Vec<(UnixMs, Value)> =
                want.iter().map(|(at, value)| (UnixMs(*at), value.clone())).collect();
            assert_eq!(rules.courses(UnixMs(now)).get(key), Some(&want), "{key}");
        };
        check(150, "pace_percent", &[(150, 50.into()), (200, 100.into())]);
        check(250, "pace_percent", &[(250, 100.into())]);
        check(250, "quota_per_s.b", &[(250, 5.into()), (300, Value::Null)]);
        check(250, "quota_per_s", &[(250, 20_000.into())]);
    }

    #[test]
    fn a_record_of_another_version_is_read_with_the_defaults_for_what_it_lacks() {
        let read =
            serde_json::from_str::<RuleTimeline>(r#"{"first":{"switches":{"opens":false}},"then":[]}"#);
        let read = read.expect("rules").first;
        assert_eq!(read.switches, Switches { opens: false, ..Switches::default() });
        assert_eq!(Rules { switches: Switches::default(), ..read }, Rules::default());
    }

    #[test]
    fn rules_out_of_bounds_are_not_read() {
        let text = serde_json::to_string(&set(&RuleTimeline::default(), "pace_percent=50", 1, Some(2)));
        let text = text.expect("JSON");
        assert!(serde_json::from_str::<RuleTimeline>(&text).is_ok());
        for (was, is) in [
            ("\"finish_percent\":90", "\"finish_percent\":0"),
            ("\"pace_percent\":50", "\"pace_percent\":-1"),
        ] {
            assert!(text.contains(was));
            assert!(serde_json::from_str::<RuleTimeline>(&text.replace(was, is)).is_err(), "{is}");
        }
    }
}
