//! Throttles authentication attempts by source. A source that sends bad tokens or guesses passwords has to
//! wait.
//!
//! One number stands for all failures of a source: the time at which all of them are forgiven. An attempt
//! counts as a failure until it succeeds, so parallel attempts gain nothing over sequential ones.
//!
//! Invariant: a source without a failure never waits unless more than `burst` of its attempts are
//! under way, and the table never has more than [`SOURCES_MAX`] entries.

use std::collections::BTreeMap;
use std::time::Duration;

use super::source::Source;

/// Maximum number of sources in the table. At this size all are forgiven, so a caller with more addresses is
/// not throttled.
const SOURCES_MAX: usize = 65_536;

/// The failed attempts of all sources at one kind of authentication.
#[derive(Debug)]
pub struct AuthThrottle {
    interval: Duration,
    burst: Duration,
    forgiven_at: BTreeMap<Source, Duration>,
}

impl AuthThrottle {
    /// Allows each source `burst` failures at once, and another one every `interval`.
    pub fn new(burst: u32, interval: Duration) -> AuthThrottle {
        AuthThrottle { interval, burst: interval * burst, forgiven_at: BTreeMap::new() }
    }

    /// Returns true if a source may try at this `uptime`, and counts the attempt if so. [`Source::PROXY`] may
    /// always try, because one guesser would otherwise block everybody behind the proxy.
    pub fn begin(&mut self, source: Source, uptime: Duration) -> bool {
        if source.is_proxy() {
            return true;
        }
        if self.forgiven_at.len() >= SOURCES_MAX {
            self.forgiven_at.clear();
        }
        let forgiven_at = self.forgiven_at.entry(source).or_default();
        let failed_until = (*forgiven_at).max(uptime);
        let allowed = failed_until < uptime + self.burst;
        if allowed {
            *forgiven_at = failed_until + self.interval;
        }
        allowed
    }

    /// Returns true if a source may not try now. Counts no attempt.
    pub fn is_held_up(&self, source: Source, uptime: Duration) -> bool {
        self.forgiven_at.get(&source).is_some_and(|at| uptime + self.burst <= *at)
    }

    /// Removes the failure that [`AuthThrottle::begin`] counted for an attempt that succeeded.
    pub fn succeeded(&mut self, source: Source) {
        if let Some(forgiven_at) = self.forgiven_at.get_mut(&source) {
            *forgiven_at = forgiven_at.saturating_sub(self.interval);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_source_that_fails_too_often_waits_and_no_other_does() {
        let mut throttle = AuthThrottle::new(3, SECOND);
        let guesser = Source(1);
        let other = Source(2);
        let tries = [5, 5, 5, 5, 6, 6, 60].map(|at| throttle.begin(guesser, at * SECOND));
        assert_eq!(tries, [true, true, true, false, true, false, true]);
        assert!(throttle.begin(other, 6 * SECOND));
    }

    #[test]
    fn the_table_does_not_grow_for_ever() {
        let mut throttle = AuthThrottle::new(1, SECOND);
        for source in 0..=SOURCES_MAX as u64 {
            throttle.begin(Source(source), Duration::ZERO);
        }
        assert_eq!(throttle.forgiven_at.len(), 1);
    }
}
