//! Counts the effects that only the evidence of a whole run shows. Tests read from them that a scenario happened.
//!
//! Not here: verdicts, and effects that a host counts when they occur.

use std::collections::BTreeSet;

use world::NodeId;

use crate::evidence::{Evidence, VoterSets};
use crate::history::access::{AccessOp, AccessReply};
use crate::history::doors::Part;
use crate::history::payouts::PayoutHistory;
use crate::history::queue::{QueueCall, QueueHistory};
use crate::run_state::RunState;
use crate::schedule::{Kind, Schedule};

/// Returns the number of amendments that came into force, and counts their changes as effects.
pub fn count_amendments(shared: &RunState) -> u64 {
    let switches = shared.evidence().switches.clone();
    let mut seen = BTreeSet::new();
    for (_, edition) in switches {
        if !seen.insert(edition) {
            shared.happened("amendments-undone");
            continue;
        }
        for change in &shared.editions.get(edition).changes {
            shared.happened(&format!("amended-{}", change.name()));
        }
    }
    seen.iter().filter(|edition| edition.amendment.is_some()).count() as u64
}

/// Counts the effects of everything but amendments.
pub fn count(shared: &RunState, schedule: &Schedule) {
    let evidence = shared.evidence();
    let Evidence { voter_sets, payouts, queue, closing, issues, .. } = &*evidence;
    shared.count("groups-moved", moves(voter_sets));
    shared.count("issued-on-slow-store", issues_on_slow_store(&evidence));
    shared.count("sent-with-wall-clock-past-deadline", seemingly_late_orders(payouts));
    shared.count("delayed-with-clock-ahead", delays_with_clock_ahead(&queue.history, schedule));
    let steps_in = evidence.doors.records.iter().filter(|change| change.part == Part::SteppedIn);
    shared.count("zones-stepped-in", steps_in.count() as u64);
    shared.count("opened-while-stepping-in", opens_while_stepping_in(&evidence));
    if closing.is_some() && issues.is_empty() {
        shared.happened("nobody-won");
    }
}

/// Returns the number of packets that nodes issued while one of their writes was slow.
fn issues_on_slow_store(evidence: &Evidence) -> u64 {
    const SLOW_MS: u64 = 100;
    let mut issues = 0;
    for probe in evidence.conditions.probes.iter().filter(|it| it.asked_ms + SLOW_MS <= it.answered_ms) {
        let own = evidence.issues.iter().filter(|issue| issue.node == probe.node);
        issues += own.filter(|issue| (probe.asked_ms..probe.answered_ms).contains(&issue.at.at_ms)).count();
    }
    issues as u64
}

/// Returns the number of opens that a zone acknowledged after it had stepped in.
fn opens_while_stepping_in(evidence: &Evidence) -> u64 {
    let part_of = |open: &AccessOp| {
        let mut own =
            evidence.doors.records.iter().filter(|change| Some(change.zone) == open.asked.map(NodeId::zone));
        own.rfind(|change| change.seen_ms <= open.invoked.at_ms).map(|change| change.part)
    };
    let opens = evidence.visits.ops().iter().filter(|op| op.reply() == Some(&AccessReply::Opened));
    opens.filter(|open| part_of(open) == Some(Part::SteppedIn)).count() as u64
}

/// Returns the number of sets of voters that groups had after their first.
fn moves(sets: &VoterSets) -> u64 {
    let groups: BTreeSet<u32> = sets.keys().map(|(group, _)| *group).collect();
    (sets.len() - groups.len()) as u64
}

/// Returns the number of requests to pay that were in time by event time, and late by their payer's wall clock.
fn seemingly_late_orders(payouts: &PayoutHistory) -> u64 {
    let Some(deadline) = payouts.deadline else { return 0 };
    payouts.sent.iter().filter(|sent| sent.clock < deadline && sent.wall_clock >= deadline).count() as u64
}

/// Returns the number of messages with a delay that the queue answered while a clock was ahead.
fn delays_with_clock_ahead(history: &QueueHistory, schedule: &Schedule) -> u64 {
    let is_ahead = |at_ms: u64| {
        let mut jumps = schedule.faults.iter().filter(|fault| fault.kind == Kind::ClockJump);
        jumps.any(|jump| jump.amount > 0 && (jump.from_ms..jump.to_ms).contains(&at_ms))
    };
    let delayed =
        history.ops().iter().filter(|op| matches!(op.call, QueueCall::Enqueue { delay_ms: 1.., .. }));
    delayed.filter(|op| op.reply().is_some() && is_ahead(op.invoked.at_ms)).count() as u64
}
