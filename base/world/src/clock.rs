//! Time as a value that is passed in: the date, and a monotonic uptime for measuring delays and rates. On
//! nodes the date is event time ([`crate::event_time`]). Timers come from tokio, and the simulator pauses and
//! steps them.
//!
//! Invariant: no correctness argument in this project assumes that the wall clocks of two hosts agree. A
//! wrong wall clock may cost availability, but never money.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnixMs(pub u64);

impl UnixMs {
    /// Returns this instant plus a delay. Saturates instead of wrapping.
    #[must_use]
    pub fn plus(self, delay: Duration) -> UnixMs {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        UnixMs(self.0.saturating_add(delay_ms))
    }

    /// Returns the time since `earlier`; zero if this is not later.
    pub fn since(self, earlier: UnixMs) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for UnixMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// The only source of time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the date, which may jump in either direction.
    fn now(&self) -> UnixMs;

    /// Returns the time since some fixed moment of this process. It never runs backwards.
    fn uptime(&self) -> Duration;

    /// Returns date and uptime of one moment.
    fn read(&self) -> (UnixMs, Duration) {
        (self.now(), self.uptime())
    }
}

#[derive(Debug)]
pub struct SystemClock {
    started: std::time::Instant,
}

impl SystemClock {
    /// Creates a clock whose uptime starts at zero.
    #[must_use]
    #[allow(clippy::disallowed_methods)] // Time enters here.
    pub fn new() -> SystemClock {
        SystemClock { started: std::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        SystemClock::new()
    }
}

impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods)] // Time enters here.
    fn now(&self) -> UnixMs {
        let since_epoch =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or(Duration::ZERO);
        UnixMs(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }
}

/// A clock that moves only when told to. For tests of pure cores.
#[derive(Debug, Default)]
pub struct ManualClock {
    now_ms: AtomicU64,
}

impl ManualClock {
    pub fn at(now: UnixMs) -> ManualClock {
        ManualClock { now_ms: AtomicU64::new(now.0) }
    }

    pub fn advance(&self, by: Duration) {
        let by_ms = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.now_ms.fetch_add(by_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> UnixMs {
        UnixMs(self.now_ms.load(Ordering::SeqCst))
    }

    fn uptime(&self) -> Duration {
        Duration::from_millis(self.now_ms.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_never_wraps() {
        assert_eq!(UnixMs(u64::MAX).plus(Duration::from_secs(1)), UnixMs(u64::MAX));
        assert_eq!(UnixMs(5).since(UnixMs(9)), Duration::ZERO);
        assert_eq!(UnixMs(9).since(UnixMs(5)), Duration::from_millis(4));
    }
}
