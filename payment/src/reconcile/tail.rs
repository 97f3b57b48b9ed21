//! The *tail* of a process that has ended: what it can have issued after the last journal chunk that survived
//! it. A row in no journal is *explained* if it lies in a tail. This module is pure.
//!
//! ```text
//!   claims    |    |    |    |    |    |    |  killed
//!   journal   =========================
//!   tail                ......|<-- 5 s ---->|......
//!                       held then            its stock lasts
//! ```
//! A process that issues keeps claiming, so its last claim says when it was last alive.
//!
//! Invariant: a tail follows from claims and journals alone. Rows do not widen it, so all runs judge a row alike.
//!
//! Not here: whether a process has ended and is trusted (`journals`), and the proof of issue (`settle`).

use std::ops::{Range, RangeInclusive};

use ticket::id::FileNo;
use ticket::journal::JournalEntry;
use world::UnixMs;

/// Maximum time span of the issues that a process's journal may lack. A process writes its journal every
/// second, and copies it to the other zones within another.
pub(super) const LOST_MS_MAX: u64 = 5_000;
/// Longest time for which a node issues from one claim. It exceeds two leads of a cluster of 600 nodes.
const STOCK_LASTS_MS_MAX: u64 = 20_000;

/// A claim of one process.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub at: UnixMs,
    pub file: FileNo,
    /// The records that the process did not return.
    pub records: Range<u32>,
    /// Unissued records that the process held with this claim.
    pub held: u32,
}

impl Claim {
    fn has(&self, file: FileNo, index: u32) -> bool {
        self.file == file && self.records.contains(&index)
    }

    fn count(&self) -> u32 {
        self.records.end - self.records.start
    }
}

#[derive(Clone, Debug)]
pub(super) struct Tail {
    claims: Vec<Claim>,
    issued_ms: RangeInclusive<u64>,
}

impl Tail {
    /// Returns the tail of a process with these `claims`, in order of time. Returns `None` if a kill does not
    /// account for them: the journal ends before the tail begins, or they exceed the node's quota.
    pub fn of(claims: &[Claim], last_chunk: &[JournalEntry], quota_per_s: u32) -> Option<Tail> {
        let alive_ms = claims.last()?.at.0;
        let from_ms = alive_ms.saturating_sub(LOST_MS_MAX);
        let to_ms = alive_ms.saturating_add(STOCK_LASTS_MS_MAX);
        let (earlier, tail) = claims.split_at(first_in_use(claims, from_ms));

        let is_journalled = |claim: &Claim| last_chunk.iter().any(|entry| claim.has(entry.file, entry.index));
        let last_earlier = earlier.iter().rfind(|claim| claim.count() > 0);
        let is_reached = last_earlier.is_none_or(is_journalled) || tail.iter().any(is_journalled);

        let records: u64 = tail.iter().map(|claim| u64::from(claim.count())).sum();
        let records_max = u64::from(quota_per_s) * (LOST_MS_MAX + STOCK_LASTS_MS_MAX) / 1_000;
        let is_plausible = is_reached && records <= records_max;
        is_plausible.then(|| Tail { claims: tail.to_vec(), issued_ms: from_ms..=to_ms })
    }

    /// Returns true if the process can have issued this record at this time.
    pub fn has(&self, file: FileNo, index: u32, issued: UnixMs) -> bool {
        self.issued_ms.contains(&issued.0) && self.claims.iter().any(|claim| claim.has(file, index))
    }
}

/// Returns the position of the first claim that can have had unissued records at `at_ms`. A node issues its
/// oldest records first, so those that it held are the last that it claimed.
fn first_in_use(claims: &[Claim], at_ms: u64) -> usize {
    let mut first = claims.partition_point(|claim| claim.at.0 < at_ms);
    let earlier = &claims[..first];
    let mut held = earlier.last().map_or(0, |claim| claim.held);
    for claim in earlier.iter().rev() {
        if held == 0 || at_ms - claim.at.0 > STOCK_LASTS_MS_MAX {
            break;
        }
        held = held.saturating_sub(claim.count());
        first -= 1;
    }
    first
}

#[cfg(test)]
mod tests {
    use ticket::id::UserId;

    use super::*;

    const FILE: FileNo = FileNo(3);
    const QUOTA_PER_S: u32 = 100;

    /// Returns claims of ten records each, sent at these seconds while five others were left.
    fn claims(seconds: impl IntoIterator<Item = u64>) -> Vec<Claim> {
        let claim = |(number, second): (u32, u64)| Claim {
            at: UnixMs(second * 1_000),
            file: FILE,
            records: 10 * number..10 * (number + 1),
            held: 15,
        };
        (0..).zip(seconds).map(claim).collect()
    }

    fn ending_at(index: u32) -> [JournalEntry; 1] {
        [JournalEntry { file: FILE, index, user: UserId(1) }]
    }

    fn records(tail: &Tail, issued_ms: u64) -> Vec<u32> {
        (0..1_000).filter(|index| tail.has(FILE, *index, UnixMs(issued_ms))).collect()
    }

    #[test]
    fn a_tail_has_the_claims_of_the_last_seconds_and_the_stock_before_them() {
        let tail = Tail::of(&claims(0..=60), &ending_at(590), QUOTA_PER_S).expect("a tail");
        assert_eq!(records(&tail, 60_000), Vec::from_iter(530..610));
        assert!(!tail.has(FileNo(4), 600, UnixMs(60_000)));
    }

    #[test]
    fn a_tail_has_no_issue_long_before_or_after_the_last_claim() {
        let tail = Tail::of(&claims(0..=60), &ending_at(590), QUOTA_PER_S).expect("a tail");
        let has = [54_999, 55_000, 80_000, 80_001].map(|at_ms| tail.has(FILE, 600, UnixMs(at_ms)));
        assert_eq!(has, [false, true, true, false]);
    }

    #[test]
    fn a_process_that_outlived_its_journal_has_no_tail() {
        assert!(Tail::of(&claims(0..=60), &ending_at(520), QUOTA_PER_S).is_some());
        assert!(Tail::of(&claims(0..=60), &ending_at(519), QUOTA_PER_S).is_none());
        assert!(Tail::of(&claims(0..=60), &[], QUOTA_PER_S).is_none());
    }

    #[test]
    fn a_process_that_is_killed_as_a_slot_begins_has_only_that_slot_in_its_tail() {
        let tail = Tail::of(&claims([1, 2, 3_600]), &ending_at(19), QUOTA_PER_S).expect("a tail");
        assert_eq!(records(&tail, 3_600_000), Vec::from_iter(20..30));
    }

    #[test]
    fn a_process_that_claimed_beyond_its_quota_has_no_tail() {
        let claim = |to| [Claim { at: UnixMs(0), file: FILE, records: 0..to, held: to }];
        assert!(Tail::of(&claim(2_500), &[], QUOTA_PER_S).is_some());
        assert!(Tail::of(&claim(2_501), &[], QUOTA_PER_S).is_none());
    }
}
