//! The knobs of a fixed scenario, which `--scenario` and `--with` describe.
//!
//! Invariant: such a run has only the features that options ask for, and the same length with every seed.
//! The seed still decides latencies, sizes and the order of events.

use std::fmt;

use admin::config::Raft;
use clap::ValueEnum;
use replica::config::ReplicaConfig;
use world::ZoneId;

use super::payouts::Releasing;
use super::{DRILL_CLAIMS, HIGH_WATER_FAR, Knobs, SAFETY_MS, Scenario};
use crate::drill::Slots;
use crate::env::storage::SyncTimes;
use crate::topology::Topology;

const SLOTS: u32 = 3;
const DEADLINE_AFTER_MS: u64 = 11_000;

const STEADY_SHAKES_PER_SECOND: u32 = 500;
/// Packets a second of each of the three batches. Together they outnumber the shakes.
const STEADY_PACKETS_PER_SECOND: u32 = 200;
const STEADY_USERS: u64 = 400;
/// Calls under way: so many that an arrival rarely waits for an earlier answer.
const STEADY_WORKERS: usize = 100;
/// Length of the only slot, if there are no faults to wait for.
const STEADY_SLOT_MS: u64 = 3_000;

/// Feature of a fixed scenario that has no option of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Feature {
    /// Payouts end 11 s after the first release.
    Deadline,
    /// `reconcile run --follow` releases the credits, and is killed and restarted.
    Follower,
    /// All users go to zone a.
    CrowdInA,
    /// All users go to zone b.
    CrowdInB,
    /// Faults may last until the last slot ends.
    LongFaults,
    /// Users open about 500 packets a second, at random moments, over fast lines and disks.
    SteadyOpens,
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("every feature has a name").get_name())
    }
}

impl Knobs {
    /// Returns the knobs of the shortest run of a scenario, on three nodes and without any feature.
    pub(crate) fn plain(seed: u64, scenario: Scenario) -> Knobs {
        Knobs {
            scenario,
            topology: Topology::uniform(1),
            slots: SLOTS,
            safety_ms: *SAFETY_MS.start(),
            high_water: HIGH_WATER_FAR,
            claims_per_user: DRILL_CLAIMS,
            approves_late: false,
            ..Knobs::without_features(seed)
        }
    }

    /// Gives a plain run exactly these features. Call it last, because long slots and amendments draw some.
    pub(crate) fn pin(&mut self, features: &[Feature], is_calm: bool) {
        let has = |feature| features.contains(&feature);
        self.payouts.deadline_after_ms = has(Feature::Deadline).then_some(DEADLINE_AFTER_MS);
        self.crowd_at = features.iter().rev().find_map(|feature| match feature {
            Feature::CrowdInA => ZoneId::from_index(0),
            Feature::CrowdInB => ZoneId::from_index(1),
            Feature::Deadline | Feature::Follower | Feature::LongFaults | Feature::SteadyOpens => None,
        });
        self.stops_sponsors = false;
        if has(Feature::Follower) {
            self.payouts.releasing = Releasing::Following;
        }
        if has(Feature::LongFaults) {
            let slots = self.slots_to_the_end();
            self.slots_at = Some(slots);
            self.safety_ms = slots.end_ms();
        }
        if has(Feature::SteadyOpens) {
            self.open_steadily(is_calm);
        }
    }

    /// Loads one partition with opens. Lines and disks are fast, because slow ones fill batches by themselves.
    fn open_steadily(&mut self, is_calm: bool) {
        let mut slots = self.slots_to_the_end();
        if is_calm && self.slots_at.is_none() {
            slots = Slots { length_ms: STEADY_SLOT_MS, count: 1, ..slots };
            self.slots = slots.count;
            self.safety_ms = slots.end_ms();
        }
        let slots = *self.slots_at.get_or_insert(slots);
        let seconds_each = u32::try_from(slots.length_ms.div_ceil(1_000)).expect("a run lasts seconds");
        self.packets = [STEADY_PACKETS_PER_SECOND * seconds_each * slots.count; 3];
        self.steady_opens = true;
        self.shakes_per_second = STEADY_SHAKES_PER_SECOND;
        self.users = STEADY_USERS;
        self.crowd_workers = STEADY_WORKERS;
        self.partitions = 1;
        self.latency_ms = 0..=1;
        self.syncs = SyncTimes { min_ms: 0, max_ms: 1, stall_ms: 0, ..self.syncs };
        self.raft = Raft::default();
        self.snapshot_every = ReplicaConfig::default().snapshot_every_entries;
    }
}
