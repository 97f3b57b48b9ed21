//! The episode in which a zone is failed over, nobody restores it, and another zone is lost.
//!
//! ```text
//!   zone b     ^ failover |-- out --|------ needed ------|
//!   zone c                          |-- dead or cut off -|
//! ```
//! Invariant: the loss lasts long enough for DOOR and I10 to judge it.

use std::ops::RangeInclusive;

use rand::RngExt;
use rand::seq::SliceRandom;
use world::rng::Stream;

use super::{Builder, Window, pick};
use crate::schedule::loss::STEPS_IN_WITHIN_MS;
use crate::schedule::{Expect, Kind, Order};
use crate::target::Target;

/// Time from the failover to the loss.
const FORGOTTEN_FOR_MS: RangeInclusive<u64> = 1_000..=4_000;
const LOST_FOR_MS: RangeInclusive<u64> = STEPS_IN_WITHIN_MS + 200..=STEPS_IN_WITHIN_MS + 1_000;

impl Builder<'_> {
    pub(super) fn forgotten_failover(&mut self, chance: &mut Stream) {
        let mut zones = self.scene.zones();
        zones.shuffle(chance);
        let [forgotten, lost, _] = zones[..] else { return };
        let lead_ms = chance.random_range(FORGOTTEN_FOR_MS);
        let length_ms = lead_ms + chance.random_range(LOST_FOR_MS);
        let Some(Window { from, to }) = self.room_of(length_ms, &self.scene.nodes_of(lost), chance) else {
            return;
        };
        self.command(from, Order::Failover(forgotten), 1, Expect::Any);
        let kind = pick(&[Kind::Crash, Kind::PowerCut, Kind::Partition], chance);
        self.add(kind, Window { from: from + lead_ms, to }, vec![Target::Zone(lost)], 0);
    }
}
