//! Simulated time and entropy for one thread. The binary's replacements of libc calls read them.
//!
//! For callers of libc, time does not advance within a step. hongbao's own code uses tokio's paused clocks,
//! which advance automatically.
//!
//! Invariant: a thread that never called [`enter`] is unaffected, so RocksDB's threads see the real clock.
//!
//! Not here: the replacements themselves, which only a binary may define (hooks.rs).

use std::cell::{Cell, RefCell};
use std::sync::LazyLock;
use std::time::Duration;

use world::Clock;
use world::clock::SystemClock;

/// Start of the simulated wall clock: 2026-02-16T12:00:00Z, the eve of a Spring Festival.
pub const EPOCH_MS: u64 = 1_771_243_200_000;

/// Monotonic clock at that moment; far from zero, so that subtracting from it cannot wrap.
const MONOTONIC_BASE_NS: u64 = 1_000_000_000_000_000;

const OUTSIDE: u64 = u64::MAX;

thread_local! {
    static ELAPSED_NS: Cell<u64> = const { Cell::new(OUTSIDE) };
    static SKIPPED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// For each skip, the elapsed milliseconds and the date after it.
    static SKIPS: RefCell<Vec<(u64, u64)>> = const { RefCell::new(Vec::new()) };
    static CHANCE: Cell<u64> = const { Cell::new(0) };
}

/// Makes this thread a simulated one.
pub fn enter(seed: u64) {
    CHANCE.set(seed ^ 0x9e37_79b9_7f4a_7c15);
    ELAPSED_NS.set(0);
}

/// Makes this thread a real one again.
pub fn leave() {
    ELAPSED_NS.set(OUTSIDE);
}

/// Moves simulated time to `elapsed` since the start.
pub fn advance(elapsed: Duration) {
    let elapsed_ns = u64::try_from(elapsed.as_nanos()).unwrap_or(OUTSIDE - 1);
    assert!(ELAPSED_NS.get() != OUTSIDE, "only a simulated thread has simulated time");
    assert!(elapsed_ns >= ELAPSED_NS.get(), "simulated time does not run backwards");
    ELAPSED_NS.set(elapsed_ns);
}

/// Lets time pass at no cost, as if all hosts were suspended: their dates and uptimes jump, but no timer fires.
pub(crate) fn skip(time: Duration) {
    SKIPPED.set(SKIPPED.get() + time);
    let date_ms = EPOCH_MS + elapsed_ms() + u64::try_from(skipped().as_millis()).expect("a week is short");
    SKIPS.with_borrow_mut(|skips| skips.push((elapsed_ms(), date_ms)));
}

/// Returns the elapsed milliseconds at a date that has passed. A date that was skipped counts as the skip's moment.
pub(crate) fn elapsed_ms_at(date_ms: u64) -> u64 {
    SKIPS.with_borrow(|skips| {
        let (earlier, later) = skips.split_at(skips.partition_point(|(_, after_ms)| *after_ms <= date_ms));
        let (skip_ms, after_ms) = earlier.last().copied().unwrap_or((0, EPOCH_MS));
        let next_skip_ms = later.first().map_or(u64::MAX, |(skip_ms, _)| *skip_ms);
        (skip_ms + date_ms.saturating_sub(after_ms)).min(next_skip_ms)
    })
}

pub(crate) fn skipped() -> Duration {
    SKIPPED.get()
}

/// Returns the time since the start; `None` on a thread that is not simulated.
pub fn elapsed() -> Option<Duration> {
    let elapsed_ns = ELAPSED_NS.get();
    (elapsed_ns != OUTSIDE).then(|| Duration::from_nanos(elapsed_ns))
}

/// Returns the elapsed milliseconds. A thread that is not simulated gets real time, because the recording
/// clients also run against real processes.
pub fn elapsed_ms() -> u64 {
    static REAL: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);
    let elapsed = elapsed().unwrap_or_else(|| REAL.uptime());
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the simulated monotonic clock; `None` on a thread that is not simulated.
pub fn monotonic() -> Option<Duration> {
    Some(Duration::from_nanos(MONOTONIC_BASE_NS) + elapsed()?)
}

/// Returns the simulated wall clock, without any host's error; `None` on a thread that is not simulated.
pub fn wall() -> Option<Duration> {
    Some(Duration::from_millis(EPOCH_MS) + skipped() + elapsed()?)
}

/// Fills `bytes` from the seed; returns false on a thread that is not simulated.
pub fn fill(bytes: &mut [u8]) -> bool {
    if ELAPSED_NS.get() == OUTSIDE {
        return false;
    }
    for part in bytes.chunks_mut(8) {
        // SplitMix64: all that is needed is a sequence that the seed fixes.
        let state = CHANCE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        CHANCE.set(state);
        let mut mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        part.copy_from_slice(&mixed.to_le_bytes()[..part.len()]);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_real_until_it_enters_and_the_seed_fixes_its_entropy() {
        assert_eq!(elapsed(), None);
        assert!(!fill(&mut [0; 4]));
        let draw = |seed| {
            enter(seed);
            let mut bytes = [0; 19];
            assert!(fill(&mut bytes));
            leave();
            bytes
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        enter(1);
        advance(Duration::from_millis(3));
        assert_eq!(wall(), Some(Duration::from_millis(EPOCH_MS + 3)));
        leave();
        assert_eq!(monotonic(), None);
    }
}
