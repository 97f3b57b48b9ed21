//! A number of things, such as packets, orders or purses, together with their money.
//!
//! Invariant: both figures change together or not at all, and neither wraps.

use serde::{Deserialize, Serialize};

use super::Fen;

/// A count with its sum. A field whose JSON has other names gives them with `#[serde(with = ...)]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub count: u64,
    pub fen: Fen,
}

/// For `#[serde(with = "PacketTally")]`: a tally whose JSON calls the count `packets`.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Tally")]
pub struct PacketTally {
    #[serde(rename = "packets")]
    count: u64,
    fen: Fen,
}

impl Tally {
    pub const fn new(count: u64, fen: Fen) -> Tally {
        Tally { count, fen }
    }

    /// Returns the tally of one thing that is worth `amount`.
    pub const fn one(amount: Fen) -> Tally {
        Tally { count: 1, fen: amount }
    }

    #[must_use]
    pub fn checked_add(self, other: Tally) -> Option<Tally> {
        Some(Tally { count: self.count.checked_add(other.count)?, fen: self.fen.checked_add(other.fen)? })
    }

    #[must_use]
    pub fn checked_sub(self, other: Tally) -> Option<Tally> {
        Some(Tally { count: self.count.checked_sub(other.count)?, fen: self.fen.checked_sub(other.fen)? })
    }

    /// Adds two parts of a sum that is known to fit, such as a budget. Panics on overflow, so figures from outside
    /// need [`Tally::checked_add`].
    #[must_use]
    pub fn plus(self, other: Tally) -> Tally {
        self.checked_add(other).expect("the parts of a budget add up to at most that budget")
    }

    /// Counts one more thing that is worth `amount`. Panics as [`Tally::plus`] does.
    pub fn add(&mut self, amount: Fen) {
        *self = self.plus(Tally::one(amount));
    }

    /// Adds figures from rows or files, which may say anything. A figure that would overflow stays at its maximum,
    /// where it matches nothing that was planned.
    pub fn accumulate(&mut self, other: Tally) {
        self.count = self.count.saturating_add(other.count);
        self.fen = self.fen.checked_add(other.fen).unwrap_or(Fen::MAX);
    }

    /// Takes out one thing that is worth `amount`. Returns false, and takes nothing, if it does not fit.
    #[must_use]
    pub fn take(&mut self, amount: Fen) -> bool {
        let Some(rest) = self.checked_sub(Tally::one(amount)) else { return false };
        *self = rest;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(count: u64, fen: u64) -> Tally {
        Tally { count, fen: Fen::new(fen) }
    }

    #[test]
    fn neither_figure_wraps() {
        assert_eq!(tally(2, 30).checked_add(tally(1, 5)), Some(tally(3, 35)));
        assert_eq!(tally(u64::MAX, 0).checked_add(tally(1, 0)), None);
        assert_eq!(tally(0, u64::MAX).checked_add(tally(0, 1)), None);
        assert_eq!(tally(0, 30).checked_sub(tally(1, 5)), None);
        assert_eq!(tally(2, 4).checked_sub(tally(1, 5)), None);
    }

    #[test]
    fn a_sum_of_foreign_figures_stays_at_the_maximum() {
        let mut sum = tally(1, u64::MAX - 1);
        sum.accumulate(tally(1, 5));
        assert_eq!(sum, tally(2, u64::MAX));
    }

    #[test]
    fn an_amount_that_does_not_fit_takes_nothing() {
        let mut approved = tally(2, 30);
        assert!(!approved.take(Fen::new(31)));
        assert_eq!(approved, tally(2, 30));
        assert!(approved.take(Fen::new(30)));
        assert_eq!(approved, tally(1, 0));
    }

    #[test]
    fn the_names_in_json_are_frozen() {
        assert_eq!(serde_json::to_string(&tally(2, 30)).expect("JSON"), r#"{"count":2,"fen":30}"#);
    }
}
