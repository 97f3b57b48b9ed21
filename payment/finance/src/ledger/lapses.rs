//! Gives a batch's lapsed money its date. Purses keep none, but the cash book has the total that had lapsed before each step.
//!
//! Invariant: each step gets the sum that lapsed in it. If there are several, packets fill them in turn.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use ticket::money::Fen;
use world::UnixMs;

pub struct Lapses {
    /// The time of each step, by the total before it.
    steps: BTreeMap<Fen, UnixMs>,
    taken: Fen,
}

impl Lapses {
    /// Money that lapsed before the first step, under an earlier version, has the date of the deadline.
    pub fn new(mut steps: BTreeMap<Fen, UnixMs>, deadline: UnixMs) -> Lapses {
        steps.entry(Fen::ZERO).or_insert(deadline);
        Lapses { steps, taken: Fen::ZERO }
    }

    /// Divides the next lapsed money among the steps.
    pub fn take(&mut self, fen: Fen) -> Vec<(UnixMs, Fen)> {
        let end = self.taken.checked_add(fen).expect("parts of a budget");
        let mut parts = Vec::new();
        while self.taken < end {
            let (_, at) = self.steps.range(..=self.taken).next_back().expect("the first step is at zero");
            let next = self.steps.range((Excluded(self.taken), Unbounded)).next();
            let until = next.map_or(end, |(before, _)| end.min(*before));
            parts.push((*at, until.checked_sub(self.taken).expect("it lies ahead")));
            self.taken = until;
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_gets_what_lapsed_in_it() {
        let steps = [(30, 2), (50, 3)].map(|(before, at)| (Fen::new(before), UnixMs(at)));
        let mut lapses = Lapses::new(steps.into(), UnixMs(1));
        let mut take =
            |fen| lapses.take(Fen::new(fen)).iter().map(|(at, fen)| (at.0, fen.get())).collect::<Vec<_>>();
        assert_eq!(take(20), [(1, 20)]);
        assert_eq!(take(0), []);
        assert_eq!(take(45), [(1, 10), (2, 20), (3, 15)]);
    }
}
