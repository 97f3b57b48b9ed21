//! RULES: calm nodes follow the event's rules, and only while those rules apply.
//!
//! ```text
//!   record of the event    | written                              | the next one
//!   degrade L4, for a time |=======================|
//!   judged                              |-- as L4 --|      |- L0 -|
//! ```
//!
//! While the event's record is unchanged and none of its timed changes falls due,
//! - a node issues at most its quota, plus a burst of a tenth of a second;
//! - a losing shake gets a page unless pages are off, and no user is served twice within the interval;
//! - no page is shown beyond its exposure limit, or to an app that lacks its files;
//! - no open is acknowledged to a user who has reached a lowered limit;
//! - shakes are shed only from level L3 on, and at L4 all of them are.
//!
//! An open is never shed, because simulated users open fewer packets than every node admits.
//!
//! Limits: the pace (see I5 and I14), the choice of users at L3, and overloaded nodes (see LOAD) are not
//! checked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ticket::digest::Digest;
use ticket::rules::{Degrade, RuleTimeline, Rules};
use world::{NodeId, UnixMs};

use super::i14_calm::{Calm, PROBE_WITHIN_MS};
use super::{Findings, Verdict};
use crate::env::time::EPOCH_MS;
use crate::evidence::Evidence;
use crate::history::access::{AccessCall, AccessOp, AccessReply, Issue, SHED};
use crate::history::conditions::Change;
use crate::history::{Moment, Outcome};

/// Time for which a node must have been calm.
const CALM_FOR_MS: u64 = 3_000;
/// Time within which every calm node applies new rules. It is usually a second, but a node reads no rules
/// while it waits for a claim on a dead connection, until keepalive detects that.
const IN_FORCE_MS: u64 = 2_500;
/// Largest error of event time on a calm node.
pub(super) const TIME_ERROR_MAX_MS: u64 = 1_000;
/// Time over which the quota is judged, and the part of it that may leave at once.
const QUOTA_OVER_MS: u64 = 1_000;
const BURST_MS: u64 = 100;
/// Time in which nodes return exposures that they were granted under the rules before.
const RETURNED_MS: u64 = 2_500;
/// Difference between a node's uptime and recorded moments.
const STEP_MS: u64 = 2;

/// History of the event's rules, as calm nodes must know it.
pub(super) struct Course<'a> {
    nodes: Vec<NodeId>,
    /// Calm but for changes of the event.
    calm: Calm,
    /// Rules of each record, with bounds of the moment at which it was written.
    records: Vec<(Range<u64>, &'a RuleTimeline)>,
}

impl Course<'_> {
    pub(super) fn of(run: &Evidence) -> Course<'_> {
        let nodes: BTreeSet<NodeId> = run.conditions.probes.iter().map(|probe| probe.node).collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let mut machines = run.conditions.clone();
        machines.changes.retain(|(_, change)| !matches!(change, Change::Event { .. }));
        let calm = Calm::new(&machines, &nodes, (&[], 1), PROBE_WITHIN_MS);
        Course { nodes, calm, records: run.conditions.rules() }
    }

    /// Returns the rules that certainly were the only ones in force at a node from one moment to the other.
    pub(super) fn rules(&self, node: NodeId, from_ms: u64, to_ms: u64) -> Option<Rules> {
        let heard_ms = from_ms.saturating_sub(IN_FORCE_MS);
        let is_apart = |written: &Range<u64>| written.end <= heard_ms || to_ms < written.start;
        let stands = self.records.iter().all(|(written, _)| is_apart(written));
        if !stands || !self.calm.lasted(node, from_ms.saturating_sub(CALM_FOR_MS), to_ms) {
            return None;
        }
        let (_, timeline) = self.records.iter().rfind(|(written, _)| written.end <= heard_ms)?;
        let first = UnixMs(EPOCH_MS + from_ms.saturating_sub(IN_FORCE_MS + TIME_ERROR_MAX_MS));
        let last = UnixMs(EPOCH_MS + to_ms + TIME_ERROR_MAX_MS);
        let is_one = timeline.then.iter().all(|step| step.from_ms <= first || last < step.from_ms);
        is_one.then(|| timeline.at(first).degraded())
    }

    /// Returns the highest exposure limit of a page that any node may have applied in the interval, or `None`
    /// if the plan's limit may have applied.
    fn exposures(&self, page: &str, from_ms: u64, to_ms: u64) -> Option<u32> {
        let replaced = self.records.iter().skip(1).map(|(written, _)| written.end).chain([u64::MAX]);
        let stood = self
            .records
            .iter()
            .zip(replaced)
            .filter(|((written, _), replaced_ms)| written.start <= to_ms && from_ms <= *replaced_ms);
        let first = UnixMs(EPOCH_MS + from_ms.saturating_sub(TIME_ERROR_MAX_MS));
        let last = UnixMs(EPOCH_MS + to_ms + TIME_ERROR_MAX_MS);
        let rules = stood.flat_map(|((_, timeline), _)| {
            let steps = timeline.then.iter().filter(move |step| first < step.from_ms && step.from_ms <= last);
            std::iter::once(timeline.at(first)).chain(steps.map(|step| &step.rules))
        });
        let most: Option<Vec<u32>> = rules.map(|rules| rules.exposures.get(page).copied()).collect();
        most?.into_iter().max()
    }
}

