//! Stores the messages that one entry accepts as one record.
//!
//! A batch is written once and never changed. A message leaves it when it is acked, or when it fails and gets a
//! record of its own. Usually all leave in one entry, which deletes the batch. Otherwise a small second record,
//! the remainder, says which are left. So an ack neither reads nor rewrites a body.
//!
//! Invariant: between two entries, every stored batch holds a live message, and has a remainder exactly if another
//! message has left it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use replica::codec::store;
use replica::engine::{EngineError, View, scan};
use replica::machine::Txn;

use super::tail::Tail;
use crate::table;
use crate::wire::pb::{Batch, Queued, Remainder};

/// Maximum bytes of a batch with several messages, because reading one message fetches them all. A larger entry
/// makes several batches. It is part of the feature level: all members must cut at the same message.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 10;

/// The index of a partition's batches. A batch is named by the number of its first message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Batches {
    /// For each message of each batch before the tail, whether the batch still holds it.
    holds: BTreeMap<u64, Vec<bool>>,
    open: Option<OpenBatch>,
    /// The batches that messages have left in this entry, each with whether it has a stored remainder.
    shrunk: BTreeMap<u64, bool>,
}

/// The batch that the current entry is filling. It is not written yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OpenBatch {
    first: u64,
    messages: Vec<Bytes>,
    bytes: usize,
}

impl Batches {
    /// Returns the longest tail that the stored batches allow. `accepted` is the number of the last message.
    pub(super) fn find_tail(view: &dyn View, accepted: u64) -> Result<Tail, EngineError> {
        let last_shrunk = last_record(view, table::remainder_key, u64::MAX)?;
        let from = last_shrunk.map_or(0, |(first, _)| first.saturating_add(1));
        let mut tail = Tail::default();
        scan(view, &table::batch_key(from), &table::batch_key(u64::MAX), |key, stored| {
            let first = table::read_number(key)?;
            if !tail.continues_with(first) {
                tail = Tail::default();
            }
            for message in decode_all(first, &read_batch(Bytes::copy_from_slice(stored))?)? {
                tail.push_back(&message);
            }
            Ok(true)
        })?;
        Ok(if tail.continues_with(accepted.saturating_add(1)) { tail } else { Tail::default() })
    }

    /// Builds the index of the batches before number `end`, and shows `visit` every message that they hold.
    pub(super) fn load(
        view: &dyn View,
        end: u64,
        mut visit: impl FnMut(&Queued) -> Result<(), EngineError>,
    ) -> Result<Batches, EngineError> {
        let mut remainders = BTreeMap::new();
        scan(view, &table::remainder_key(0), &table::remainder_key(u64::MAX), |key, stored| {
            let remainder: Remainder =
                table::read("the remainder of a batch", Bytes::copy_from_slice(stored))?;
            remainders.insert(table::read_number(key)?, remainder.holds);
            Ok(true)
        })?;
        let mut batches = Batches::default();
        scan(view, &table::batch_key(0), &table::batch_key(end), |key, stored| {
            let first = table::read_number(key)?;
            let messages = read_batch(Bytes::copy_from_slice(stored))?;
            let holds = remainders.remove(&first).unwrap_or_else(|| vec![true; messages.len()]);
            if holds.len() != messages.len() {
                return Err(stray_remainder(first));
            }
            for (seq, _) in (first..u64::MAX).zip(&holds).filter(|(_, is_held)| **is_held) {
                visit(&decode_message(first, &messages, seq)?)?;
            }
            batches.holds.insert(first, holds);
            Ok(true)
        })?;
        match remainders.pop_first() {
            Some((first, _)) => Err(stray_remainder(first)),
            None => Ok(batches),
        }
    }

    /// Stores the message that was accepted last, without indexing it. Returns the name of its batch.
    pub(super) fn push(&mut self, txn: &mut Txn<'_>, message: &Queued) -> u64 {
        let encoded = Bytes::from(message.encode_to_vec());
        if self.open.as_ref().is_some_and(|open| open.bytes + encoded.len() > RECORD_BYTES_MAX) {
            self.write_open(txn);
        }
        let open = self.open.get_or_insert_with(|| OpenBatch { first: message.seq, ..OpenBatch::default() });
        assert_eq!(place_of(open.first, message.seq), open.messages.len(), "a batch has consecutive numbers");
        open.bytes += encoded.len();
        open.messages.push(encoded);
        open.first
    }

    /// Indexes the next `count` messages of a batch.
    pub(super) fn index(&mut self, first: u64, count: usize) {
        self.holds.entry(first).or_default().extend(std::iter::repeat_n(true, count));
    }

    pub(super) fn has_open(&self) -> bool {
        self.open.is_some()
    }

    /// Reads all messages of a batch.
    pub(super) fn read_whole(&self, view: &dyn View, first: u64) -> Result<Vec<Queued>, EngineError> {
        if let Some(open) = self.open.as_ref().filter(|open| open.first == first) {
            return decode_all(first, &open.messages);
        }
        let stored = view.get_uncached(&table::batch_key(first))?.ok_or_else(|| missing(first))?;
        decode_all(first, &read_batch(stored)?)
    }

