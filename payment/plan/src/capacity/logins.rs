//! Compares a crowd's logins with WeChat's quota.
//!
//! Before a round, each page renews a login that would not last through it, at a random moment of a window
//! (`access/src/edge/page/renewal.js`). The model takes the sample login's tokens, and spreads first logins over the
//! same window. A crowd that arrives at once needs more.

use serde::Serialize;

/// Web logins that WeChat allows one account in a minute.
pub const WECHAT_LOGINS_PER_MINUTE: u64 = 50_000;
const MINUTE_MS: u64 = 60_000;
const TOKEN_MS: u64 = 30 * MINUTE_MS;
/// Time before a round at which the window ends.
const LEAD_MS: u64 = 2 * MINUTE_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Logins {
    pub per_minute: u64,
    /// The largest crowd that stays within WeChat's quota.
    pub wechat_users_max: u64,
    pub exceeds_wechat_quota: bool,
}

impl Logins {
    /// Returns the logins before a round of this length.
    pub(super) fn of(users: u64, round_ms: u64) -> Logins {
        // No token is renewed for more of a round than half its life.
        let window_ms = TOKEN_MS - round_ms.min(TOKEN_MS / 2) - LEAD_MS;
        let wechat_users_max = WECHAT_LOGINS_PER_MINUTE * window_ms / MINUTE_MS;
        let per_minute = users.saturating_mul(MINUTE_MS).div_ceil(window_ms);
        Logins { per_minute, wechat_users_max, exceeds_wechat_quota: users > wechat_users_max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_serves_the_users_of_one_window() {
        let fitting = Logins { per_minute: 50_000, wechat_users_max: 900_000, exceeds_wechat_quota: false };
        assert_eq!(Logins::of(900_000, 10 * MINUTE_MS), fitting);
        assert!(Logins::of(900_001, 10 * MINUTE_MS).exceeds_wechat_quota);
        assert_eq!(Logins::of(1, 600 * MINUTE_MS).wechat_users_max, 650_000);
    }
}
