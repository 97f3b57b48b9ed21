//! Finds the loss of a zone that I10 covers in a schedule, and the time that the other zones have to recover.
//!
//! Invariant: the deadline follows from the schedule and the settings alone, not from what the nodes did.

use admin::config::Raft;
use world::ZoneId;

use super::{Fault, Kind};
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

fn is_slowness(fault: &Fault) -> bool {
    match fault.kind {
        Kind::SlowDisk => fault.amount.unsigned_abs() <= SYNC_MAX_MS,
        Kind::Latency => fault.amount.unsigned_abs() <= LATENCY_MAX_MS,
        _ => false,
    }
}
