//! DOOR: a node takes users exactly when it should, and a failed-over zone leads nothing while it is not needed.
//!
//! | a node's situation | since | it must |
//! |---|---|---|
//! | it can call no node of another zone | 2.5 s | be closed |
//! | it has a sound link to another zone, and its zone is active | 4 s | be open |
//! | its zone is failed over, and the other two are well | 2 s | be closed, and lead no group |
//! | its zone is failed over, another is lost, and the third is well | 8 s | be open |
//! | its zone has stepped in, and the other two are well and not failed over | 14 s | have been taken out again |
//! | it is a voter, and a firewall has begun to drop all calls to it from two sound zones | 4 s | lead no group |
//!
//! Invariant: in doubt about a link, or about the time of a failover, nothing is required.
//!
//! Limits: nodes behind slow, flapping or one-way links are not checked. An open door does not prove that users are
//! served; I10 and I14 check that. Looks are 100 ms apart.

use std::collections::BTreeMap;
use std::ops::Range;

use world::{NodeId, ZoneId};

use super::{Findings, Verdict, at};
use crate::history::conditions::Conditions;
use crate::history::doors::{Door, Doors, Look, NodeLook, Part};
use crate::schedule::loss::STEPS_IN_WITHIN_MS;

const CLOSED_WITHIN_MS: u64 = 2_500;
/// A node must first notice that its old connections are dead.
const OPEN_WITHIN_MS: u64 = 4_000;
const OUT_WITHIN_MS: u64 = 2_000;
const HANDS_OVER_WITHIN_MS: u64 = 4_000;
const STEPS_OUT_WITHIN_MS: u64 = 14_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    Isolated,
    InTouch(ZoneId),
    /// The other two zones are well, and reach each other and this node.
    Spared,
    /// Its zone is failed over, and it has been spared for long enough to know.
    Out,
    /// It leads a group while it is out. A fault may hand it one at any time.
    LeadsWhileOut,
    Needed,
    /// Its zone has stepped in, and it is spared.
    Superfluous,
    /// The others, which are well, have called it and can no longer.
    Firewalled,
    LeadsWhileFirewalled,
}

/// The parts of a zone, each with the time in which it certainly had it.
struct Parts(Vec<(Range<u64>, Part)>);

impl Parts {
    fn of(zone: ZoneId, conditions: &Conditions, doors: &Doors) -> Parts {
        let mut parts = Vec::new();
        let mut current = Part::Active;
        let mut since_ms = 0;
        for change in doors.records.iter().filter(|change| change.zone == zone) {
            if change.part != current {
                let written = conditions.written(change.revision);
                parts.push((since_ms..written.start, current));
                current = change.part;
                since_ms = written.end.min(change.seen_ms);
            }
        }
        parts.push((since_ms..u64::MAX, current));
        Parts(parts)
    }

    /// Returns the part at this time, or `None` if it is unknown.
    fn at(&self, at_ms: u64) -> Option<Part> {
        self.0.iter().find(|(time_ms, _)| time_ms.contains(&at_ms)).map(|(_, part)| *part)
    }
}

/// The time since which each node has been in each of its situations without a break.
#[derive(Default)]
struct Since {
    before: BTreeMap<(NodeId, Situation), u64>,
    now: BTreeMap<(NodeId, Situation), u64>,
    now_ms: u64,
}

impl Since {
    fn advance(&mut self, now_ms: u64) {
        self.before = std::mem::take(&mut self.now);
        self.now_ms = now_ms;
    }

    /// Returns true if the node had been in the situation for `length_ms` at the previous look.
    fn lasted(&self, node: NodeId, situation: Situation, length_ms: u64) -> bool {
        self.before.get(&(node, situation)).is_some_and(|since_ms| since_ms + length_ms <= self.now_ms)
    }

    /// Notes whether the node is in the situation; returns true if it has been for `length_ms`.
    fn lasts(&mut self, node: NodeId, situation: Situation, applies: bool, length_ms: u64) -> bool {
        if !applies {
            return false;
        }
        let since_ms = self.before.get(&(node, situation)).copied().unwrap_or(self.now_ms);
        self.now.insert((node, situation), since_ms);
        since_ms + length_ms <= self.now_ms
    }
}

