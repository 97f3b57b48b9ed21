//! What the planner asks of a tally of packets.

use std::cmp::Ordering;

use ticket::money::Tally;

/// Compares the mean amounts of the packets.
pub(crate) fn compare_means(one: Tally, other: Tally) -> Ordering {
    let product = |money: Tally, packets: Tally| u128::from(money.fen.get()) * u128::from(packets.count);
    product(one, other).cmp(&product(other, one))
}

pub(crate) fn describe(tally: Tally) -> String {
    format!("{} packets of {} yuan", tally.count, tally.fen)
}
