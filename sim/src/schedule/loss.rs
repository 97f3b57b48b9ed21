//! Finds the loss of a zone that I10 covers in a schedule, and the time that the other zones have to recover.
//! It also says which answers an operator must get during a loss.
//!
//! Invariant: the deadline follows from the schedule and the settings alone, not from what the nodes did.

use admin::config::Raft;
use world::{NodeId, ZoneId};

use super::{Command, Expect, Fault, Kind, Order, Schedule};
use crate::target::Target;

/// Slowest sync that I10 covers.
pub(crate) const SYNC_MAX_MS: u64 = 1_000;
/// Longest one-way latency that I10 covers.
pub(crate) const LATENCY_MAX_MS: u64 = 100;
/// Time for the election timeouts and messages of a few rounds.
pub(crate) const ELECTION_MS: u64 = 5_000;
/// The same in election timeouts, if an operator has set long ones.
const ELECTION_TIMEOUTS: u64 = 12;
/// Number of syncs in a row until a new leader commits. Each of six may first wait for another group's.
pub(crate) const ELECTION_SYNCS: u64 = 12;

/// Time after which an operator looks at a zone that was lost or has returned. Elections have ended by then.
pub(crate) const NOTICED_MS: u64 = 3_000;
/// Time for two `zone list` and a failover, each of which waits for silent nodes.
pub(crate) const ADVICE_MS: u64 = 6_000;
/// Time until a failed-over zone serves in place of a lost one: an election, two surveys that wait for the lost zone,
/// and the patience of those who decide.
pub(crate) const STEPS_IN_WITHIN_MS: u64 = 8_000;

/// Loss of a zone that the other two must survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    pub zone: ZoneId,
    pub from_ms: u64,
    pub deadline_ms: u64,
}

/// Returns the first loss of a zone, if slow disks and latency are the only other faults until its deadline.
pub fn first_loss(faults: &[Fault], raft: Raft) -> Option<Loss> {
    let election_ms = ELECTION_MS.max(ELECTION_TIMEOUTS * raft.election_timeout_ms);
    let lost = faults.iter().filter(|fault| !is_slowness(fault)).min_by_key(|fault| fault.from_ms)?;
    let (Kind::Crash | Kind::PowerCut, [Target::Zone(zone)]) = (lost.kind, &lost.place[..]) else {
        return None;
    };
    let slow_disks = faults.iter().filter(|fault| fault.kind == Kind::SlowDisk);
    let sync_ms = slow_disks.map(|fault| fault.amount.unsigned_abs()).max().unwrap_or(0);
    let deadline_ms = lost.from_ms + election_ms + ELECTION_SYNCS * sync_ms;
    let others = faults.iter().filter(|fault| !is_slowness(fault) && fault.from_ms <= deadline_ms);
    let is_alone = others.count() == 1;
    (is_alone && deadline_ms <= lost.to_ms).then_some(Loss {
        zone: *zone,
        from_ms: lost.from_ms,
        deadline_ms,
    })
}

/// Returns the outcome that a command must have: no failover is advised, and that of the lost zone is accepted.
/// `None` unless one zone is lost, and the only other faults so far are dead or hung nodes that are no `voters`.
pub(crate) fn expected_in_loss(schedule: &Schedule, voters: &[NodeId], command: &Command) -> Option<Expect> {
    let (Order::Advised(asked) | Order::Failover(asked)) = command.order else { return None };
    let done_ms = command.at_ms + ADVICE_MS;
    let is_harmless = |fault: &Fault| fault.silences() && !voters.iter().any(|voter| fault.hits(*voter));
    let faults = schedule.faults.iter().filter(|fault| fault.from_ms < done_ms && !is_harmless(fault));
    let [loss] = faults.collect::<Vec<_>>()[..] else { return None };
    let [Target::Zone(lost)] = loss.place[..] else { return None };
    let is_lost = loss.silences() && loss.from_ms + NOTICED_MS <= command.at_ms && done_ms <= loss.to_ms;
    let is_earlier = |other: &&Command| other.at_ms <= command.at_ms && !std::ptr::eq(*other, command);
    let mut earlier = schedule.commands.iter().filter(is_earlier);
    let is_first = !earlier.any(|other| matches!(other.order, Order::Failover(_) | Order::Restore(_)));
    match command.order {
        _ if !is_lost || !is_first => None,
        Order::Advised(_) => Some(Expect::Refused),
        _ => (asked == lost).then_some(Expect::Done),
    }
}

fn is_slowness(fault: &Fault) -> bool {
    match fault.kind {
        Kind::SlowDisk => fault.amount.unsigned_abs() <= SYNC_MAX_MS,
        Kind::Latency => fault.amount.unsigned_abs() <= LATENCY_MAX_MS,
        _ => false,
    }
}
