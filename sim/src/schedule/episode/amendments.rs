//! Generates the commands that amend an event, and the faults that are aimed at them.
//!
//! Invariant: the faults and commands that the schedule already has stay as they are.

use std::ops::RangeInclusive;

use rand::RngExt;
use world::rng::Stream;

use super::{Builder, Window, pick};
use crate::schedule::{Amending, Change, Changes, Expect, Kind, Order};
use crate::target::Target;

/// Time from one amendment to the next. The shortest make the second wait for the first.
const AMENDED_AFTER_MS: RangeInclusive<u64> = 200..=6_000;
/// Time from the first moment for faults to the first amendment.
const FIRST_AMENDED_AFTER_MS: RangeInclusive<u64> = 0..=3_000;
/// Besides the one change that an amendment must have, it has each other one with this chance.
const CHANGED_ONE_IN: u32 = 4;
const UNDONE_ONE_IN: u32 = 4;
const UNDONE_AFTER_MS: RangeInclusive<u64> = 100..=3_000;
const REPEATED_ONE_IN: u32 = 8;
/// One amendment in this many loses a zone while it is under way.
const STRUCK_ONE_IN: u32 = 2;
/// Time from the command to the loss of the zone: before the push, during it, or around the switch.
const STRUCK_AFTER_MS: RangeInclusive<u64> = 0..=600;
/// Length of the loss. The longest last until a slot of the amendment runs.
const STRUCK_FOR_MS: RangeInclusive<u64> = 300..=8_000;
const STOPS: RangeInclusive<u32> = 1..=2;
const STOPPED_FOR_MS: RangeInclusive<u64> = 500..=10_000;
/// Sponsors of the first budget, and the first who joins.
const STOPPED_SPONSORS: RangeInclusive<u32> = 1_001..=1_004;

impl Builder<'_> {
    /// Adds amendments until the last slot begins, or the faults end.
    pub(in crate::schedule) fn amendments(&mut self, amending: Amending, chance: &mut Stream) {
        let last_slot_ms = self.scene.slots_ms.last().copied().unwrap_or(u64::MAX);
        let until_ms = last_slot_ms.min(self.scene.ends_ms);
        let mut at_ms = self.from_ms + chance.random_range(FIRST_AMENDED_AFTER_MS);
        while at_ms < until_ms {
            let times = if chance.random_ratio(1, REPEATED_ONE_IN) { 2 } else { 1 };
            self.command(at_ms, Order::Amend(changes(chance)), times, Expect::Any);
            // Drawn in any case, so that `--calm` has the same amendments.
            let loss = self.loss_of_a_zone(at_ms, chance);
            if let Some((kind, window, zone)) = loss.filter(|_| amending.is_struck) {
                self.add(kind, window, vec![zone], 0);
            }
            if chance.random_ratio(1, UNDONE_ONE_IN) {
                at_ms += chance.random_range(UNDONE_AFTER_MS);
                self.command(at_ms, Order::Undo, times, Expect::Any);
            }
            at_ms += chance.random_range(AMENDED_AFTER_MS);
        }
        if amending.has_stops {
            self.stops(chance);
        }
    }

    /// Draws the fault that meets an amendment, if it has one and the zone is up.
    fn loss_of_a_zone(&self, amended_ms: u64, chance: &mut Stream) -> Option<(Kind, Window, Target)> {
        let is_struck = chance.random_ratio(1, STRUCK_ONE_IN);
        let zone = pick(&self.scene.zones(), chance);
        let kind = pick(&[Kind::Partition, Kind::Pause, Kind::Crash, Kind::PowerCut], chance);
        let from = amended_ms + chance.random_range(STRUCK_AFTER_MS);
        let to = (from + chance.random_range(STRUCK_FOR_MS)).min(self.scene.ends_ms);
        let window = Window { from, to };
        let is_up = self.scene.nodes_of(zone).iter().all(|node| self.up(*node, window));
        (is_struck && is_up && from < to).then_some((kind, window, Target::Zone(zone)))
    }

    fn stops(&mut self, chance: &mut Stream) {
        for _ in 0..chance.random_range(STOPS) {
            let sponsor = chance.random_range(STOPPED_SPONSORS);
            let at_ms = chance.random_range(self.from_ms..self.scene.ends_ms);
            self.command(at_ms, Order::Stop(sponsor), 1, Expect::Any);
            let resumed_ms = at_ms + chance.random_range(STOPPED_FOR_MS);
            self.command(resumed_ms, Order::Resume(sponsor), 1, Expect::Any);
        }
    }
}

fn changes(chance: &mut Stream) -> Changes {
    let mut list = vec![pick(&Change::ALL, chance)];
    list.extend(Change::ALL.into_iter().filter(|_| chance.random_ratio(1, CHANGED_ONE_IN)));
    Changes::from(list)
}
