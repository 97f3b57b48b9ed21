//! A summary of the newest live messages of a partition, which wait on disk and are not indexed.
//!
//! Invariant: the tail has consecutive numbers up to the last accepted one, and consists of whole batches that no
//! message has left. Its memory does not grow with its length.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::wire::pb::Queued;

/// Length of the beginnings by which keys are counted. The keys of openings begin with their build's tag.
const STEM_LEN: usize = 4;
const STEMS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tail {
    numbers: Range<u64>,
    bytes: u64,
    /// The number of keys with each beginning.
    stems: BTreeMap<Vec<u8>, u64>,
    /// True if there were too many beginnings to count since the tail was last empty.
    has_lost_count: bool,
}

impl Tail {
    pub(super) fn len(&self) -> u64 {
        self.numbers.end - self.numbers.start
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.numbers.clone().next()
    }

    pub(super) fn contains(&self, seq: u64) -> bool {
        self.numbers.contains(&seq)
    }

    pub(super) fn numbers_from(&self, from: u64) -> Range<u64> {
        self.numbers.start.max(from)..self.numbers.end
    }

    /// Returns true if the message with this number could be the next one.
    pub(super) fn continues_with(&self, seq: u64) -> bool {
        self.numbers.is_empty() || self.numbers.end == seq
    }

    /// Counts the keys that begin with `prefix`, or returns `None` if only reading them can tell.
    pub(super) fn count_keys(&self, prefix: &[u8]) -> Option<u64> {
        let stems = self.stems.iter().filter(|(stem, _)| stem.starts_with(stem_of(prefix)));
        let count = stems.map(|(_, count)| count).sum();
        (!self.has_lost_count && (prefix.len() <= STEM_LEN || count == 0)).then_some(count)
    }

    pub(super) fn push_back(&mut self, message: &Queued) {
        assert!(self.continues_with(message.seq), "the tail has consecutive numbers");
        if self.numbers.is_empty() {
            self.numbers.start = message.seq;
        }
        self.numbers.end = message.seq + 1;
        self.bytes += message.bytes();
        let stem = stem_of(&message.key);
        if let Some(count) = self.stems.get_mut(stem) {
            *count += 1;
        } else if self.stems.len() < STEMS_MAX && !self.has_lost_count {
            self.stems.insert(stem.to_vec(), 1);
        } else {
            self.stems.clear();
            self.has_lost_count = true;
        }
    }

    pub(super) fn pop_front(&mut self, message: &Queued) {
        assert_eq!(self.first(), Some(message.seq), "messages leave the tail in their order");
        self.numbers.start += 1;
        self.bytes -= message.bytes();
        let stem = stem_of(&message.key);
        match self.stems.get_mut(stem) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.stems.remove(stem)),
        }
        if self.numbers.is_empty() {
            *self = Tail::default();
        }
    }
}

fn stem_of(key: &[u8]) -> &[u8] {
    &key[..key.len().min(STEM_LEN)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(seq: u64, stem: u32) -> Queued {
        Queued { seq, key: [&stem.to_be_bytes()[..], b"user"].concat().into(), ..Queued::default() }
    }

    #[test]
    fn it_counts_the_keys_of_a_few_builds_without_reading_them() {
        let mut tail = Tail::default();
        (1..=9).for_each(|seq| tail.push_back(&message(seq, u32::from(seq == 1))));
        let counts = |tail: &Tail| [0_u32, 1, 2].map(|stem| tail.count_keys(&stem.to_be_bytes()));
        assert_eq!(counts(&tail), [Some(8), Some(1), Some(0)]);
        tail.pop_front(&message(1, 1));
        assert_eq!(counts(&tail), [Some(8), Some(0), Some(0)]);
        (10..1_000_u32).for_each(|seq| tail.push_back(&message(seq.into(), seq)));
        assert_eq!(counts(&tail), [None; 3]);
        assert!(tail.stems.is_empty());
    }
}
