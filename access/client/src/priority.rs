//! Priorities of calls. A busy node serves only calls at or above its level, and tells callers that level.
//! See `docs/design/edge.md`.

use ticket::id::UserId;
use world::UnixMs;
use world::rng::mix;

/// Groups of users in each class.
pub const GROUPS: u16 = 128;
const HOUR_MS: u64 = 3_600_000;

/// Classes of calls, in the order in which they are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Other,
    Shake,
    Open,
}

impl Class {
    /// Returns the priorities of this class.
    pub fn priorities(self) -> std::ops::Range<u16> {
        let first = self as u16 * GROUPS;
        first..first + GROUPS
    }

    /// Returns the priority of a call by `user`.
    pub fn priority(self, user: UserId, now: UnixMs) -> u16 {
        let group = mix(user.0 ^ mix(now.0 / HOUR_MS)) % u64::from(GROUPS);
        self.priorities().start + u16::try_from(group).expect("a group is small")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_who_come_last_are_others_every_hour() {
        let hour = |hour: u64| UnixMs(hour * HOUR_MS + 7);
        let first_half =
            |at| (0..1_000).filter(move |user| Class::Open.priority(UserId(*user), at) < 2 * GROUPS + 64);
        let last =
            first_half(hour(9)).filter(|user| first_half(hour(10)).any(|other| other == *user)).count();
        assert!((450..550).contains(&first_half(hour(9)).count()), "{last}");
        assert!((200..300).contains(&last), "{last}");
        assert!(first_half(hour(9)).eq(first_half(UnixMs(hour(10).0 - 8))), "the same within an hour");
    }
}
