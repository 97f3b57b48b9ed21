//! The arithmetic of how fast packets are issued: the flow of a slot, and the quota of a node.
//!
//! Packets become due evenly, and `finish_percent` says by when all of them are out. A change of pace
//! applies to the remaining packets from that moment on, so the flow neither jumps nor stalls.
//!
//! The flow runs over a *sequence*: all records of one home node in one slot, file after file. Record p of
//! n is due when the due share reaches p/n.
//!
//! The quota is a leaky bucket, implemented as the generic cell rate algorithm. Its state is one number: the
//! time at which the bucket would be empty again. Each packet moves that time forward by the emission
//! interval.
//!
//! Invariants: the due share never exceeds the sequence, and never shrinks unless the event's record
//! changes or the clock goes back. A quota of `n` lets at most `n` packets plus one burst through per second.

use std::sync::atomic::{AtomicU64, Ordering};

use ticket::control::{EventRecord, SlotWindow};
use ticket::rules::Rules;
use world::UnixMs;

/// Part of a second's quota that may leave at once, as a divisor of the second.
const BURST_DIVISOR: u64 = 10;
const SECOND_NS: u64 = 1_000_000_000;
const BILLION: u64 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pace {
    pub start: UnixMs,
    pub end: UnixMs,
    /// Time from which records become due, and the share that was due before it.
    since: (UnixMs, Share),
    /// Speeds in order of time. The first holds from the beginning.
    legs: Vec<Leg>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leg {
    from: UnixMs,
    pace_percent: u32,
    finish_percent: u32,
}

/// Share of a slot's packets, in billionths: 0 to all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share(u64);

impl Share {
    pub const ALL: Share = Share(BILLION);

    pub fn ppb(self) -> u64 {
        self.0
    }

    /// Returns this share of `count` records. It rounds up, so that a lone record is not held back until the
    /// end.
    pub fn of(self, count: u32) -> u32 {
        // At most 2^32 times a billion, which fits.
        let records = (self.0 * u64::from(count)).div_ceil(BILLION);
        let records = u32::try_from(records).expect("a share of at most one of a u32 fits a u32");
        assert!(records <= count, "{self:?} made due {records} of {count}");
        records
    }
}

/// Cache of the share in the most recent millisecond. A crowd asks for it hundreds of times a millisecond.
#[derive(Debug, Default)]
pub(crate) struct LastShare(AtomicU64);

impl LastShare {
    pub fn at(&self, now: UnixMs, pace: &Pace) -> Share {
        // The lower 30 bits hold one more than the share, so that nothing is known at first.
        const KNOWN_MAX: u64 = BILLION + 1;
        const _: () = assert!(KNOWN_MAX < 1 << 30);
        let at = now.0 << 30;
        if let known @ 1..=KNOWN_MAX = self.0.load(Ordering::Relaxed) ^ at {
            return Share(known - 1);
        }
        let share = pace.share(now);
        self.0.store(at | (share.0 + 1), Ordering::Relaxed);
        share
    }
}

impl Pace {
    /// Returns the flow of `window` under the rules of `event`.
    pub fn new(event: &EventRecord, window: &SlotWindow) -> Pace {
        let steering = &event.steering;
        let leg = |from, rules: &Rules| {
            let Rules { pace_percent, finish_percent, .. } = *rules;
            Leg { from, pace_percent, finish_percent }
        };
        let mut legs = vec![leg(UnixMs(0), &steering.rules.first)];
        legs.extend(steering.rules.then.iter().map(|step| leg(step.from_ms, &step.rules)));
        legs.dedup_by_key(|leg| (leg.pace_percent, leg.finish_percent));
        Pace { start: window.start_ms, end: window.end_ms, since: since(event, window), legs }
    }

    pub fn share(&self, now: UnixMs) -> Share {
        let (mut at, mut due) = self.since;
        for (number, leg) in self.legs.iter().enumerate() {
            let until = self.legs.get(number + 1).map_or(now, |next| next.from.min(now));
            if at < until {
                due = self.run(*leg, (at, due), until);
                at = until;
            }
        }
        due
    }

    /// Returns the share at `now`, if the remainder at `at` has flowed at one speed since.
    fn run(&self, leg: Leg, (at, due): (UnixMs, Share), now: UnixMs) -> Share {
        assert!(at < now, "a flow that runs backwards");
        let left_ms = self.end.0.saturating_sub(at.0);
        let span_ms = u128::from(flow_ms(self.length_ms(), left_ms, leg.finish_percent));
        let elapsed_ms = u128::from(now.0 - at.0);
        let billion = u128::from(BILLION);
        let along_ppb = if span_ms <= elapsed_ms { billion } else { elapsed_ms * billion / span_ms };
        let part_ppb = along_ppb * u128::from(leg.pace_percent) / 100;
        let left_ppb = billion - u128::from(due.0);
        let more_ppb = left_ppb * part_ppb.min(billion) / billion;
        Share(due.0 + u64::try_from(more_ppb).expect("at most a billion parts"))
    }

    fn length_ms(&self) -> u64 {
        self.end.0.saturating_sub(self.start.0)
    }

    /// Returns when record `index` of a sequence of `count` becomes due; `None` when the slot ends before.
    pub fn due_at(&self, count: u32, index: u32) -> Option<UnixMs> {
        assert!(index < count, "record {index} of a sequence of {count}");
        let is_due = |at: u64| index < self.share(UnixMs(at)).of(count);
        if !is_due(self.end.0) {
            return None;
        }
        let mut early = self.start.0;
        let mut late = self.end.0;
        while early + 1 < late {
            let middle = early + (late - early) / 2;
            if is_due(middle) { late = middle } else { early = middle }
        }
        Some(UnixMs(late))
    }
}

/// Returns how long the remaining packets take to become due at the planned pace. The slot lasts `length_ms`
/// and ends in `left_ms`.
///
/// The reserve at the end of the slot stays in place, whatever was changed. A flow that begins in the
/// reserve, or shortly before it, takes half of the remaining time.
pub fn flow_ms(length_ms: u64, left_ms: u64, finish_percent: u32) -> u64 {
    assert!(finish_percent <= 100, "everything becomes due within the slot: {finish_percent} %");
    let part = |whole_ms: u64, percent: u32| {
        let part_ms = u128::from(whole_ms) * u128::from(percent) / 100;
        u64::try_from(part_ms).expect("a part is at most the whole")
    };
    left_ms.saturating_sub(part(length_ms, 100 - finish_percent)).max(part(left_ms, finish_percent) / 2)
}

/// Returns the time from which records of `window` become due, and the share that was before.
fn since(event: &EventRecord, window: &SlotWindow) -> (UnixMs, Share) {
    let changed = event.steering.due.iter().find(|due| due.slot == window.slot);
    let (at, share) = changed.map_or((window.start_ms, Share(0)), |due| {
        (due.at_ms.max(window.start_ms), Share(due.share_ppb.min(BILLION)))
    });
    // A pause that ends by itself does so between two records.
    (event.steering.resumes_ms.map_or(at, |resumes| at.max(resumes)), share)
}

/// Returns the share of `window` that is due at `now`. It does not grow while the event issues
/// nothing.
pub fn due_share(event: &EventRecord, window: &SlotWindow, now: UnixMs) -> Share {
    let (_, due_before) = since(event, window);
    if event.issues(now) { Pace::new(event, window).share(now) } else { due_before }
}

/// Takes one packet from the quota. `level_at_ns` is the bucket's state. Returns the new state, or `None` if
/// the quota is exhausted for now. Times count from any fixed moment.
#[must_use]
pub fn admit(level_at_ns: u64, now_ns: u64, quota_per_s: u32) -> Option<u64> {
    if quota_per_s == 0 {
        return None;
    }
    let from_ns = level_at_ns.max(now_ns);
    if SECOND_NS / BURST_DIVISOR < from_ns - now_ns {
        return None;
    }
    from_ns.checked_add(SECOND_NS / u64::from(quota_per_s))
}

#[cfg(test)]
impl Pace {
    /// Returns a flow that is even until the end, at the speed of the plan.
    pub(crate) fn even(start: UnixMs, end: UnixMs) -> Pace {
        let leg = Leg { from: UnixMs(0), pace_percent: 100, finish_percent: 100 };
        Pace { start, end, since: (start, Share(0)), legs: vec![leg] }
    }
}

#[cfg(test)]
mod tests;
