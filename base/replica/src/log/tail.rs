//! The extent of a group's log, and a cache of its newest entries.
//!
//! ```text
//!   purged | first ...................... base ............ next
//!          |  only in the engine, durable  |  cached, the end |
//!                                             perhaps not durable
//! ```
//!
//! Invariant: the log holds the indexes `first..next` without a hole, the cache holds `base..next`, and
//! everything below `base` is durable. So every entry is in at least one of the two places, whatever the
//! writer is doing.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use openraft::entry::RaftEntry;

use crate::types::{Entry, LogId, Payload, Vote};

/// Size up to which an entry is copied for the cache. Larger ones fill most of their buffers.
const COPIED_BYTES_MAX: usize = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct Tail {
    pub(super) first: u64,
    pub(super) last: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The cache, with the sizes on disk.
    entries: VecDeque<(Entry, usize)>,
    cached_bytes: usize,
    /// Bytes of all entries, purged ones included.
    total: u64,
    /// The value of `total` before each entry of the log. It gives the size of any suffix.
    totals: VecDeque<u64>,
}

fn places(indexes: u64) -> usize {
    usize::try_from(indexes).expect("a log's sizes fit in memory")
}

impl Tail {
    /// Returns an empty log that is purged up to `purged`.
    pub(super) fn purged(purged: Option<LogId>) -> Tail {
        Tail { first: purged.map_or(0, |id| id.index + 1), last: purged, purged, ..Tail::default() }
    }

    pub(super) fn next(&self) -> u64 {
        self.first + self.totals.len() as u64
    }

