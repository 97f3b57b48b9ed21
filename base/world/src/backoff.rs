//! Exponential backoff: the pauses between attempts double, up to a maximum.
//!
//! There is no jitter, so a backoff takes nothing from a simulated run's random streams.

use std::time::Duration;

/// The pauses of one series of attempts. The caller does the waiting.
///
/// ```
/// use std::time::Duration;
/// use world::backoff::Backoff;
///
/// let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// let pauses = [(); 5].map(|()| backoff.next_pause().as_secs());
/// assert_eq!(pauses, [1, 2, 4, 5, 5]);
/// ```
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a series that begins with `first`. All later pauses are at most `max`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, next: first }
    }

    /// Returns the pause before the next attempt, and doubles the one after it.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = self.max.min(pause.saturating_mul(2));
        pause
    }

    /// Starts the series again if the attempt that just failed had run for longer than the maximum pause.
    pub fn reset_if_stable(&mut self, ran_for: Duration) {
        if ran_for > self.max {
            self.next = self.first;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(2 * SECOND, 60 * SECOND);
        assert_eq!([(); 7].map(|()| backoff.next_pause().as_secs()), [2, 4, 8, 16, 32, 60, 60]);
    }

    #[test]
    fn only_a_run_longer_than_the_maximum_pause_starts_the_series_again() {
        let mut backoff = Backoff::new(SECOND, 60 * SECOND);
        let pauses = [0, 0, 60, 61, 0].map(|ran_for| {
            backoff.reset_if_stable(ran_for * SECOND);
            backoff.next_pause().as_secs()
        });
        assert_eq!(pauses, [1, 2, 4, 1, 2]);
    }
}
