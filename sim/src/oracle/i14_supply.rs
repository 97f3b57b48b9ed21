//! The shakes that a calm node must lose by the design of claims, although packets are free. I14 does not
//! blame them for what a slot leaves. `docs/design/claims.md` derives both cases.
//!
//! - The node is *starting*: its first claim in a slot is an eighth of a stock, and the fourth is a whole one.
//! - The node is *saturated*: it claims again with three quarters of a stock left, and users have taken that
//!   many within a round trip.
//!
//! Limits: round trips are those of the probes. The larger stock for catching up is not demanded.

use std::ops::Range;

use crate::history::conditions::ProbeWrite;

const STARTING_ROUND_TRIPS: u64 = 4;
/// A stock is the release of this many round trips, or of two leads if that is more.
const STOCK_ROUND_TRIPS: u64 = 4;
const REFILL_PERCENT: u64 = 75;

/// The times of one node's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    pub median_ms: u64,
    pub slowest_ms: u64,
}

impl RoundTrips {
    pub fn of<'a>(probes: impl Iterator<Item = &'a ProbeWrite>, during_ms: Range<u64>) -> RoundTrips {
        let probes = probes.filter(|probe| during_ms.contains(&probe.asked_ms));
        let mut took_ms: Vec<u64> = probes.map(|probe| probe.answered_ms - probe.asked_ms).collect();
        took_ms.sort_unstable();
        let Some(&slowest_ms) = took_ms.last() else { return RoundTrips::default() };
        RoundTrips { median_ms: took_ms[took_ms.len() / 2], slowest_ms }
    }
}

/// One node in one slot.
pub struct Supply {
    pub round_trips: RoundTrips,
    pub first_shake_ms: u64,
    pub issued_ms: Vec<u64>,
    pub slot_packets: u64,
    pub slot_ms: u64,
    pub lead_ms: u64,
}

impl Supply {
    /// Returns true if the node may have no stock for a shake that it answers at this time.
    pub fn may_be_dry(&self, at_ms: u64) -> bool {
        let RoundTrips { median_ms, slowest_ms } = self.round_trips;
        let is_starting = at_ms < self.first_shake_ms + STARTING_ROUND_TRIPS * slowest_ms;

        let stock_ms = (STOCK_ROUND_TRIPS * median_ms).max(2 * self.lead_ms);
        let stock = self.slot_packets * stock_ms / self.slot_ms;
        let round_trip = at_ms.saturating_sub(slowest_ms)..=at_ms;
        let issued = self.issued_ms.iter().filter(|issued_ms| round_trip.contains(*issued_ms)).count() as u64;
        let is_saturated = issued >= (stock * REFILL_PERCENT / 100).max(1);
        is_starting || is_saturated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a node with a stock of 12 that has issued this many packets after 9 s.
    fn supply(issued: usize) -> Supply {
        Supply {
            round_trips: RoundTrips { median_ms: 150, slowest_ms: 200 },
            first_shake_ms: 1_000,
            issued_ms: vec![9_000; issued],
            slot_packets: 200,
            slot_ms: 10_000,
            lead_ms: 200,
        }
    }

    #[test]
    fn a_node_may_be_dry_for_four_round_trips_after_its_first_shake() {
        assert!(supply(0).may_be_dry(1_799));
        assert!(!supply(0).may_be_dry(1_800));
    }

    #[test]
    fn a_node_may_be_dry_for_one_round_trip_after_users_took_most_of_a_stock() {
        assert!(supply(9).may_be_dry(9_200));
        assert!(!supply(9).may_be_dry(9_201));
        assert!(!supply(8).may_be_dry(9_200));
    }
}
