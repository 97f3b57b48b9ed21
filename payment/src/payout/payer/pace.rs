//! Spreads a payer's calls evenly, at the back end's rate. Times are the payer's uptime.
//!
//! Invariant: a throttled payer regains its full rate by itself.

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Time that a caller may be late for its turn without losing it. Timers are coarser than high rates.
const TURN_KEPT_FOR: Duration = Duration::from_millis(5);
/// Share of the full rate that a throttled payer regains each second.
const REGAINED_PER_SECOND: u32 = 20;

/// Even turns for one kind of call.
#[derive(Debug)]
pub(super) struct Pace {
    full_rate: u32,
    /// The rate right after the back end last throttled, and when that was.
    throttled: Option<(u32, Duration)>,
    next_turn: Duration,
}

impl Pace {
    pub fn new(rate: u32) -> Pace {
        Pace { full_rate: rate, throttled: None, next_turn: Duration::ZERO }
    }

    fn rate(&self, now: Duration) -> u32 {
        let Some((lowered, since)) = self.throttled else { return self.full_rate };
        let seconds = u32::try_from(now.saturating_sub(since).as_secs()).unwrap_or(u32::MAX);
        let regained = self.full_rate.saturating_mul(seconds) / REGAINED_PER_SECOND;
        lowered.saturating_add(regained).min(self.full_rate)
    }

    /// Takes the next turn, and returns the time until it comes.
    pub fn take_turn(&mut self, now: Duration) -> Duration {
        let turn = self.next_turn.max(now.saturating_sub(TURN_KEPT_FOR));
        self.next_turn = turn + SECOND / self.rate(now);
        turn.saturating_sub(now)
    }

    /// Halves the rate. Calls that were under way together count once.
    pub fn slow_down(&mut self, now: Duration) {
        if self.throttled.is_none_or(|(_, since)| since + SECOND <= now) {
            self.throttled = Some((self.rate(now).div_ceil(2), now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the turns that callers get in the second from `now` on.
    fn turns(pace: &mut Pace, now: Duration) -> usize {
        std::iter::repeat_with(|| pace.take_turn(now))
            .take_while(|wait| *wait < SECOND - TURN_KEPT_FOR)
            .count()
    }

    #[test]
    fn a_throttled_payer_halves_its_rate_once_and_regains_it() {
        let mut pace = Pace::new(100);
        assert_eq!(turns(&mut pace, 10 * SECOND), 100);
        pace.slow_down(20 * SECOND);
        pace.slow_down(20 * SECOND);
        assert_eq!(turns(&mut pace, 20 * SECOND), 50);
        assert_eq!(turns(&mut pace, 30 * SECOND), 100);
    }
}