    pub(super) fn base(&self) -> u64 {
        self.next() - self.entries.len() as u64
    }

    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        let at = usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.totals.get(at).map_or(0, |before| self.total - before)
    }

    /// Returns the first index from which on the entries take at most `bytes`.
    pub(super) fn first_within(&self, bytes: u64) -> u64 {
        self.first + self.totals.partition_point(|before| self.total - before > bytes) as u64
    }

    /// Returns true if an entry at `index` may come next.
    pub(super) fn accepts(&self, index: u64) -> bool {
        index == self.next() || (self.totals.is_empty() && self.purged.is_none())
    }

    /// Adds the next entry, which takes `size` bytes on disk, but not to the cache.
    pub(super) fn found(&mut self, id: LogId, size: usize) {
        assert!(self.accepts(id.index), "a hole before entry {id}, expected {}", self.next());
        if self.totals.is_empty() {
            self.first = id.index;
        }
        self.last = Some(id);
        self.totals.push_back(self.total);
        self.total += size as u64;
    }

    pub(super) fn push(&mut self, mut entry: Entry, size: usize) {
        // Commands from the wire keep the whole buffer that they arrived in, which the cache does not count.
        if let Payload::Normal(proposal) = &mut entry.payload
            && size <= COPIED_BYTES_MAX
        {
            proposal.commands = Bytes::copy_from_slice(&proposal.commands);
        }
        self.found(entry.log_id(), size);
        self.cached_bytes += size;
        self.entries.push_back((entry, size));
    }

    /// Drops the oldest cached entries beyond `bytes_max`, but only durable ones: those below `durable_next`.
    pub(super) fn evict(&mut self, bytes_max: usize, durable_next: u64) {
        while self.cached_bytes > bytes_max && self.base() < durable_next {
            let Some((_, size)) = self.entries.pop_front() else { return };
            self.cached_bytes -= size;
        }
    }

    /// Removes every entry after `keep`. Returns the range of removed indexes.
    pub(super) fn truncate_after(&mut self, keep: Option<LogId>) -> Option<Range<u64>> {
        let gone = keep.map_or(0, |id| id.index + 1).max(self.first)..self.next();
        if gone.is_empty() {
            return None;
        }
        let kept = places(gone.start - self.first);
        let cached = places(gone.start.saturating_sub(self.base()));
        self.cached_bytes -= self.entries.drain(cached..).map(|(_, size)| size).sum::<usize>();
        self.total = self.totals[kept];
        self.totals.truncate(kept);
        self.last = if kept > 0 { keep } else { self.purged };
        Some(gone)
    }

    /// Forgets everything up to and including `upto`. Returns the range of indexes to delete, if any.
    pub(super) fn purge(&mut self, upto: LogId) -> Option<Range<u64>> {
        if self.purged >= Some(upto) {
            return None;
        }
        let gone = self.first..(upto.index + 1).max(self.first);
        let cached = places(gone.end.min(self.next()).saturating_sub(self.base()));
        self.cached_bytes -= self.entries.drain(..cached).map(|(_, size)| size).sum::<usize>();
        self.totals.drain(..places(gone.end.min(self.next()) - gone.start));
        self.purged = Some(upto);
        self.first = gone.end;
        if self.totals.is_empty() {
            self.last = self.purged;
        }
        Some(gone)
    }

    pub(super) fn cached(&self, range: Range<u64>) -> impl Iterator<Item = (&Entry, usize)> {
        assert!(self.base() <= range.start, "asked beyond the cache");
        assert!(range.end <= self.next(), "asked beyond the cache");
        let cached = places(range.start - self.base())..places(range.end - self.base());
        self.entries.range(cached).map(|(entry, size)| (entry, *size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;
    use openraft::vote::RaftLeaderId;

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId::new(1, 1), index)
    }

    fn filled(range: Range<u64>) -> Tail {
        let mut tail = Tail::default();
        for index in range {
            tail.push(Entry::new_blank(id(index)), 10);
        }
        tail
    }

    fn cached(tail: &Tail) -> Vec<u64> {
        tail.cached(tail.base()..tail.next()).map(|(entry, _)| entry.index()).collect()
    }

    #[test]
    fn only_durable_entries_are_evicted() {
        let mut tail = filled(0..10);
        tail.evict(0, 4);
        assert_eq!(cached(&tail), (4..10).collect::<Vec<_>>());
        tail.evict(30, 10);
        assert_eq!(cached(&tail), [7, 8, 9]);
        assert_eq!((tail.first, tail.next()), (0, 10));
    }

    #[test]
    fn truncation_below_the_cache_empties_it() {
        let mut tail = filled(0..10);
        tail.evict(0, 8);
        assert_eq!(tail.truncate_after(Some(id(4))), Some(5..10));
        assert_eq!((tail.base(), tail.next(), tail.last), (5, 5, Some(id(4))));
        tail.push(Entry::new_blank(id(5)), 10);
        assert_eq!(cached(&tail), [5]);
        assert_eq!(tail.truncate_after(Some(id(9))), None);
        assert_eq!(tail.truncate_after(None), Some(0..6));
        assert_eq!(tail.last, None);
    }

    #[test]
    fn a_purge_beyond_the_end_moves_the_log_there() {
        let mut tail = filled(0..3);
        assert_eq!(tail.purge(id(0)), Some(0..1));
        assert_eq!(tail.purge(id(0)), None);
        assert_eq!(tail.purge(id(20)), Some(1..21));
        assert_eq!((tail.first, tail.next(), tail.last), (21, 21, Some(id(20))));
        assert!(!tail.accepts(20));
        assert!(tail.accepts(21));
        assert!(!tail.accepts(22));
    }

    #[test]
    fn a_recovered_log_knows_its_ends() {
        let mut tail = Tail::purged(Some(id(4)));
        assert_eq!((tail.first, tail.next(), tail.last), (5, 5, Some(id(4))));
        (5..10).for_each(|index| tail.found(id(index), 10));
        assert_eq!((tail.first, tail.base(), tail.next(), tail.last), (5, 10, 10, Some(id(9))));
        assert_eq!((tail.bytes_from(0), tail.bytes_from(8), tail.bytes_from(10)), (50, 20, 0));
    }

    #[test]
    fn the_length_of_every_end_is_known_after_every_change() {
        let mut tail = filled(0..10);
        tail.truncate_after(Some(id(6)));
        tail.purge(id(1));
        tail.push(Entry::new_blank(id(7)), 1_000);
        let ends: Vec<u64> = (0..9).map(|index| tail.bytes_from(index)).collect();
        assert_eq!(ends, [1_050, 1_050, 1_050, 1_040, 1_030, 1_020, 1_010, 1_000, 0]);
        assert_eq!([2_000, 1_030, 1_029, 999].map(|bytes| tail.first_within(bytes)), [2, 4, 5, 8]);
    }
}