pub fn check(run: &Evidence) -> Verdict {
    let mut findings = Findings::new("RULES", "nodes follow the event's rules while they apply");
    let course = Course::of(run);
    let mut degraded = 0;
    // The last shake of each user at each node that brought a page or nothing.
    let mut served: BTreeMap<(u64, NodeId), &AccessOp> = BTreeMap::new();
    for op in run.visits.ops() {
        let (Some(node), Some(returned)) = (op.asked, op.returned) else { continue };
        let was_shed = matches!(&op.outcome, Outcome::Refused(code) if code == SHED);
        let AccessCall::Shake { user, .. } = op.call else {
            findings.must(!was_shed, Some(returned), || format!("{node} rejected an open because of load"));
            continue;
        };
        let won_nothing = matches!(op.reply(), Some(AccessReply::Page(_) | AccessReply::Nothing));
        let before = if won_nothing { served.insert((user, node), op) } else { None };
        let Some(rules) = course.rules(node, op.invoked.at_ms, returned.at_ms) else { continue };
        degraded += u32::from(rules.degrade != Degrade::L0);
        // Of two shakes at once the node may have served either first.
        let before = before.filter(|before| before.precedes(op));
        let since_ms = before.map(|before| returned.at_ms + STEP_MS - before.invoked.at_ms);
        let wrong = if since_ms.is_some_and(|since_ms| since_ms < rules.user_interval_ms) {
            Some("served a user again within the interval")
        } else {
            wrong(op, was_shed, &rules).or_else(|| lacks_files(op, &run.published))
        };
        findings.must(wrong.is_none(), Some(returned), || {
            format!("{node} {}, at level L{}", wrong.unwrap_or_default(), rules.degrade as u32)
        });
    }
    judge_pages(run.visits.ops(), &course, &mut findings);
    judge_limits(run.visits.ops(), &course, &mut findings);
    judge_issues(&run.issues, &course, &mut findings);
    findings.verdict(|checked| {
        format!("checked {checked} calls and packets, including {degraded} shakes at degraded nodes")
    })
}

/// Returns what these rules do not allow in the answer to a shake.
fn wrong(op: &AccessOp, was_shed: bool, rules: &Rules) -> Option<&'static str> {
    let pages = rules.switches.pages;
    match op.reply() {
        None if was_shed && rules.degrade < Degrade::L3 => Some("rejected a shake because of load"),
        // A node that has just started may not know the event.
        Some(AccessReply::Later) => None,
        Some(_) if rules.degrade == Degrade::L4 => Some("served a shake"),
        Some(AccessReply::Page(_)) if !pages => Some("showed a page although pages are off"),
        Some(AccessReply::Nothing) if pages => Some("showed no page"),
        _ => None,
    }
}

