//! Divides the data groups among payers, if the back end takes more orders than one task can make.
//!
//! Each shard has a lease of its own, and an equal part of the rate. Every payer stands for every shard, so any one
//! that is left pays them all. The daily limit is counted in the first shard's lease, for all shards.
//!
//! Invariant: every group belongs to one shard, and the shards' rates add up to no more than the back end's.

use crate::payout::settings::Limits;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shard {
    pub number: u32,
    pub count: u32,
}

/// Returns the number of shards, given the orders a second that one of them can make.
pub fn shard_count(limits: &Limits, data_groups: u32, shard_rate: u32) -> u32 {
    // A user's purses of two events lie in different groups, and one payer must see both to keep this limit.
    if limits.user_daily.is_some() {
        return 1;
    }
    limits.rate.div_ceil(shard_rate).min(data_groups).max(1)
}

impl Shard {
    pub const WHOLE: Shard = Shard { number: 0, count: 1 };

    pub fn groups(self, data_groups: u32) -> impl Iterator<Item = u32> {
        (self.number..data_groups).step_by(self.count as usize)
    }

    /// Returns its part of the back end's rate.
    pub fn rate(self, whole: u32) -> u32 {
        whole / self.count
    }
}

#[cfg(test)]
mod tests {
    use ticket::money::Fen;

    use super::*;

    #[test]
    fn shards_cover_every_group_once_within_the_rate() {
        for (rate, groups, expected) in [(2_500, 8, 1), (2_501, 8, 2), (10_000, 7, 4), (100_000, 3, 3)] {
            let count = shard_count(&Limits { rate, ..Limits::WALLET }, groups, 2_500);
            assert_eq!(count, expected);
            let shards = || (0..count).map(|number| Shard { number, count });
            let mut covered: Vec<u32> = shards().flat_map(|shard| shard.groups(groups)).collect();
            covered.sort_unstable();
            assert!(covered.into_iter().eq(0..groups));
            assert!(shards().map(|shard| shard.rate(rate)).sum::<u32>() <= rate);
        }
    }

    #[test]
    fn a_limit_for_each_user_keeps_the_groups_together() {
        let limits = Limits { rate: 10_000, user_daily: Some(Fen::new(1)), ..Limits::WALLET };
        assert_eq!(shard_count(&limits, 8, 2_500), 1);
    }
}
