//! RULES: a calm node issues no packet of a stopped sponsor.
//!
//! Limits: as for every rule, a node gets 2.5 s to hear of the stop, although it usually needs under a second.

use std::collections::{BTreeMap, BTreeSet};

use super::rules::Course;
use super::{Findings, Verdict};
use crate::evidence::Evidence;
use crate::history::access::{Issue, RecordPlace};

/// The sponsor of each record.
type Sponsors = BTreeMap<RecordPlace, u32>;

pub fn check(run: &Evidence, sponsors: &Sponsors) -> Verdict {
    let mut findings = Findings::new("RULES", "no packet of a stopped sponsor is issued");
    let course = Course::of(run);
    for Issue { at, place, node, .. } in &run.issues {
        let rules = course.rules(*node, at.at_ms, at.at_ms);
        let Some(rules) = rules.filter(|rules| !rules.stopped_sponsors.is_empty()) else { continue };
        // AMEND reports a record that no plan has.
        let Some(sponsor) = sponsors.get(place) else { continue };
        findings.must(!rules.stopped_sponsors.contains(sponsor), Some(*at), || {
            format!("{node} issued a packet of sponsor {sponsor}, who was stopped")
        });
    }
    findings.verdict(|checked| format!("{checked} packets were issued during a stop, all of other sponsors"))
}

/// Returns the records of the sponsors who were stopped at some time.
pub fn records(run: &Evidence, sponsors: &Sponsors) -> BTreeSet<RecordPlace> {
    let timelines = run.conditions.rules();
    let stopped: BTreeSet<&u32> =
        timelines.iter().flat_map(|(_, rules)| &rules.first.stopped_sponsors).collect();
    sponsors.iter().filter(|(_, sponsor)| stopped.contains(sponsor)).map(|(place, _)| *place).collect()
}

#[cfg(test)]
mod tests {
    use ticket::rules::RuleTimeline;

    use super::*;
    use crate::history::Moment;
    use crate::history::conditions::{Change, ProbeWrite};
    use crate::oracle::i14_calm::PROBE_EVERY_MS;
    use crate::oracle::testing::{expect, issue, node};

    #[test]
    fn a_packet_of_a_stopped_sponsor_is_noticed() {
        let mut run = Evidence::default();
        let probe = |number: u64| {
            let asked_ms = number * PROBE_EVERY_MS;
            let revision = Some(2 * number.cast_signed());
            ProbeWrite { node: node("a1"), asked_ms, answered_ms: asked_ms + 1, revision }
        };
        run.conditions.probes = (0..100).map(probe).collect();
        let mut rules = RuleTimeline::default();
        rules.first.stopped_sponsors.insert(7);
        run.conditions.changes.push((1, Change::Event { slots: Vec::new(), rules: Box::new(rules) }));
        run.issues.push(issue("a1", Moment { number: 0, at_ms: 8_000 }));
        let of = |sponsor| Sponsors::from([(run.issues[0].place, sponsor)]);
        expect(&check(&run, &of(8)), None);
        expect(&check(&run, &of(7)), Some("a1 issued a packet of sponsor 7, who was stopped"));
    }
}
