//! A partition's in-memory index of the order in which live messages are due.
//!
//! ```text
//!   live     seq -> header                     the live messages of the window (`machine::window`)
//!   by_key   (key, seq)                        the first of a key is its head
//!   heads    (deliver at, seq) of every head   the only messages that may be delivered
//!   later    (deliver at, seq)                 messages that came with a delay, for counting
//! ```
//!
//! A message waits for the earlier messages of its key. A delayed head blocks only its own key.
//!
//! Invariant: the backlog depends only on the set of live headers. Inserting them in any order, or rebuilding
//! from the key space, gives an equal backlog.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::wire::pb::Queued;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) key: Bytes,
    pub(crate) dedup_id: Bytes,
    pub(crate) attempts: u32,
    pub(crate) enqueued_ms: u64,
    pub(crate) deliver_at_ms: u64,
    /// Size of the message with its body.
    pub(crate) bytes: u64,
}

impl From<&Queued> for Header {
    /// Copies the key and the dedup id, to release their buffer. A key that is a suffix of the id shares it.
    fn from(message: &Queued) -> Header {
        let dedup_id = Bytes::copy_from_slice(&message.dedup_id);
        let key = match dedup_id.len().checked_sub(message.key.len()) {
            Some(start) if dedup_id[start..] == message.key => dedup_id.slice(start..),
            _ => Bytes::copy_from_slice(&message.key),
        };
        let Queued { attempts, enqueued_ms, deliver_at_ms, .. } = *message;
        Header { key, dedup_id, attempts, enqueued_ms, deliver_at_ms, bytes: message.bytes() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    live: BTreeMap<u64, Header>,
    by_key: BTreeSet<(Bytes, u64)>,
    heads: BTreeSet<(u64, u64)>,
    later: BTreeSet<(u64, u64)>,
    bytes: u64,
}

impl Backlog {
    pub(crate) fn get(&self, seq: u64) -> Option<&Header> {
        self.live.get(&seq)
    }

    pub(crate) fn len(&self) -> u64 {
        u64::try_from(self.live.len()).expect("a count of things in memory")
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the oldest live message. Sequence numbers follow the order of acceptance.
    pub(crate) fn oldest(&self) -> Option<&Header> {
        self.live.values().next()
    }

    /// Returns the numbers of the live messages from `from` on, in order.
    pub(crate) fn numbers_from(&self, from: u64) -> impl Iterator<Item = u64> + '_ {
        self.live.range(from..).map(|(seq, _)| *seq)
    }

    /// Counts the live messages whose keys begin with `prefix`.
    pub(crate) fn count_keys(&self, prefix: &Bytes) -> u64 {
        let from = (prefix.clone(), 0);
        self.by_key.range(from..).take_while(|(key, _)| key.starts_with(prefix)).count() as u64
    }

    /// Returns the due time and number of the head of every key, earliest first.
    pub(crate) fn heads(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.heads.iter().copied()
    }

    /// Returns the time at which the next head falls due that is not due at `now_ms`.
    pub(crate) fn next_due_ms(&self, now_ms: u64) -> Option<u64> {
        let from = (now_ms.checked_add(1)?, 0);
        self.heads.range(from..).next().map(|(due_ms, _)| *due_ms)
    }

    pub(crate) fn later_than(&self, now_ms: u64) -> impl Iterator<Item = u64> + '_ {
        let from = (now_ms.saturating_add(1), 0);
        self.later.range(from..).map(|(_, seq)| *seq)
    }

    pub(crate) fn insert(&mut self, seq: u64, header: Header) {
        assert!(!self.live.contains_key(&seq), "message {seq} is in the backlog already");
        let old_head = self.head_of(&header.key);
        self.bytes += header.bytes;
        self.by_key.insert((header.key.clone(), seq));
        if header.deliver_at_ms > header.enqueued_ms {
            self.later.insert((header.deliver_at_ms, seq));
        }
        if old_head.is_none_or(|head| seq < head) {
            if let Some(head) = old_head {
                let due = self.live.get(&head).expect("a head is live").deliver_at_ms;
                assert!(self.heads.remove(&(due, head)), "message {head} heads its key but not the heads");
            }
            self.heads.insert((header.deliver_at_ms, seq));
        }
        self.live.insert(seq, header);
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Header> {
        let header = self.live.remove(&seq)?;
        let was_head = self.heads.remove(&(header.deliver_at_ms, seq));
        self.later.remove(&(header.deliver_at_ms, seq));
        let listed = self.by_key.remove(&(header.key.clone(), seq));
        assert!(listed, "message {seq} was live but not listed under its key");
        assert!(header.bytes <= self.bytes, "the backlog counts fewer bytes than message {seq} has");
        self.bytes -= header.bytes;
        if was_head && let Some(next) = self.head_of(&header.key) {
            let due = self.live.get(&next).expect("by_key lists only live messages").deliver_at_ms;
            self.heads.insert((due, next));
        }
        Some(header)
    }

    fn head_of(&self, key: &Bytes) -> Option<u64> {
        let (found, seq) = self.by_key.range((key.clone(), 0)..).next()?;
        (found == key).then_some(*seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_share_their_end_share_their_memory() {
        for (key, dedup_id) in [("packet", "user/packet"), ("same", "same"), ("k", "id"), ("longer", "id")] {
            let key = Bytes::from(key);
            let dedup_id = Bytes::from(dedup_id);
            let message = Queued { key: key.clone(), dedup_id: dedup_id.clone(), ..Queued::default() };
            let header = Header::from(&message);
            assert_eq!((&header.key, &header.dedup_id), (&key, &dedup_id));
            let shared = dedup_id.ends_with(&key);
            assert_eq!(header.dedup_id.as_ptr_range().end == header.key.as_ptr_range().end, shared);
        }
    }
}
