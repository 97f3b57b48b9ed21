//! Remembers what the back end has said about the earlier orders of purses that rest.
//!
//! Before it sends an order, a payer must have heard the final answer to each earlier one. Without this memory it
//! would ask about all of them again whenever the user wins.
//!
//! Invariant: it holds only the back end's own answers, and forgetting one costs only a question.

use std::collections::BTreeMap;

use ticket::money::Fen;

use crate::payout::id::PurseId;

/// Purses in each of the two generations, at about 60 bytes each.
const GENERATION_MAX: usize = if cfg!(test) { 64 } else { 1 << 21 };

/// The first orders of a purse that are final at the back end, and the sum that it has paid for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Confirmed {
    pub orders: u16,
    pub paid: Fen,
}

/// A bounded map that forgets the purses that have rested longest.
#[derive(Debug, Default)]
pub(super) struct History {
    newer: BTreeMap<PurseId, Confirmed>,
    older: BTreeMap<PurseId, Confirmed>,
    /// Histories that share the bound.
    pub shard_count: usize,
}

impl History {
    pub fn keep(&mut self, id: PurseId, confirmed: Confirmed) {
        if confirmed.orders == 0 {
            return;
        }
        if self.newer.len() >= GENERATION_MAX / self.shard_count.max(1) {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(id, confirmed);
    }

    pub fn take(&mut self, id: PurseId) -> Confirmed {
        self.newer.remove(&id).or_else(|| self.older.remove(&id)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::{BuildId, UserId};

    use super::*;

    #[test]
    fn it_forgets_only_the_purses_that_have_rested_longest() {
        let purse = |user: usize| PurseId::of(BuildId([1; 16]), &UserId(user as u64).into());
        let confirmed = Confirmed { orders: 2, paid: Fen::new(5) };
        let mut history = History::default();
        (0..3 * GENERATION_MAX).for_each(|user| history.keep(purse(user), confirmed));
        assert!((0..GENERATION_MAX).all(|user| history.take(purse(user)).orders == 0));
        assert!((GENERATION_MAX..3 * GENERATION_MAX).all(|user| history.take(purse(user)) == confirmed));
    }
}
