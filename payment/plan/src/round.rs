//! Unbiased rounding of a table of fractions to whole numbers.
//!
//! A table has a row for each thing that is shared out and a column for each place that gets some of
//! it. The exact shares are fractions. Rounding each row alone keeps the rows and ruins the columns:
//! sixty single prizes at 30, 30 and 40 percent would all go to the third place. So all rows are
//! rounded together (Doerr, Friedrich, Klein, Osbild 2006, "Unbiased Matrix Rounding"):
//! ```text
//!   from the lowest bit of the fractions to the highest:
//!     the cells whose bit is set are paired with their neighbour in the row and in the column
//!     pairs form paths and rings; along each, cells go up and down in turns; a coin says which begins
//! ```
//! Invariant: rows keep their totals. Each cell, each prefix of a row and each prefix of a column differs
//! from its exact share by less than one. The expected value of a cell is its exact share.

use rand::Rng;
use world::rng::Stream;

/// Bits of a fraction. A column may miss its bound by 2^-40 for each row: what is exact in hundredths
/// of a percent then still differs by one at most.
const FRACTION_BITS: u32 = 40;

pub(crate) struct Table {
    columns: usize,
    wholes: Vec<u64>,
    /// In units of 2 to the power of -[`FRACTION_BITS`]. Each row adds up to a whole number.
    fractions: Vec<u64>,
}

impl Table {
    pub fn new(columns: usize) -> Table {
        assert!(columns > 0, "nowhere to share anything out");
        Table { columns, wholes: Vec::new(), fractions: Vec::new() }
    }

    /// Adds a row: `total`, shared in proportion to the weights of the columns.
    pub fn push(&mut self, total: u64, weights: impl IntoIterator<Item = u64, IntoIter: Clone>) {
        let weights = weights.into_iter();
        let sum: u128 = weights.clone().map(u128::from).sum();
        assert!(sum > 0, "{total} for nobody");
        let mut rest = 0u128;
        let mut given = 0u128;
        for weight in weights {
            let product = u128::from(total) * u128::from(weight);
            self.wholes.push(u64::try_from(product / sum).expect("a share is at most the total"));
            // Rounding the running sum makes the fractions of a row add up exactly, and leaves
            // nothing to a column that is owed whole numbers only.
            rest += product % sum;
            let due = (rest << FRACTION_BITS) / sum;
            self.fractions.push(u64::try_from(due - given).expect("a fraction is at most one"));
            given = due;
        }
        assert!(rest.is_multiple_of(sum), "the fractions of {total} do not add up to a whole number");
        assert!(self.wholes.len().is_multiple_of(self.columns), "a row has a weight for each column");
    }

    pub fn round(mut self, rng: &mut Stream) -> Vec<u64> {
        for bit in 0..FRACTION_BITS {
            self.round_bit(rng, bit);
        }
        let whole = |(whole, fraction): (&u64, &u64)| whole + (fraction >> FRACTION_BITS);
        self.wholes.iter().zip(&self.fractions).map(whole).collect()
    }

    fn round_bit(&mut self, rng: &mut Stream, bit: u32) {
        let unit = 1u64 << bit;
        // Every row has an even number of these cells, because it adds up to a whole number. So the
        // neighbours in a row are those at places 2n and 2n + 1.
        let odd: Vec<usize> =
            (0..self.fractions.len()).filter(|at| self.fractions[*at] & unit != 0).collect();
        let mut above: Vec<Option<usize>> = vec![None; self.columns];
        let mut mates: Vec<Option<usize>> = vec![None; odd.len()];
        for (at, cell) in odd.iter().enumerate() {
            let waiting = &mut above[cell % self.columns];
            match waiting.take() {
                Some(mate) => {
                    mates[at] = Some(mate);
                    mates[mate] = Some(at);
                }
                None => *waiting = Some(at),
            }
        }
        let mut ups: Vec<Option<bool>> = vec![None; odd.len()];
        for at in 0..odd.len() {
            if ups[at].is_none() {
                let up = rng.next_u32() & 1 == 1;
                follow(&mates, &mut ups, at, up);
                if let Some(mate) = mates[at].filter(|mate| ups[*mate].is_none()) {
                    follow(&mates, &mut ups, mate, !up);
                }
            }
        }
        for (cell, up) in odd.into_iter().zip(ups) {
            let fraction = &mut self.fractions[cell];
            *fraction = if up == Some(true) { *fraction + unit } else { *fraction - unit };
        }
    }
}

/// Goes along a path, first to the neighbour in the row: up and down in turns.
fn follow(mates: &[Option<usize>], ups: &mut [Option<bool>], mut at: usize, up: bool) {
    loop {
        ups[at] = Some(up);
        ups[at ^ 1] = Some(!up);
        match mates[at ^ 1] {
            Some(next) if ups[next].is_none() => at = next,
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use world::rng::Seed;

    fn round(rows: &[(u64, Vec<u64>)], seed: u64) -> Vec<Vec<u64>> {
        let columns = rows[0].1.len();
        let mut table = Table::new(columns);
        rows.iter().for_each(|(total, weights)| table.push(*total, weights.iter().copied()));
        let cells = table.round(&mut Seed::from_number(seed).stream(0));
        cells.chunks(columns).map(<[u64]>::to_vec).collect()
    }

    fn tables() -> impl Strategy<Value = Vec<(u64, Vec<u64>)>> {
        let weights = |columns| {
            let weights = proptest::collection::vec(0u64..1 << 40, columns);
            weights.prop_filter("some weight", |weights| weights.iter().any(|weight| *weight > 0))
        };
        (1usize..12).prop_flat_map(move |columns| {
            let total = prop_oneof![0u64..10, 0u64..1 << 48];
            proptest::collection::vec((total, weights(columns)), 1..40)
        })
    }

    proptest! {
        #[test]
        fn every_beginning_of_a_row_or_column_is_within_one(rows in tables(), seed: u64) {
            let rounded = round(&rows, seed);
            // Exact shares in units of 2^-60, each wrong by less than one unit.
            let mut column_errors = vec![0i128; rounded[0].len()];
            for ((total, weights), row) in rows.iter().zip(&rounded) {
                prop_assert_eq!(row.iter().sum::<u64>(), *total);
                let sum: u128 = weights.iter().map(|weight| u128::from(*weight)).sum();
                let mut exact = 0i128;
                let mut found = 0i128;
                for ((weight, cell), column_error) in weights.iter().zip(row).zip(&mut column_errors) {
                    let product = u128::from(*total) * u128::from(*weight);
                    let whole = product / sum;
                    let rest = product % sum;
                    prop_assert!((whole..=whole + u128::from(rest > 0)).contains(&u128::from(*cell)));
                    let share = ((whole << 60) | ((rest << 60) / sum)) as i128;
                    let cell = i128::from(*cell) << 60;
                    exact += share;
                    found += cell;
                    *column_error += share - cell;
                    let slack = 1i128 << 30;
                    prop_assert!((exact - found).abs() < (1 << 60) + slack, "a row is off");
                    prop_assert!(column_error.abs() < (1 << 60) + slack, "a column is off");
                }
            }
        }
    }
}
