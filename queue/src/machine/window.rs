//! Bounds a partition's memory: only its oldest live messages are indexed, and the others wait on disk.
//!
//! ```text
//!   seq ->   | backlog: indexed, deliverable | tail: untouched batches, on disk only |
//!                        acks empty it   <---   a batch at a time
//! ```
//!
//! A key keeps its order, because every indexed message is older than the tail. The tail waits while the window is
//! full, even if all messages in the window are delayed.
//!
//! Invariant: a command finds every message that it names indexed, whatever the window of the leader was.

use bytes::Bytes;
use replica::engine::{EngineError, View, scan};
use replica::machine::Txn;

use super::batches::Batches;
use super::{BatchCache, QueueMachine};
use crate::backlog::{Backlog, Header};
use crate::limits::WINDOW_MESSAGES;
use crate::table;
use crate::wire::pb::{Queued, Tally};

impl QueueMachine {
    pub(super) fn load(view: &dyn View) -> Result<QueueMachine, EngineError> {
        QueueMachine::load_window(view, WINDOW_MESSAGES)
    }

    pub(super) fn load_window(view: &dyn View, window_messages: u64) -> Result<QueueMachine, EngineError> {
        let tally = table::read_tally(view)?;
        let tail = Batches::find_tail(view, tally.accepted)?;
        let mut backlog = Backlog::default();
        let mut insert = |message: &Queued| {
            if backlog.get(message.seq).is_some() || tail.contains(message.seq) {
                return Err(EngineError::Corrupt(format!("queued message {} is stored twice", message.seq)));
            }
            backlog.insert(message.seq, Header::from(message));
            Ok(())
        };
        scan(view, &table::live_key(0), &table::dead_key(0), |key, value| {
            insert(&table::read_message(key, Bytes::copy_from_slice(value))?)?;
            Ok(true)
        })?;
        let batches = Batches::load(view, tail.first().unwrap_or(u64::MAX), insert)?;
        let mut machine = QueueMachine { tally, backlog, batches, tail, window_messages };
        if !machine.matches_tally() || !tally.conserves() {
            let count = machine.backlog.len() + machine.tail.len();
            let bytes = machine.backlog.bytes() + machine.tail.bytes();
            let Tally { accepted, live, live_bytes, dead, acked, .. } = tally;
            return Err(EngineError::Corrupt(format!(
                "the partition holds {count} live messages with {bytes} bytes, but its counters say {live} \
                 with {live_bytes} bytes ({accepted} accepted, {acked} acked, {dead} dead)"
            )));
        }
        machine.fill_window(view)?;
        Ok(machine)
    }

    pub(super) fn matches_tally(&self) -> bool {
        self.tally.live == self.backlog.len() + self.tail.len()
            && self.tally.live_bytes == self.backlog.bytes() + self.tail.bytes()
    }

    /// Returns true if the message with this number is live.
    pub(super) fn holds(&self, seq: u64) -> bool {
        self.backlog.get(seq).is_some() || self.tail.contains(seq)
    }

    /// Counts the live messages whose keys begin with `prefix`.
    pub(crate) fn count_keys(&self, view: &dyn View, prefix: &Bytes) -> Result<u64, EngineError> {
        let mut count = self.backlog.count_keys(prefix);
        if let Some(in_tail) = self.tail.count_keys(prefix) {
            return Ok(count + in_tail);
        }
        let mut cache = BatchCache::default();
        for seq in self.tail.numbers_from(0) {
            count += u64::from(self.live(view, seq, &mut cache)?.key.starts_with(prefix));
        }
        Ok(count)
    }

    /// Makes the message that was accepted last live, in a batch.
    pub(super) fn push_to_batch(&mut self, txn: &mut Txn<'_>, message: &Queued) {
        self.count_live(message);
        // A batch is indexed whole or not at all.
        let is_full = self.backlog.len() >= self.window_messages && !self.batches.has_open();
        let joins_tail = is_full || self.tail.len() > 0;
        let first = self.batches.push(txn, message);
        if joins_tail {
            self.tail.push_back(message);
        } else {
            self.batches.index(first, 1);
            self.backlog.insert(message.seq, Header::from(message));
        }
    }

    pub(super) fn fill_window(&mut self, view: &dyn View) -> Result<(), EngineError> {
        while self.backlog.len() < self.window_messages
            && let Some(first) = self.tail.first()
        {
            self.index_batch(view, first)?;
        }
        Ok(())
    }

    /// Indexes the tail up to the message with this number, if that is in the tail.
    pub(super) fn index_through(&mut self, view: &dyn View, seq: u64) -> Result<(), EngineError> {
        while self.tail.contains(seq)
            && let Some(first) = self.tail.first()
        {
            self.index_batch(view, first)?;
        }
        Ok(())
    }

    fn index_batch(&mut self, view: &dyn View, first: u64) -> Result<(), EngineError> {
        let messages = self.batches.read_whole(view, first)?;
        self.batches.index(first, messages.len());
        for message in &messages {
            self.tail.pop_front(message);
            self.backlog.insert(message.seq, Header::from(message));
        }
        Ok(())
    }
}
