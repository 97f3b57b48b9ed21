//! Counts the calls and memory that a listener's callers use, and how often a limit rejected them.
//!
//! Invariant: one source never takes more than its share, and all sources together never more than the limit.
//! Everything that a limit ends or rejects is counted once.

use std::sync::atomic::{AtomicU64, Ordering};

use super::source::Source;

#[derive(Debug, Default)]
pub(super) struct Usage {
    pub calls: AtomicU64,
    /// Bytes of messages whose rest is awaited.
    pub parts: AtomicU64,
    /// Bytes kept for answers and streams.
    pub answers: AtomicU64,
}

/// Maximum of one kind of usage, for one source and for all together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    pub own: u64,
    pub all: u64,
}

impl Share {
    /// Returns a source's share of a limit: half, or the whole for a proxy.
    pub fn of(source: Source, limit: u64) -> Share {
        let own = if source.is_proxy() { limit } else { limit / 2 };
        Share { own, all: limit }
    }
}

/// Takes an amount for a source that uses `own` of `all`. Returns false if there is no room.
pub(super) fn take(own: &AtomicU64, all: &AtomicU64, amount: u64, max: Share) -> bool {
    let fits = add(own, all, amount, max);
    if !fits {
        give_back(own, all, amount);
    }
    fits
}

/// Returns true if there is room for an amount that is not counted yet.
pub(super) fn fits(own: &AtomicU64, all: &AtomicU64, amount: u64, max: Share) -> bool {
    own.load(Ordering::Acquire) + amount <= max.own && all.load(Ordering::Acquire) + amount <= max.all
}

/// Counts an amount that is already in use. Returns true if it is within the limits.
pub(super) fn add(own: &AtomicU64, all: &AtomicU64, amount: u64, max: Share) -> bool {
    let own = own.fetch_add(amount, Ordering::AcqRel) + amount;
    let all = all.fetch_add(amount, Ordering::AcqRel) + amount;
    own <= max.own && all <= max.all
}

pub(super) fn give_back(own: &AtomicU64, all: &AtomicU64, amount: u64) {
    for used in [own, all] {
        let before = used.fetch_sub(amount, Ordering::AcqRel);
        assert!(before >= amount, "{amount} given back of {before}");
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Reason {
    /// A new connection was rejected, because all others were busy.
    NoRoom,
    /// An idle connection, closed for a new one.
    Shed,
    /// A head or a body did not arrive in time.
    Late,
    Calls,
    Memory,
    /// The TLS handshake failed.
    Handshake,
}

/// The reasons' names in metrics, in their order.
const NAMES: [&str; 6] = ["no_room", "shed", "late", "calls", "memory", "handshake"];

/// Counts of what a listener has rejected since it started, by reason.
#[derive(Debug, Default)]
pub struct RefusalCounters([AtomicU64; NAMES.len()]);

impl RefusalCounters {
    pub(super) fn count(&self, reason: Reason) {
        self.0[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how often each reason applied.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES.into_iter().zip(self.0.iter().map(|count| count.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_has_half_and_all_together_have_the_whole() {
        let all = AtomicU64::new(0);
        let sources = [0; 3].map(AtomicU64::new);
        let [one, two, three] = &sources;
        let half = Share::of(Source(1), 100);
        let take = |own: &AtomicU64, amount: u64| take(own, &all, amount, half);
        assert!(take(one, 30));
        assert!(take(one, 20));
        assert!(!take(one, 1), "more than half");
        assert!(take(two, 50));
        assert!(!take(three, 1), "more than all");
        give_back(one, &all, 30);
        assert!(fits(three, &all, 30, half));
        assert!(!fits(three, &all, 31, half));
        assert!(!fits(two, &all, 1, half));
        assert!(take(three, 30));
        assert!(!add(three, &all, 30, half), "what is there counts, whatever the limit");
        assert_eq!(sources.map(AtomicU64::into_inner), [20, 50, 60]);
        assert_eq!(all.into_inner(), 130);
    }

    #[test]
    fn every_reason_has_its_name() {
        use Reason::{Calls, Handshake, Late, Memory, NoRoom, Shed};
        let reasons = [NoRoom, Shed, Late, Calls, Memory, Handshake];
        assert_eq!(reasons.map(|reason| reason as usize), [0, 1, 2, 3, 4, 5]);
        assert_eq!(NAMES, ["no_room", "shed", "late", "calls", "memory", "handshake"]);
    }
}
