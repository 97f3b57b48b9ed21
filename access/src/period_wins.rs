//! Counts one user's packets in the running slot and on its day. A shake uses the counts to withhold packets
//! that the user could not open.
//!
//! Invariant: the counts are never too high. Counts of another slot or day are dropped; the queue still has
//! them.

use ticket::id::SlotNo;
use ticket::user_limits::UserLimits;

/// A slot, and the day for which its packets count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    pub slot: SlotNo,
    pub day: u16,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeriodWins {
    pub period: Period,
    pub in_slot: u32,
    pub on_day: u32,
}

impl PeriodWins {
    /// Returns the counts for `period`: the higher ones of these and `other`.
    #[must_use]
    pub fn merged(self, other: PeriodWins, period: Period) -> PeriodWins {
        let own = self.within(period);
        let other = other.within(period);
        PeriodWins { period, in_slot: own.in_slot.max(other.in_slot), on_day: own.on_day.max(other.on_day) }
    }

    /// Returns the part of these counts that is for `period`.
    pub fn within(self, period: Period) -> PeriodWins {
        let in_slot = if self.period.slot == period.slot { self.in_slot } else { 0 };
        let on_day = if self.period.day == period.day { self.on_day } else { 0 };
        PeriodWins { period, in_slot, on_day }
    }

    pub fn count_one(&mut self) {
        self.in_slot = self.in_slot.saturating_add(1);
        self.on_day = self.on_day.saturating_add(1);
    }

    /// Stops counting a packet of `slot`.
    pub fn take_back(&mut self, slot: SlotNo) {
        if self.period.slot == slot {
            self.in_slot = self.in_slot.saturating_sub(1);
            self.on_day = self.on_day.saturating_sub(1);
        }
    }

    pub fn has_room(&self, limits: &UserLimits) -> bool {
        limits.slot.is_none_or(|max| self.in_slot < max) && limits.day.is_none_or(|max| self.on_day < max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wins(slot: u16, day: u16, in_slot: u32, on_day: u32) -> PeriodWins {
        PeriodWins { period: Period { slot: SlotNo(slot), day }, in_slot, on_day }
    }

    #[test]
    fn the_next_slot_keeps_the_count_of_its_day_and_the_next_day_keeps_nothing() {
        for expected in [wins(1, 0, 2, 3), wins(2, 0, 0, 3), wins(3, 1, 0, 0)] {
            assert_eq!(wins(1, 0, 2, 3).merged(PeriodWins::default(), expected.period), expected);
        }
    }

    #[test]
    fn the_higher_count_of_node_and_history_stands() {
        let merged = wins(2, 0, 1, 1).merged(wins(1, 0, 4, 4), Period { slot: SlotNo(2), day: 0 });
        assert_eq!(merged, wins(2, 0, 1, 4));
    }
}
