//! Decides when a batch leaves, for every stage on the path of an open (docs/design/batching.md).
//!
//! A call, a log entry and a sync cost about the same whatever they hold, so callers wait for the next tick and
//! share them. A batch leaves sooner where waiting would gain nothing: if the path is idle, or if all callers are
//! in it already, as when each of them waits for an answer before it calls again.
//!
//! Invariant: a batch is due at most one [`TICK`] after its first caller joined.

use std::time::Duration;

use tokio::time::Instant;

/// Time between two batches under steady load.
pub const TICK: Duration = Duration::from_millis(20);
/// Number of messages from which a log entry is worth its cost, and need not wait for the tick.
pub const FULL: usize = 256;
/// Minimum time for which the number of callers is remembered.
const MEMORY: Duration = Duration::from_millis(250);

/// Returns the first instant after `now` that lies a whole number of periods after `origin`. Timers with one
/// origin fire together, so their work shares wake-ups, frames and syncs.
pub fn next_beat(origin: Instant, period: Duration, now: Instant) -> Instant {
    let passed_ns = (now - origin).as_nanos() % period.as_nanos();
    let passed = Duration::from_nanos(u64::try_from(passed_ns).expect("a period is shorter than centuries"));
    now + (period - passed)
}

/// The callers of one stage: those in the next batch, and those who wait for an answer.
#[derive(Debug)]
pub struct Rhythm {
    origin: Instant,
    waiting: usize,
    /// Time at which the first of the waiting callers joined.
    waiting_since: Option<Instant>,
    awaits_tick: bool,
    /// True if the last batch held all callers.
    had_everybody: bool,
    under_way: usize,
    idle_from: Instant,
    crowd: Peak,
}

impl Rhythm {
    /// Creates an idle stage whose ticks count from `origin`.
    pub fn new(origin: Instant) -> Rhythm {
        let crowd = Peak { current: 0, previous: 0, since: origin };
        Rhythm {
            origin,
            waiting: 0,
            waiting_since: None,
            awaits_tick: false,
            had_everybody: false,
            under_way: 0,
            idle_from: origin,
            crowd,
        }
    }

    /// Adds a caller to the next batch.
    pub fn join(&mut self, now: Instant) {
        self.waiting += 1;
        self.waiting_since.get_or_insert(now);
        self.crowd.note(self.waiting + self.under_way, now);
    }

    /// Notes that a caller of the next batch has a tick of its own. Such callers come one after the other, so those
    /// who are present at once are not all of them.
    pub fn await_tick(&mut self) {
        self.awaits_tick = true;
    }

    /// Returns the time at which the next batch must leave; `None` if it is empty.
    pub fn due(&self) -> Option<Instant> {
        let since = self.waiting_since?;
        let was_idle = self.idle_from <= since;
        if was_idle || self.has_everybody() {
            return Some(since);
        }
        // Callers who left together return together. A tick amid them would split them, and then both parts would
        // wait for ticks in every round.
        if self.had_everybody && !self.awaits_tick {
            return Some(since + TICK);
        }
        Some(next_beat(self.origin, TICK, since))
    }

    fn has_everybody(&self) -> bool {
        !self.awaits_tick && self.crowd.most() <= self.waiting
    }

    /// Notes that the batch leaves, and returns the number of its callers.
    pub fn leave(&mut self, now: Instant) -> usize {
        if self.waiting_since.take().is_some() {
            self.idle_from = now + TICK;
            self.had_everybody = self.has_everybody();
        }
        self.awaits_tick = false;
        self.under_way += self.waiting;
        std::mem::take(&mut self.waiting)
    }

    /// Notes that some callers who have left are answered.
    pub fn answered(&mut self, callers: usize) {
        self.under_way -= callers;
    }

    /// Returns the time from which the stage is idle, unless a caller joins before.
    pub fn idle_from(&self) -> Instant {
        self.idle_from
    }
}

/// The most callers that were present at once, in this period of [`MEMORY`] and the one before.
#[derive(Debug)]
struct Peak {
    current: usize,
    previous: usize,
    since: Instant,
}

impl Peak {
    fn note(&mut self, present: usize, now: Instant) {
        let age = now - self.since;
        if MEMORY <= age {
            let previous = if age < 2 * MEMORY { self.current } else { 0 };
            *self = Peak { current: 0, previous, since: now };
        }
        self.current = self.current.max(present);
    }

    fn most(&self) -> usize {
        self.current.max(self.previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns a stage that has just answered a batch of three.
    fn after_three(origin: Instant) -> Rhythm {
        let mut rhythm = Rhythm::new(origin);
        (0..3).for_each(|_| rhythm.join(origin));
        assert_eq!(rhythm.leave(origin), 3);
        rhythm.answered(3);
        rhythm
    }

    #[test]
    fn callers_who_left_together_have_a_whole_tick_to_return() {
        let origin = Instant::now();
        let mut rhythm = after_three(origin);
        assert_eq!(rhythm.due(), None);
        rhythm.join(origin + 2 * MS);
        rhythm.join(origin + 3 * MS);
        assert_eq!(rhythm.due(), Some(origin + 2 * MS + TICK));
        rhythm.join(origin + 4 * MS);
        assert_eq!(rhythm.due(), Some(origin + 2 * MS));
    }

    #[test]
    fn a_caller_who_finds_the_stage_idle_leaves_at_once_and_the_next_one_waits() {
        let origin = Instant::now();
        let mut rhythm = after_three(origin);
        let later = origin + TICK + MS;
        rhythm.join(later);
        assert_eq!(rhythm.due(), Some(later));
        rhythm.leave(later);
        rhythm.join(later + MS);
        assert_eq!(rhythm.due(), Some(origin + 2 * TICK));
    }

    #[test]
    fn callers_with_ticks_of_their_own_share_a_batch_although_they_never_met() {
        let origin = Instant::now();
        let mut rhythm = Rhythm::new(origin);
        rhythm.join(origin);
        rhythm.leave(origin);
        rhythm.answered(1);
        for phase in [7 * MS, 14 * MS] {
            rhythm.join(origin + phase);
            rhythm.await_tick();
            assert_eq!(rhythm.due(), Some(origin + TICK));
        }
    }

    #[test]
    fn the_last_caller_of_a_crowd_soon_stops_waiting_for_the_others() {
        let origin = Instant::now();
        let mut rhythm = after_three(origin);
        let mut now = origin;
        let mut waited_last = origin;
        while now < origin + 4 * MEMORY {
            rhythm.join(now);
            let due = rhythm.due().expect("one waits");
            if now < due {
                waited_last = now;
            }
            rhythm.leave(due);
            rhythm.answered(1);
            now = due + MS;
        }
        assert!((MEMORY..3 * MEMORY).contains(&(waited_last - origin)));
    }
}