/// A node's duty at one look.
enum Duty {
    Door(Door, &'static str),
    LeadNothing(&'static str),
}

pub fn check(doors: &Doors, conditions: &Conditions) -> Verdict {
    let mut findings = Findings::new("DOOR", "only isolated and failed-over nodes turn users away");
    let mut parts: BTreeMap<ZoneId, Parts> = BTreeMap::new();
    let mut since = Since::default();
    let mut closed = 0;
    for look in &doors.looks {
        since.advance(look.at_ms);
        for own in &look.nodes {
            let node = own.node;
            let at_ms = look.at_ms;
            let mut part_of =
                |zone| parts.entry(zone).or_insert_with(|| Parts::of(zone, conditions, doors)).at(at_ms);
            let part = part_of(node.zone());
            let others_serve =
                own.reaches.iter().all(|zone| matches!(part_of(*zone), Some(Part::Active | Part::SteppedIn)));
            for duty in duties(look, own, part, others_serve, &mut since) {
                match (duty, own.door) {
                    (Duty::Door(wanted, why), Some(door)) => {
                        closed += u32::from(wanted == Door::Closed);
                        let deed = if wanted == Door::Open { "turned users away" } else { "took users" };
                        findings.must(door == wanted, at(at_ms), || {
                            format!("{node} {deed} at {at_ms} ms, though {why}")
                        });
                    }
                    (Duty::Door(..), None) => {}
                    (Duty::LeadNothing(why), _) => {
                        findings
                            .violation(at(at_ms), format!("{node} led a group at {at_ms} ms, though {why}"));
                    }
                }
            }
        }
    }
    findings.verdict(|looks| {
        format!("ports for users were as they should be in {looks} looks, and closed in {closed} of them")
    })
}

fn duties(
    look: &Look,
    own: &NodeLook,
    part: Option<Part>,
    others_serve: bool,
    since: &mut Since,
) -> Vec<Duty> {
    let node = own.node;
    let mut duties = Vec::new();
    if since.lasts(node, Situation::Isolated, own.misses.len() == 2, CLOSED_WITHIN_MS) {
        duties.push(Duty::Door(Door::Closed, "it was cut off from both other zones"));
    }
    let is_active = matches!(part, Some(Part::Active | Part::SteppedIn));
    let mut is_in_touch = false;
    for zone in &own.reaches {
        is_in_touch |= since.lasts(node, Situation::InTouch(*zone), is_active, OPEN_WITHIN_MS);
    }
    if is_in_touch {
        duties.push(Duty::Door(Door::Open, "it reached another zone, and its own was active"));
    }

    let is_failed_over = part == Some(Part::FailedOver);
    let well_voters =
        look.nodes.iter().filter(|other| other.is_voter && look.well.contains(&other.node.zone()));
    let helpers: Vec<&NodeLook> =
        well_voters.filter(|voter| own.reaches.contains(&voter.node.zone())).collect();
    let are_both_well = matches!(helpers[..], [one, other] if one.reaches.contains(&other.node.zone()));
    let is_spared = since.lasts(node, Situation::Spared, are_both_well, OPEN_WITHIN_MS);
    if since.lasts(node, Situation::Out, is_failed_over && is_spared, OUT_WITHIN_MS) {
        duties.push(Duty::Door(Door::Closed, "its zone was failed over, and the other two were well"));
    }
    if since.lasts(node, Situation::LeadsWhileOut, is_failed_over && is_spared && own.leads, OUT_WITHIN_MS) {
        duties.push(Duty::LeadNothing("its zone was failed over"));
    }
    let is_superfluous = part == Some(Part::SteppedIn) && is_spared && others_serve;
    if since.lasts(node, Situation::Superfluous, is_superfluous, STEPS_OUT_WITHIN_MS) {
        duties.push(Duty::Door(Door::Closed, "its failed-over zone had long been needed no more"));
    }
    let is_one_lost = helpers.iter().any(|voter| !voter.misses.is_disjoint(&own.misses));
    let is_needed = is_failed_over && is_one_lost && look.well.contains(&node.zone());
    if since.lasts(node, Situation::Needed, is_needed, STEPS_IN_WITHIN_MS) {
        duties.push(Duty::Door(Door::Open, "another zone was lost, so that its failed-over zone was needed"));
    }
    if must_hand_over(look, own, since) {
        duties.push(Duty::LeadNothing("no other zone could call it"));
    }
    duties
}

fn must_hand_over(look: &Look, own: &NodeLook, since: &mut Since) -> bool {
    let node = own.node;
    let is_sound = |other: &&NodeLook| {
        other.is_voter && look.well.contains(&other.node.zone()) && !other.reaches.is_empty()
    };
    // A node notices only calls that have stopped.
    let was_called =
        since.lasted(node, Situation::Spared, OUT_WITHIN_MS) || since.lasted(node, Situation::Firewalled, 0);
    let applies =
        own.is_voter && own.is_firewalled && was_called && look.nodes.iter().filter(is_sound).count() == 2;
    since.lasts(node, Situation::Firewalled, applies, 0);
    since.lasts(node, Situation::LeadsWhileFirewalled, applies && own.leads, HANDS_OVER_WITHIN_MS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::history::conditions::ProbeWrite;
    use crate::history::doors::ZoneChange;
    use crate::oracle::testing::{expect, expect_part, node};

    const FAILOVER_MS: u64 = 5_000;

    fn zones(letters: &str) -> BTreeSet<ZoneId> {
        letters.chars().map(|letter| letter.to_string().parse().expect("a zone")).collect()
    }

    /// Returns a look at three voters, of which those of the zones `lost` have no link at all.
    fn look(at_ms: u64, lost: &str, b_door: Door, b_leads: bool) -> Look {
        let voter = |name: &str| {
            let node = node(name);
            let is_lost = zones(lost).contains(&node.zone());
            let others = zones("abc").into_iter().filter(|zone| *zone != node.zone());
            let (misses, reaches) = others.partition(|zone| is_lost || zones(lost).contains(zone));
            let door = (name == "b1").then_some(b_door);
            NodeLook {
                node,
                door,
                is_voter: true,
                leads: name == "b1" && b_leads,
                reaches,
                misses,
                is_firewalled: false,
            }
        };
        Look { at_ms, nodes: ["a1", "b1", "c1"].map(voter).into(), well: zones("abc") }
    }

    fn judged(part: Part, look: impl Fn(u64) -> Look) -> Verdict {
        let looks = (0..20_000).step_by(100).map(look).collect();
        let mut conditions = Conditions::default();
        let mut records = Vec::new();
        if part != Part::Active {
            records.push(ZoneChange { revision: 2, seen_ms: FAILOVER_MS, zone: node("b1").zone(), part });
            let asked_ms = FAILOVER_MS - 50;
            conditions.probes.push(ProbeWrite {
                node: node("a1"),
                asked_ms,
                answered_ms: asked_ms,
                revision: Some(1),
            });
        }
        check(&Doors { looks, records, statuses: Vec::new() }, &conditions)
    }

    fn closed_in(closed_ms: &Range<u64>, at_ms: u64) -> Door {
        if closed_ms.contains(&at_ms) { Door::Closed } else { Door::Open }
    }

    #[test]
    fn an_isolated_node_closes_and_comes_back_and_closes_at_no_other_time() {
        let cut = |closed_ms: Range<u64>| {
            let lost = |at_ms| if (5_000..10_000).contains(&at_ms) { "b" } else { "" };
            judged(Part::Active, |at_ms| look(at_ms, lost(at_ms), closed_in(&closed_ms, at_ms), true))
        };
        expect(&cut(6_500..11_000), None);
        expect(
            &cut(7_600..11_000),
            Some("b1 took users at 7500 ms, though it was cut off from both other zones"),
        );
        let away = "though it reached another zone, and its own was active";
        expect(&cut(6_500..14_100), Some(&format!("b1 turned users away at 14000 ms, {away}")));
        expect(&cut(4_900..11_000), Some(&format!("b1 turned users away at 4900 ms, {away}")));
    }

    #[test]
    fn the_loss_of_another_zone_closes_no_door() {
        let verdict = judged(Part::Active, |at_ms| look(at_ms, "a", closed_in(&(9_000..9_100), at_ms), true));
        assert!(!verdict.held);
    }

    #[test]
    fn a_failed_over_zone_closes_and_leads_nothing_within_two_seconds() {
        let out = |closed_from_ms: u64, leads_until_ms: u64| {
            let door = |at_ms| closed_in(&(closed_from_ms..u64::MAX), at_ms);
            judged(Part::FailedOver, |at_ms| look(at_ms, "", door(at_ms), at_ms < leads_until_ms))
        };
        expect(&out(7_000, 7_000), None);
        let said = "b1 took users at 7000 ms, though its zone was failed over, and the other two were well";
        expect(&out(7_100, 7_000), Some(said));
        expect(&out(7_000, 7_100), Some("b1 led a group at 7000 ms, though its zone was failed over"));
    }

    #[test]
    fn a_voter_that_nobody_can_call_hands_its_groups_over() {
        let firewalled = |leads_until_ms: u64| {
            judged(Part::Active, |at_ms| {
                let is_struck = 5_000 <= at_ms;
                let mut look =
                    look(at_ms, if is_struck { "b" } else { "" }, Door::Open, at_ms < leads_until_ms);
                look.nodes[1].misses.clear();
                look.nodes[1].is_firewalled = is_struck;
                look
            })
        };
        expect(&firewalled(9_000), None);
        expect(&firewalled(9_100), Some("b1 led a group at 9000 ms, though no other zone could call it"));
    }

    #[test]
    fn a_zone_that_stepped_in_is_taken_out_again() {
        let verdict = judged(Part::SteppedIn, |at_ms| look(at_ms, "", Door::Open, true));
        expect_part(&verdict, Some("at 19000 ms, though its failed-over zone had long been needed no more"));
    }

    #[test]
    fn a_failed_over_zone_opens_when_another_is_lost() {
        let lost = |at_ms| if at_ms < 10_000 { "" } else { "c" };
        let needed = |open_from_ms: u64| {
            judged(Part::FailedOver, |at_ms| {
                look(at_ms, lost(at_ms), closed_in(&(6_000..open_from_ms), at_ms), false)
            })
        };
        expect(&needed(18_000), None);
        let why = "another zone was lost, so that its failed-over zone was needed";
        expect(&needed(18_100), Some(&format!("b1 turned users away at 18000 ms, though {why}")));
    }
}
