//! The knobs of a fixed scenario, which `--scenario` and `--with` describe.
//!
//! Invariant: such a run has only the features that options ask for, and the same length with every seed.
//! The seed still decides latencies, sizes and the order of events.

use std::fmt;

use clap::ValueEnum;
use world::ZoneId;

use super::payouts::Releasing;
use super::{DRILL_CLAIMS, HIGH_WATER_FAR, Knobs, SAFETY_MS, Scenario};
use crate::topology::Topology;

const SLOTS: u32 = 3;
const DEADLINE_AFTER_MS: u64 = 11_000;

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
    pub(crate) fn pin(&mut self, features: &[Feature]) {
        let has = |feature| features.contains(&feature);
        self.payouts.deadline_after_ms = has(Feature::Deadline).then_some(DEADLINE_AFTER_MS);
        self.crowd_at = features.iter().rev().find_map(|feature| match feature {
            Feature::CrowdInA => ZoneId::from_index(0),
            Feature::CrowdInB => ZoneId::from_index(1),
            Feature::Deadline | Feature::Follower | Feature::LongFaults => None,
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
    }
}