    /// Takes a message out of its batch. Returns false if no batch holds it.
    pub(super) fn remove(&mut self, seq: u64) -> bool {
        let Some(first) = self.holder_of(seq) else { return false };
        let holds = self.holds.get_mut(&first).expect("it was found above");
        self.shrunk.entry(first).or_insert_with(|| holds.contains(&false));
        holds[place_of(first, seq)] = false;
        true
    }

    /// Writes what the entry has added and removed.
    pub(super) fn end_entry(&mut self, txn: &mut Txn<'_>) {
        self.write_open(txn);
        for (first, has_remainder) in std::mem::take(&mut self.shrunk) {
            let holds = &self.holds[&first];
            if holds.contains(&true) {
                txn.put(table::remainder_key(first), store(&Remainder { holds: holds.clone() }));
                continue;
            }
            self.holds.remove(&first);
            txn.delete(table::batch_key(first));
            if has_remainder {
                txn.delete(table::remainder_key(first));
            }
        }
    }

    /// Reads a live message, from its batch or from its own record.
    pub(super) fn read(
        &self,
        view: &dyn View,
        seq: u64,
        cache: &mut BatchCache,
    ) -> Result<Queued, EngineError> {
        let Some(first) = self.holder_of(seq) else {
            let key = table::live_key(seq);
            let stored = view.get(&key)?.ok_or_else(|| missing(seq))?;
            return table::read_message(&key, stored);
        };
        if let Some(open) = self.open.as_ref().filter(|open| open.first == first) {
            return decode_message(first, &open.messages, seq);
        }
        if cache.first != Some(first) {
            let stored = view.get(&table::batch_key(first))?.ok_or_else(|| missing(seq))?;
            *cache = BatchCache { first: Some(first), messages: read_batch(stored)? };
        }
        decode_message(first, &cache.messages, seq)
    }

    fn write_open(&mut self, txn: &mut Txn<'_>) {
        if let Some(OpenBatch { first, messages, .. }) = self.open.take() {
            txn.put(table::batch_key(first), store(&Batch { messages }));
        }
    }

    fn holder_of(&self, seq: u64) -> Option<u64> {
        let (&first, holds) = self.holds.range(..=seq).next_back()?;
        holds.get(place_of(first, seq))?.then_some(first)
    }
}

/// The batch that a call has read last, so that consecutive messages share one lookup.
#[derive(Default)]
pub(crate) struct BatchCache {
    first: Option<u64>,
    messages: Vec<Bytes>,
}

/// Reads a message from a written batch that is not indexed.
pub(super) fn read_unindexed(
    view: &dyn View,
    seq: u64,
    cache: &mut BatchCache,
) -> Result<Queued, EngineError> {
    let is_in_cache = |first: &u64| *first <= seq && place_of(*first, seq) < cache.messages.len();
    if let Some(first) = cache.first.filter(is_in_cache) {
        return decode_message(first, &cache.messages, seq);
    }
    let (first, stored) = last_record(view, table::batch_key, seq + 1)?.ok_or_else(|| missing(seq))?;
    *cache = BatchCache { first: Some(first), messages: read_batch(stored)? };
    decode_message(first, &cache.messages, seq)
}

/// Returns the number and value of a table's last record before number `end`.
fn last_record(
    view: &dyn View,
    key_of: fn(u64) -> Vec<u8>,
    end: u64,
) -> Result<Option<(u64, Bytes)>, EngineError> {
    let mut last = None;
    view.scan(&key_of(0), &key_of(end), true, &mut |key, stored| {
        last = Some(table::read_number(key).map(|number| (number, Bytes::copy_from_slice(stored))));
        ControlFlow::Break(())
    })?;
    last.transpose()
}

fn decode_all(first: u64, messages: &[Bytes]) -> Result<Vec<Queued>, EngineError> {
    if messages.is_empty() {
        return Err(missing(first));
    }
    (first..u64::MAX).take(messages.len()).map(|seq| decode_message(first, messages, seq)).collect()
}

fn place_of(first: u64, seq: u64) -> usize {
    usize::try_from(seq - first).unwrap_or(usize::MAX)
}

fn read_batch(stored: Bytes) -> Result<Vec<Bytes>, EngineError> {
    table::read("a batch of messages", stored).map(|batch: Batch| batch.messages)
}

fn decode_message(first: u64, messages: &[Bytes], seq: u64) -> Result<Queued, EngineError> {
    let encoded = messages.get(place_of(first, seq)).ok_or_else(|| missing(seq))?;
    match Queued::decode(encoded.clone()) {
        Ok(message) if message.seq == seq => Ok(message),
        Ok(_) => Err(missing(seq)),
        Err(error) => Err(EngineError::Corrupt(format!("queued message {seq}: {error}"))),
    }
}

fn missing(seq: u64) -> EngineError {
    EngineError::Corrupt(format!("queued message {seq} is live, but is not stored in its place"))
}

fn stray_remainder(first: u64) -> EngineError {
    EngineError::Corrupt(format!("the remainder from queued message {first} on matches no batch"))
}