/// Finds a page whose files the app does not have. The first version with each page's files was published
/// before the event began.
fn lacks_files(op: &AccessOp, published: &BTreeMap<u32, BTreeMap<String, Digest>>) -> Option<&'static str> {
    let (AccessCall::Shake { resources, .. }, Some(AccessReply::Page(page))) = (&op.call, op.reply()) else {
        return None;
    };
    let (first, _) = published.iter().find(|(_, files)| files.keys().any(|name| name.starts_with(page)))?;
    (resources < first).then_some("showed a page to an app without its files")
}

fn judge_pages(ops: &[AccessOp], course: &Course<'_>, findings: &mut Findings) {
    let shown = ops.iter().filter_map(|op| match (op.reply(), op.returned) {
        (Some(AccessReply::Page(page)), Some(returned)) => Some((page, op.invoked, returned)),
        _ => None,
    });
    let shown: Vec<(&String, Moment, Moment)> = shown.collect();
    for (page, asked, returned) in &shown {
        let from_ms = asked.at_ms.saturating_sub(IN_FORCE_MS + RETURNED_MS);
        let calm_ms = from_ms.saturating_sub(CALM_FOR_MS);
        let Some(most) = course.exposures(page, from_ms, returned.at_ms) else { continue };
        if course.nodes.iter().all(|node| course.calm.lasted(*node, calm_ms, returned.at_ms)) {
            let before = shown.iter().filter(|(other, _, seen)| other == page && seen.number < asked.number);
            let before = before.count();
            findings.must(before < most as usize, Some(*returned), || {
                format!("{page} was shown after {before} exposures, but the rules allow {most}")
            });
        }
    }
}

/// Checks the first open of each ticket. A repetition may be answered for an open from before the rule.
fn judge_limits(ops: &[AccessOp], course: &Course<'_>, findings: &mut Findings) {
    let mut opens_by_user: BTreeMap<u64, Vec<(&String, &AccessOp)>> = BTreeMap::new();
    for op in ops {
        if let AccessCall::Open { user, ticket } = &op.call {
            opens_by_user.entry(*user).or_default().push((ticket, op));
        }
    }
    let is_acknowledged = |op: &AccessOp| op.reply() == Some(&AccessReply::Opened);
    for (user, opens) in &opens_by_user {
        for (ticket, op) in opens.iter().filter(|(_, op)| is_acknowledged(op)) {
            let (Some(node), Some(returned)) = (op.asked, op.returned) else { continue };
            let attempts = opens.iter().filter(|(other, attempt)| other == ticket && !op.precedes(attempt));
            let rules = course.rules(node, op.invoked.at_ms, returned.at_ms);
            let limit = rules.and_then(|rules| rules.claims_per_user_max);
            let Some(limit) = limit.filter(|_| attempts.count() == 1) else { continue };
            let earlier =
                opens.iter().filter(|(_, earlier)| is_acknowledged(earlier) && earlier.precedes(op));
            let held = earlier.map(|(ticket, _)| ticket).collect::<BTreeSet<_>>().len();
            findings.must(held < limit as usize, Some(returned), || {
                format!("{node} let user {user} open another packet after {held}; the rules allow {limit}")
            });
        }
    }
}

