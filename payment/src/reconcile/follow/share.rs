//! Divides an event's winners among the followers that work side by side. Pure.
//!
//! A record belongs to the share of the user whom its journal names, so a purse has one writer. A row that no journal
//! has belongs to the first share, which alone keeps the bound on what is released without one.
//!
//! Invariant: of the shares of one count, exactly one has a user. No safety rests on that, because a packet is
//! released once however many follow it.

use ticket::id::UserId;
use world::mutant::{Mutant, armed};
use world::rng::mix;

/// A follower's part of the winners. A `number` that is not below `count` has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    pub number: u32,
    pub count: u32,
}

impl Default for Share {
    fn default() -> Share {
        Share::WHOLE
    }
}

impl Share {
    pub const WHOLE: Share = Share { number: 0, count: 1 };

    pub fn is_first(self) -> bool {
        self.number == 0
    }

    /// Returns true if other followers release at the same time.
    pub fn is_divided(self) -> bool {
        self.count > 1
    }

    /// Returns what this share becomes while the first one has all winners.
    #[must_use]
    pub fn undivided(self) -> Share {
        Share { count: 1, ..self }
    }

    pub fn has(self, user: UserId) -> bool {
        let number = if armed(Mutant::SharesAlike) { 0 } else { self.number };
        mix(user.0) % u64::from(self.count) == u64::from(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_with_even_numbers_spread_over_all_shares_and_each_is_in_one() {
        let shares = [0, 1, 2, 3].map(|number| Share { number, count: 4 });
        let users = || (0..4_000).step_by(4).map(UserId);
        assert!(users().all(|user| shares.iter().filter(|share| share.has(user)).count() == 1));
        for share in shares {
            assert!(users().filter(|user| share.has(*user)).count() > 200, "{share:?}");
            assert!(users().all(|user| share.undivided().has(user) == share.is_first()), "{share:?}");
        }
    }
}
