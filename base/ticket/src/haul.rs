//! The largest packet of a batch, and the most that one user can win. The planner warns by these figures, and a node
//! shows them to the second treasurer. Pure.
//!
//! Invariant: no user can win more than [`best`] says.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::money::{Fen, Tally};
use crate::user_limits::{PeriodLimits, UserLimits};

/// The largest prize of a draw in China. `docs/reference/duties.md` has the source.
pub const LEGAL_MAX: Fen = Fen::new(5_000_000);

/// Packets of one sponsor that hold the same amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    pub sponsor_id: u32,
    pub face: Fen,
    pub count: u64,
}

/// Returns the most uneven amounts that packets between `min` and `max` can have, each with its count: as many of
/// the maximum as their money covers. The largest comes first.
pub fn extremes(packets: Tally, min: Fen, max: Fen) -> Vec<(Fen, u64)> {
    let min = min.get();
    let span = max.get().saturating_sub(min);
    let spare = packets.fen.get().saturating_sub(min.saturating_mul(packets.count));
    let full = spare.checked_div(span).unwrap_or_default().min(packets.count);
    let rest = spare.checked_rem(span).unwrap_or_default();
    let partial = u64::from(rest > 0 && full < packets.count);
    let amounts = [(min + span, full), (min + rest, partial), (min, packets.count - full - partial)];
    amounts.into_iter().filter(|(_, count)| *count > 0).map(|(fen, count)| (Fen::new(fen), count)).collect()
}

/// Returns what the luckiest user wins in an event of this many slots: the largest packets, as far as the limits allow.
pub fn best(mut offers: Vec<Offer>, limits: UserLimits, periods: &PeriodLimits, slots: usize) -> Tally {
    let days = periods.days.iter().collect::<BTreeSet<_>>().len().max(1);
    let over =
        |limit: Option<u32>, times: usize| limit.map_or(u64::MAX, |limit| u64::from(limit) * times as u64);
    let allowed = over(limits.event, 1).min(over(limits.slot, slots)).min(over(limits.day, days));

    offers.sort_by_key(|offer| Reverse(offer.face));
    let mut left_by_sponsor = BTreeMap::new();
    let mut haul = Tally::default();
    for offer in offers {
        let left = left_by_sponsor.entry(offer.sponsor_id).or_insert(over(limits.sponsor, 1));
        let count = offer.count.min(*left).min(allowed - haul.count);
        *left -= count;
        haul.accumulate(Tally::new(count, Fen::new(offer.face.get().saturating_mul(count))));
    }
    haul
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extremes_of(count: u64, fen: u64, min: u64, max: u64) -> Vec<(u64, u64)> {
        let found = extremes(Tally::new(count, Fen::new(fen)), Fen::new(min), Fen::new(max));
        found.into_iter().map(|(face, count)| (face.get(), count)).collect()
    }

    #[test]
    fn a_batch_has_as_many_of_its_maximum_as_its_money_covers() {
        assert_eq!(extremes_of(10, 250, 1, 100), [(100, 2), (43, 1), (1, 7)]);
        assert_eq!(extremes_of(10, 50, 1, 100), [(41, 1), (1, 9)]);
        assert_eq!(extremes_of(10, 70, 7, 7), [(7, 10)]);
    }

    #[test]
    fn each_limit_bounds_the_best_haul() {
        let offer = |sponsor_id, face, count| Offer { sponsor_id, face: Fen::new(face), count };
        let periods = PeriodLimits { days: vec![0, 0, 1], ..PeriodLimits::default() };
        let none = UserLimits::default();
        for (limits, count, fen) in [
            (none, 12, 300),
            (UserLimits { event: Some(3), ..none }, 3, 210),
            (UserLimits { sponsor: Some(1), ..none }, 2, 110),
            (UserLimits { slot: Some(2), ..none }, 6, 240),
            (UserLimits { day: Some(2), ..none }, 4, 220),
        ] {
            let offers = vec![offer(2, 10, 10), offer(1, 100, 2)];
            assert_eq!(best(offers, limits, &periods, 3), Tally::new(count, Fen::new(fen)), "{limits:?}");
        }
    }
}
