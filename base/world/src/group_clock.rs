//! The clock of a replicated group, derived from its leader's wall clock.
//!
//! ```text
//!   wall clock                 /|        set right
//!                             / |
//!   group's clock   ---------/  '.........    half as fast, until the wall clock has caught up
//!                                 '''
//! ```
//! Leaders' clocks differ, and one may have been wrong by hours. Something that falls due by the group's
//! clock, such as a delayed message, must not wait for hours because an earlier leader's clock was ahead.
//!
//! Invariant: readings never run backwards and never stall. Two readings differ by at least half the time
//! between them. A reading equals the wall clock whenever the wall clock is not behind.
//!
//! Not here: agreement. Every member reads its own clock. Only the reading that the leader writes into the
//! log counts, and it is the floor of all members' readings.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{Clock, UnixMs};

/// Factor by which the group's clock runs slower while it is ahead.
const SLOWER: u32 = 2;

#[derive(Debug, Default)]
struct Reading {
    /// Since the Unix epoch. Finer than what is returned, so that frequent readings lose nothing.
    time: Duration,
    uptime: Duration,
}

/// One member's view of its group's clock.
pub struct GroupClock {
    clock: Arc<dyn Clock>,
    last: Mutex<Reading>,
}

impl GroupClock {
    /// Creates a group's clock on top of this member's own clock.
    pub fn new(clock: Arc<dyn Clock>) -> GroupClock {
        GroupClock { clock, last: Mutex::default() }
    }

    /// Reads the group's clock. The result is at least `floor`, the latest reading in the log.
    #[must_use]
    pub fn now(&self, floor: UnixMs) -> UnixMs {
        let mut last = self.last.lock();
        let uptime = self.clock.uptime();
        let passed = uptime.saturating_sub(last.uptime);
        let paced = last.time.saturating_add(passed / SLOWER);
        let wall = Duration::from_millis(self.clock.now().0);
        let time = if wall < last.time { paced } else { wall }.max(Duration::from_millis(floor.0));
        assert!(last.time <= time, "a group's clock never runs backwards");
        *last = Reading { time, uptime };
        UnixMs(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[derive(Default)]
    struct Hands {
        wall_ms: AtomicU64,
        uptime_us: AtomicU64,
    }

    impl Clock for Hands {
        fn now(&self) -> UnixMs {
            UnixMs(self.wall_ms.load(Ordering::SeqCst))
        }

        fn uptime(&self) -> Duration {
            Duration::from_micros(self.uptime_us.load(Ordering::SeqCst))
        }
    }

    /// Reads the clock at (wall clock, uptime, floor) in milliseconds; the last number is expected.
    fn check(readings: &[(u64, u64, u64, u64)]) {
        let hands = Arc::new(Hands::default());
        let clock = GroupClock::new(Arc::<Hands>::clone(&hands));
        for (wall_ms, uptime_ms, floor_ms, expected_ms) in readings.iter().copied() {
            hands.wall_ms.store(wall_ms, Ordering::SeqCst);
            hands.uptime_us.store(uptime_ms * 1_000, Ordering::SeqCst);
            assert_eq!(clock.now(UnixMs(floor_ms)), UnixMs(expected_ms), "at {uptime_ms} ms");
        }
    }

    #[test]
    fn a_clock_that_is_right_is_followed_and_one_that_was_ahead_waited_for_without_standing_still() {
        // The last one is ahead of time by a leap: the wall clock is believed.
        check(&[(1_000, 0, 0, 1_000), (1_700, 700, 1_000, 1_700), (9_000, 701, 1_700, 9_000)]);
        // Set right, ten minutes back. Twenty minutes later they agree again, and stay so.
        check(&[(600_000, 0, 0, 600_000), (100, 100, 0, 600_050), (1_000, 1_000, 0, 600_500)]);
        check(&[(600_000, 0, 0, 600_000), (100, 100, 0, 600_050), (1_200_500, 1_200_500, 0, 1_200_500)]);
    }

    #[test]
    fn what_an_earlier_leader_wrote_is_not_undercut_and_not_stuck_at() {
        check(&[(5_000, 0, 900_000, 900_000), (7_000, 2_000, 900_000, 901_000)]);
        check(&[(0, 0, u64::MAX, u64::MAX), (0, 1_000, 0, u64::MAX)]);
    }

    #[test]
    fn frequent_readings_lose_nothing() {
        let hands = Arc::new(Hands::default());
        let clock = GroupClock::new(Arc::<Hands>::clone(&hands));
        let _ = clock.now(UnixMs(10_000));
        for us in (0..=1_000_000).step_by(100) {
            hands.uptime_us.store(us, Ordering::SeqCst);
            let _ = clock.now(UnixMs(10_000));
        }
        assert_eq!(clock.now(UnixMs(0)), UnixMs(10_500));
    }
}
