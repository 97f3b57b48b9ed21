//! A number of packets together with their money.

use std::fmt;

use ticket::money::Fen;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub packets: u64,
    pub fen: u64,
}

impl Tally {
    pub fn new(packets: u64, amount: Fen) -> Tally {
        Tally { packets, fen: amount.get() }
    }

    /// Adds `other`. The sums saturate, because they come from files that may hold any numbers.
    pub fn add(&mut self, other: Tally) {
        self.packets = self.packets.saturating_add(other.packets);
        self.fen = self.fen.saturating_add(other.fen);
    }

    /// Compares the mean amounts of the packets.
    pub fn compare_mean(self, other: Tally) -> std::cmp::Ordering {
        let product = |fen: u64, packets: u64| u128::from(fen) * u128::from(packets);
        product(self.fen, other.packets).cmp(&product(other.fen, self.packets))
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} packets of {} yuan", self.packets, Fen::new(self.fen))
    }
}