fn judge_issues(issues: &[Issue], course: &Course<'_>, findings: &mut Findings) {
    for (at, Issue { at: first, node, .. }) in issues.iter().enumerate() {
        let to_ms = first.at_ms + QUOTA_OVER_MS;
        let Some(rules) = course.rules(*node, first.at_ms, to_ms) else { continue };
        findings.must(rules.switches.packets, Some(*first), || {
            format!("{node} issued a packet although packets are off")
        });
        let quota = u64::from(rules.quota_of(*node));
        let own = issues[at..].iter().filter(|issue| issue.node == *node);
        let own = own.take_while(|issue| issue.at.at_ms <= to_ms);
        // The first one is free: the quota says how much time each packet takes until the next.
        let mut later = (0_u64..).zip(own.map(|issue| issue.at.at_ms - first.at_ms));
        let too_many = later.find(|(others, ms)| quota * (ms + BURST_MS + STEP_MS) < others * 1_000);
        findings.must(too_many.is_none(), Some(*first), || {
            let (others, ms) = too_many.unwrap_or_default();
            format!("{node} issued {} packets within {ms} ms, with a quota of {quota} a second", others + 1)
        });
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::history::Moments;
    use crate::history::conditions::ProbeWrite;
    use crate::oracle::testing::{expect_part, issue, node};

    /// Returns an event in which one rule is changed from second 5 to second 12, without any call.
    pub fn steered(key: &str, value: &str) -> Evidence {
        let probe = |at: i64| {
            let asked_ms = u64::try_from(at).expect("a time") * 100;
            ProbeWrite { node: node("a1"), asked_ms, answered_ms: asked_ms + 9, revision: Some(at * 10) }
        };
        let changes = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        let [from, to] = [5_000, 12_000].map(|ms| UnixMs(EPOCH_MS + ms));
        let planned = RuleTimeline::default();
        let changed = planned.changed(&changes, from, Some(to)).expect("a rule");
        let mut run = Evidence::default();
        run.conditions.probes = (0..200).map(probe).collect();
        let record =
            |(revision, rules)| (revision, Change::Event { slots: Vec::new(), rules: Box::new(rules) });
        run.conditions.changes = [(5, planned), (505, changed)].map(record).to_vec();
        run
    }

    /// Checks calls of one user at the node: the time of each, and its outcome.
    fn check_calls(
        (key, value): (&str, &str),
        calls: &[(u64, Outcome<AccessReply>)],
        expected: Option<&str>,
    ) {
        let mut run = steered(key, value);
        let mut moments = Moments::default();
        for (at_ms, outcome) in calls {
            let call = AccessCall::Shake { user: 1, shows_history: false, resources: 0 };
            let op = run.visits.invoke(moments.next(*at_ms), 1, Some(node("a1")), call);
            run.visits.finish(moments.next(*at_ms), op, outcome.clone());
        }
        expect_part(&check(&run).or_nothing_to_see(), expected);
    }

    #[test]
    fn a_degrade_level_is_in_force_from_its_change_to_its_end() {
        let page = Outcome::Done(AccessReply::Page("card".to_owned()));
        let nothing = Outcome::Done(AccessReply::Nothing);
        let shed = Outcome::Refused(SHED.to_owned());
        for (level, outcome, before, meanwhile, after) in [
            ("L1", &page, None, Some("although pages are off"), None),
            ("L1", &nothing, Some("showed no page"), None, Some("showed no page")),
            (
                "L1",
                &shed,
                Some("because of load, at level L0"),
                Some("because of load, at level L1"),
                Some("level L0"),
            ),
            ("L4", &shed, Some("because of load"), None, Some("because of load, at level L0")),
            ("L4", &nothing, Some("showed no page"), Some("served a shake, at level L4"), Some("no page")),
        ] {
            let times = [(4_000, before), (9_000, meanwhile), (15_500, after)];
            // Shortly after the change and around its end nobody knows what a node has heard.
            let unknown = [7_000, 11_500, 13_500].map(|at_ms| (at_ms, None));
            for (at_ms, expected) in times.into_iter().chain(unknown) {
                check_calls(("degrade", level), &[(at_ms, outcome.clone())], expected);
            }
        }
        let twice = |ms: u64| [(8_500, nothing.clone()), (8_500 + ms, nothing.clone())];
        check_calls(("degrade", "L2"), &twice(1_990), Some("within the interval"));
        check_calls(("degrade", "L2"), &twice(2_000), None);
        check_calls(("degrade", "L1"), &twice(200), None);
    }

    #[test]
    fn a_page_comes_only_to_apps_that_have_its_files() {
        for (resources, expected) in [(0, Some("showed a page to an app without its files")), (1, None)] {
            let mut run = steered("pace_percent", "50");
            let mut moments = Moments::default();
            run.published = [(1, [("card.png".to_owned(), Digest::of(b"card"))].into())].into();
            let call = AccessCall::Shake { user: 1, shows_history: false, resources };
            let op = run.visits.invoke(moments.next(9_000), 1, Some(node("a1")), call);
            run.visits.finish(moments.next(9_000), op, Outcome::Done(AccessReply::Page("card".to_owned())));
            expect_part(&check(&run), expected);
        }
    }

    #[test]
    fn a_page_is_not_shown_more_often_than_the_rules_allow() {
        let card = || Outcome::Done(AccessReply::Page("card".to_owned()));
        let check = |most: &str, at_ms: u64, expected| {
            let calls = [(1_000, card()), (2_000, card()), (at_ms, card())];
            check_calls(("exposures.card", most), &calls, expected);
        };
        check("2", 10_800, Some("card was shown after 2 exposures, but the rules allow 2"));
        check("3", 10_800, None);
        // Nodes may hold more of what they were granted before, or the change may be over.
        check("2", 10_000, None);
        check("2", 11_500, None);
    }

    #[test]
    fn a_shake_that_arrives_late_is_served_after_its_twin() {
        let mut run = steered("degrade", "L2");
        let mut moments = Moments::default();
        let call = AccessCall::Shake { user: 1, shows_history: false, resources: 0 };
        let [late, twin] =
            [(); 2].map(|()| run.visits.invoke(moments.next(8_500), 1, Some(node("a1")), call.clone()));
        for (op, at_ms) in [(twin, 8_510), (late, 10_700)] {
            run.visits.finish(moments.next(at_ms), op, Outcome::Done(AccessReply::Nothing));
        }
        expect_part(&check(&run), None);
    }

    #[test]
    fn an_open_beyond_a_lowered_limit_is_noticed_and_a_repeated_one_is_not() {
        let beyond = Some("let user 1 open another packet after 1; the rules allow 1");
        for (ticket, at_ms, expected) in
            [("second", 9_000, beyond), ("first", 9_000, None), ("second", 15_500, None)]
        {
            let mut run = steered("claims_per_user_max", "1");
            let mut moments = Moments::default();
            for (ticket, at_ms) in [("first", 1_000), (ticket, at_ms)] {
                let call = AccessCall::Open { user: 1, ticket: ticket.to_owned() };
                let op = run.visits.invoke(moments.next(at_ms), 1, Some(node("a1")), call);
                run.visits.finish(moments.next(at_ms), op, Outcome::Done(AccessReply::Opened));
            }
            expect_part(&check(&run).or_nothing_to_see(), expected);
        }
    }

    #[test]
    fn opens_are_never_refused_for_load() {
        let mut run = steered("degrade", "L4");
        let mut moments = Moments::default();
        let call = AccessCall::Open { user: 1, ticket: "t".to_owned() };
        let op = run.visits.invoke(moments.next(7_000), 1, Some(node("a1")), call);
        run.visits.finish(moments.next(7_000), op, Outcome::Refused(SHED.to_owned()));
        expect_part(&check(&run), Some("a1 rejected an open because of load"));
    }

    #[test]
    fn a_quota_allows_a_burst_and_then_its_rate() {
        let check_every = |ms: u64, (key, value): (&str, &str), expected| {
            let mut run = steered(key, value);
            let times = (8_500..9_500).step_by(usize::try_from(ms).expect("small"));
            let at = |(number, at_ms)| issue("a1", Moment { number, at_ms });
            run.issues = (0..).zip(times).map(at).collect();
            expect_part(&check(&run), expected);
        };
        check_every(100, ("quota_per_s", "10"), None);
        check_every(80, ("quota_per_s", "10"), Some("with a quota of 10 a second"));
        check_every(100, ("switch.packets", "off"), Some("although packets are off"));
        check_every(1, ("pace_percent", "50"), None);
    }
}
