//! The ways in which the embedded wallet fails on request.
//!
//! Invariant: no fault breaks the contract. An id is still paid at most once, and a final answer stays final.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

const PERCENT: u64 = 100;
const STALL_MS_MAX: u64 = 60_000;

/// The faults of the embedded wallet. The default has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Faults {
    /// Share of requests that time out before they are processed.
    pub lost_requests_percent: u8,
    /// Share of requests that time out after they are processed.
    pub lost_answers_percent: u8,
    /// Share of requests that are processed twice.
    pub repeats_percent: u8,
    /// Share of requests that fail at once, and are processed after the stall.
    pub late_percent: u8,
    /// Time until a lost request or answer ends as 504. Beyond the payer's deadline, the payer gives up first.
    pub stall_ms: u64,
    /// True if the wallet has no money, and answers `paused` to new orders.
    pub is_empty: bool,
    /// Payees whose new orders fail for good.
    pub refused: BTreeSet<String>,
    /// Payees whose new orders are not taken.
    pub blocked: BTreeSet<String>,
    /// Payees whose sends end as 500 at once.
    #[serde(default)]
    pub failing: BTreeSet<String>,
    /// Payees whose sends are lost, and end as 504 after the stall.
    #[serde(default)]
    pub stalling: BTreeSet<String>,
}

/// The fate of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    LostRequest,
    LostAnswer,
    Repeat,
    Late,
}

impl Default for Faults {
    fn default() -> Faults {
        Faults {
            lost_requests_percent: 0,
            lost_answers_percent: 0,
            repeats_percent: 0,
            late_percent: 0,
            stall_ms: Faults::STALL_MS_DEFAULT,
            is_empty: false,
            refused: BTreeSet::new(),
            blocked: BTreeSet::new(),
            failing: BTreeSet::new(),
            stalling: BTreeSet::new(),
        }
    }
}

impl Faults {
    pub const STALL_MS_DEFAULT: u64 = 200;

    /// Checks the shares and the stall. The error names the fix.
    pub fn validate(&self) -> Result<(), String> {
        let total: u64 = self.shares().into_iter().map(|(_, share)| u64::from(share)).sum();
        if PERCENT < total {
            return Err(format!("the shares of the faults add up to {total} %: lower them to {PERCENT} %"));
        }
        if STALL_MS_MAX < self.stall_ms {
            return Err(format!("a stall of {} ms is too long: set at most {STALL_MS_MAX}", self.stall_ms));
        }
        Ok(())
    }

    pub(super) fn stall(&self) -> Duration {
        Duration::from_millis(self.stall_ms)
    }

    /// Returns the accident that a random number selects.
    pub(super) fn accident(&self, random: u64) -> Option<Accident> {
        let mut rest = random % PERCENT;
        for (accident, share) in self.shares() {
            match rest.checked_sub(share.into()) {
                Some(beyond) => rest = beyond,
                None => return Some(accident),
            }
        }
        None
    }

    fn shares(&self) -> [(Accident, u8); 4] {
        [
            (Accident::LostRequest, self.lost_requests_percent),
            (Accident::LostAnswer, self.lost_answers_percent),
            (Accident::Repeat, self.repeats_percent),
            (Accident::Late, self.late_percent),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_accident_has_its_share() {
        let faults =
            Faults { lost_requests_percent: 1, repeats_percent: 20, late_percent: 3, ..Faults::default() };
        let count = |wanted| (0..PERCENT).filter(|random| faults.accident(*random) == wanted).count();
        assert_eq!(count(Some(Accident::LostRequest)), 1);
        assert_eq!(count(Some(Accident::LostAnswer)), 0);
        assert_eq!(count(Some(Accident::Repeat)), 20);
        assert_eq!(count(Some(Accident::Late)), 3);
        assert_eq!(count(None), 76);
    }
}
