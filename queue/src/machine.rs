//! The replicated state machine of one partition. It accepts, settles, dead-letters, redrives and purges
//! messages.
//!
//! ```text
//!                enqueue               ack
//!     (dedup, caps) ------->  live  ------------> tombstone
//!                             |    ^                  ^
//!      return, worn out       v    |  redrive         | purge
//!                              dead ------------------'
//! ```
//!
//! Leases exist only in the leader's memory. A command that settles a message names its lease, and is refused
//! unless the leadership that granted the lease also proposed the entry. So a deposed leader cannot settle a
//! message that its successor has leased to another consumer.
//!
//! From the command `BeginBatches` on, messages are stored in `batches` and their `acks` in ranges. No answer
//! depends on that.
//!
//! Only a window of the oldest live messages is indexed in memory. The others wait on disk, in the `tail`. No answer
//! depends on the window either, so members may differ in it.
//!
//! Invariants: `live + dead + acked = accepted`. Until a route is forgotten (`forget`), it accepts each dedup
//! id once, and no more messages than their caps allow. A duplicate is not counted again.
//! All durable data is in the key space (`table`), and the cache holds what `restore` would find in it.
//! The content of a command never makes applying it fail.

use bytes::Bytes;
use prost::Message;
use replica::codec::{load, store};
use replica::engine::{EngineError, View, scan};
use replica::machine::{At, Machine, Txn};
use world::mutant::{Mutant, armed};

use self::acks::RangeWriter;
pub(crate) use self::batches::BatchCache;
use self::batches::Batches;
use self::page::Page;
use self::tail::Tail;
use crate::api::NewMessage;
use crate::backlog::{Backlog, Header};
use crate::limits::{PURGE_LEN_MAX, WINDOW_MESSAGES, check_message, cut_reason};
use crate::partitioner::partition_of;
use crate::receipt::{LeadershipEpoch, LeaseId, Receipt};
use crate::table;
use crate::wire::pb::command::Change;
use crate::wire::pb::enqueue_result::Outcome;
use crate::wire::pb::reply::Kind;
use crate::wire::pb::{
    Accepted, Command, Duplicate, EnqueueReply, EnqueueRequest, Known, PurgeReply, Queued, RedriveReply,
    RedriveRequest, Reply, Return, Route, Settled, Tally,
};

mod acks;
mod batches;
mod forget;
pub mod import;
mod packed_route;
mod page;
mod route;
mod tail;
mod window;

/// The encoded command `BeginBatches`. It has no fields, so its level is told without decoding any command.
pub(crate) const BEGIN_BATCHES: &[u8] = b"\x01\x3a\x00";
const BATCHES_LEVEL: u32 = 1;

const _: () = assert!(BATCHES_LEVEL <= replica::codec::LEVEL);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueMachine {
    tally: Tally,
    backlog: Backlog,
    batches: Batches,
    tail: Tail,
    /// Size of the backlog from which new messages join the tail.
    window_messages: u64,
}

impl Default for QueueMachine {
    fn default() -> QueueMachine {
        QueueMachine::with_window(WINDOW_MESSAGES)
    }
}

impl Machine for QueueMachine {
    type Command = Change;

    fn restore(&mut self, view: &dyn View) -> Result<(), EngineError> {
        *self = QueueMachine::load_window(view, self.window_messages)?;
        Ok(())
    }

    fn decode(command: &Bytes) -> Result<Change, String> {
        let command: Command = load(command.clone()).map_err(|error| error.to_string())?;
        command.change.ok_or_else(|| "the kind of the command is not known".to_owned())
    }

    fn level(command: &Bytes) -> u32 {
        if command[..] == *BEGIN_BATCHES { BATCHES_LEVEL } else { 0 }
    }

    fn takes_long(change: &Change) -> bool {
        matches!(change, Change::Forget(_))
    }

    fn refusal(reason: &str) -> Bytes {
        Reply { kind: Some(Kind::Refused(reason.to_owned())) }.encode_to_vec().into()
    }

    fn carry_out(&mut self, txn: &mut Txn<'_>, at: At, change: Change) -> Result<Bytes, EngineError> {
        let before = self.tally;
        let reply = self.run(txn, at, change)?;
        if !matches!(reply, Kind::Refused(_)) {
            self.tally.as_of_ms = self.tally.as_of_ms.max(at.now.0);
        }
        assert!(self.tally.conserves(), "messages appeared or vanished: {:?}", self.tally);
        assert!(self.matches_tally(), "the live messages and their counts differ");
        if self.tally != before {
            txn.put(table::tally_key(), table::store_tally(&self.tally));
        }
        Ok(Reply { kind: Some(reply) }.encode_to_vec().into())
    }

    fn end_entry(&mut self, txn: &mut Txn<'_>) -> Result<(), EngineError> {
        self.batches.end_entry(txn);
        self.fill_window(txn)
    }
}

impl QueueMachine {
    pub fn new() -> QueueMachine {
        QueueMachine::default()
    }

    /// Creates a machine that indexes about this many live messages in memory.
    pub fn with_window(window_messages: u64) -> QueueMachine {
        assert!(window_messages > 0, "only an indexed message can be delivered");
        QueueMachine {
            tally: Tally::default(),
            backlog: Backlog::default(),
            batches: Batches::default(),
            tail: Tail::default(),
            window_messages,
        }
    }

    /// Returns the number of partitions by which a partition's messages were routed; `None` before its first message.
    pub fn partitions_of(view: &dyn View) -> Result<Option<u32>, EngineError> {
        Ok(Some(table::read_tally(view)?.partitions).filter(|partitions| *partitions != 0))
    }

    pub(crate) fn tally(&self) -> &Tally {
        &self.tally
    }

    pub(crate) fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Returns the lease under which a message was acked.
    pub(crate) fn acked_under(view: &dyn View, seq: u64) -> Result<Option<LeaseId>, EngineError> {
        acks::lease_of(view, seq)
    }

    /// Returns the outcome of a message that would change nothing, because its id is known or a cap is
    /// reached. Later entries cannot change that outcome, except that a capped id may be accepted under a
    /// higher limit.
    pub(crate) fn settled(view: &dyn View, message: &NewMessage) -> Result<Option<Outcome>, EngineError> {
        Ok(verdict(view, message)?.err())
    }

    /// Reads a live message.
    pub(crate) fn live(
        &self,
        view: &dyn View,
        seq: u64,
        cache: &mut BatchCache,
    ) -> Result<Queued, EngineError> {
        if self.tail.contains(seq) {
            return batches::read_unindexed(view, seq, cache);
        }
        self.batches.read(view, seq, cache)
    }

    /// Returns a message that is live or dead; `None` once it is acked.
    pub(crate) fn unsettled(
        &self,
        view: &dyn View,
        seq: u64,
        cache: &mut BatchCache,
    ) -> Result<Option<Queued>, EngineError> {
        if self.holds(seq) {
            return self.live(view, seq, cache).map(Some);
        }
        let key = table::dead_key(seq);
        view.get(&key)?.map(|letter| table::read_message(&key, letter)).transpose()
    }

    /// Returns a [`Page`] of the live messages from number `from` on.
    pub(crate) fn live_page(
        &self,
        view: &dyn View,
        from: u64,
        most: u32,
    ) -> Result<Vec<Queued>, EngineError> {
        let mut page = Page::new(most);
        let mut cache = BatchCache::default();
        for seq in self.backlog.numbers_from(from).chain(self.tail.numbers_from(from)) {
            page.push(self.live(view, seq, &mut cache)?);
            if page.is_full() {
                break;
            }
        }
        Ok(page.messages)
    }

    /// Returns a [`Page`] of the dead letters with `from <= seq < to`.
    pub(crate) fn dead_page(
        view: &dyn View,
        from: u64,
        to: u64,
        most: u32,
    ) -> Result<Vec<Queued>, EngineError> {
        let mut page = Page::new(most);
        scan(view, &table::dead_key(from), &table::dead_key(to), |key, value| {
            page.push(table::read_message(key, Bytes::copy_from_slice(value))?);
            Ok(!page.is_full())
        })?;
        Ok(page.messages)
    }

    fn run(&mut self, txn: &mut Txn<'_>, at: At, change: Change) -> Result<Kind, EngineError> {
        let done: Result<Vec<bool>, EngineError> = match change {
            Change::Enqueue(request) => return self.enqueue(txn, at, request),
            Change::Redrive(request) => return self.redrive(txn, at, &request),
            Change::Purge(request) => return self.purge(txn, request.seqs),
            Change::Forget(request) => {
                return forget::run(txn, &request, |view, seq| self.is_settled(view, seq));
            }
            Change::BeginBatches(_) => {
                self.tally.stores_batches = true;
                Ok(Vec::new())
            }
            Change::Ack(acks) => self.ack_all(txn, at, &acks.receipts),
            Change::GiveBack(back) => {
                let mut cache = BatchCache::default();
                back.returns.into_iter().map(|back| self.give_back(txn, at, back, &mut cache)).collect()
            }
        };
        Ok(Kind::Settled(Settled { done: done? }))
    }

    fn enqueue(&mut self, txn: &mut Txn<'_>, at: At, request: EnqueueRequest) -> Result<Kind, EngineError> {
        // All or nothing: the leader checked every message, so this is another program's command.
        let bad = request.messages.iter().find_map(|message| check_message(message).err());
        if let Some(reason) = bad.or_else(|| self.check_place(&request).err()) {
            return Ok(Kind::Refused(reason));
        }
        self.tally.partitions = request.partitions;
        let mut results = Vec::with_capacity(request.messages.len());
        for message in request.messages {
            let outcome = match verdict(txn, &message)? {
                Ok(route) => {
                    self.accept(txn, at, message, route);
                    Outcome::Accepted(Accepted {})
                }
                Err(outcome) => {
                    self.tally.duplicates += u64::from(matches!(outcome, Outcome::Duplicate(_)));
                    outcome
                }
            };
            results.push(outcome.into());
        }
        Ok(Kind::Enqueued(EnqueueReply { results }))
    }

    /// Checks that messages were sent to the right partition. Any other would not know their ids and counts.
    fn check_place(&self, request: &EnqueueRequest) -> Result<(), String> {
        let known = self.tally.partitions;
        let named = request.partitions;
        if named == 0 || (known != 0 && known != named) {
            return Err(format!(
                "the queue has {known} partitions, but the sender is configured for {named}"
            ));
        }
        let astray = |message: &&NewMessage| partition_of(&message.route, named) != request.partition;
        match request.messages.iter().find(astray) {
            Some(_) => Err(format!("a message does not belong to partition {}", request.partition)),
            None => Ok(()),
        }
    }

    /// Accepts a message that is counted in `known`.
    fn accept(&mut self, txn: &mut Txn<'_>, at: At, message: NewMessage, known: Route) {
        let NewMessage { route, key, dedup_id, body, delay_ms, caps } = message;
        self.tally.accepted += 1;
        let seq = self.tally.accepted;
        known.remember(txn, &self.tally, &route, Known { seq, dedup_id: dedup_id.clone() }, !caps.is_empty());
        let enqueued_ms = at.now.0;
        let deliver_at_ms = at.now.0.saturating_add(delay_ms);
        let fresh = Queued { seq, key, dedup_id, body, enqueued_ms, deliver_at_ms, ..Queued::default() };
        if self.tally.stores_batches {
            self.push_to_batch(txn, &fresh);
        } else {
            self.insert_live(txn, &fresh);
        }
    }

    fn ack_all(&mut self, txn: &mut Txn<'_>, at: At, receipts: &[Receipt]) -> Result<Vec<bool>, EngineError> {
        let mut ranges = RangeWriter::default();
        let done = receipts.iter().map(|receipt| self.ack(txn, at, receipt, &mut ranges)).collect();
        ranges.flush(txn);
        if armed(Mutant::RangeAckedPastFailure) {
            self.ack_failures_between(txn, receipts);
        }
        done
    }

    /// Does what the mutant describes: takes the first and the last receipt for the ends of one range.
    fn ack_failures_between(&mut self, txn: &mut Txn<'_>, receipts: &[Receipt]) {
        let [first, .., last] = receipts else { return };
        for seq in first.seq..last.seq {
            if self.backlog.get(seq).is_some_and(|header| header.attempts > 0) {
                self.remove_live(txn, seq);
                self.tally.acked += 1;
            }
        }
    }

    fn ack(
        &mut self,
        txn: &mut Txn<'_>,
        at: At,
        receipt: &Receipt,
        ranges: &mut RangeWriter,
    ) -> Result<bool, EngineError> {
        let lease = receipt.lease_id();
        self.index_through(txn, receipt.seq)?;
        if !self.is_live(receipt) {
            // This very command may have acked it.
            ranges.flush(txn);
            return Ok(QueueMachine::acked_under(txn, receipt.seq)? == Some(lease));
        }
        if !lease.is_under(epoch_of(at)) && !armed(Mutant::LeaseNotFenced) {
            return Ok(false);
        }
        self.remove_live(txn, receipt.seq);
        self.tally.acked += 1;
        if self.tally.stores_batches {
            ranges.push(txn, receipt.seq, lease);
        } else {
            txn.put(table::acked_key(receipt.seq), store(&lease));
        }
        Ok(true)
    }

    /// Returns whether the message went back or to the dead letters under this lease.
    fn give_back(
        &mut self,
        txn: &mut Txn<'_>,
        at: At,
        back: Return,
        cache: &mut BatchCache,
    ) -> Result<bool, EngineError> {
        let receipt = back.receipt.unwrap_or_default();
        self.index_through(txn, receipt.seq)?;
        if !self.is_live(&receipt) || !receipt.lease_id().is_under(epoch_of(at)) {
            return Ok(false);
        }
        let message = Queued { attempts: back.attempts, ..self.live(txn, receipt.seq, cache)? };
        self.remove_live(txn, message.seq);
        if back.dead {
            self.tally.dead += 1;
            let reason = cut_reason(&back.reason).to_owned();
            let letter = Queued { dead_ms: at.now.0, reason, ..message };
            if !armed(Mutant::DeadLetterDropped) {
                txn.put(table::dead_key(letter.seq), store(&letter));
            }
        } else {
            let deliver_at_ms = at.now.0.saturating_add(back.delay_ms);
            self.insert_live(txn, &Queued { deliver_at_ms, ..message });
        }
        Ok(true)
    }

    fn redrive(&mut self, txn: &mut Txn<'_>, at: At, request: &RedriveRequest) -> Result<Kind, EngineError> {
        let letters = QueueMachine::dead_page(txn, request.from, request.to, request.most)?;
        let count = u32::try_from(letters.len()).expect("a page is bounded");
        let next = letters.last().map(|letter| letter.seq + 1);
        for letter in letters {
            txn.delete(table::dead_key(letter.seq));
            self.tally.dead -= 1;
            let attempts = 0;
            let deliver_at_ms = at.now.0;
            let dead_ms = 0;
            let reason = String::new();
            self.insert_live(txn, &Queued { attempts, deliver_at_ms, dead_ms, reason, ..letter });
        }
        Ok(Kind::Redriven(RedriveReply { count, next }))
    }

    fn purge(&mut self, txn: &mut Txn<'_>, named: Vec<u64>) -> Result<Kind, EngineError> {
        if PURGE_LEN_MAX < named.len() {
            return Ok(Kind::Refused(format!("a purge can name at most {PURGE_LEN_MAX} dead letters")));
        }
        let mut seqs = Vec::new();
        for seq in named {
            if txn.get(&table::dead_key(seq))?.is_some() {
                txn.delete(table::dead_key(seq));
                // No leadership gives this lease.
                txn.put(table::acked_key(seq), store(&LeaseId::default()));
                self.tally.dead -= 1;
                self.tally.acked += 1;
                seqs.push(seq);
            }
        }
        Ok(Kind::Purged(PurgeReply { seqs }))
    }

    fn is_settled(&self, view: &dyn View, seq: u64) -> Result<bool, EngineError> {
        let is_dead = 0 < self.tally.dead && view.get(&table::dead_key(seq))?.is_some();
        Ok(!is_dead && !self.holds(seq))
    }

    fn is_live(&self, receipt: &Receipt) -> bool {
        self.backlog.get(receipt.seq).is_some_and(|header| header.dedup_id == receipt.dedup_id)
    }

    /// Makes a message live, in a record of its own.
    fn insert_live(&mut self, txn: &mut Txn<'_>, message: &Queued) {
        self.count_live(message);
        self.backlog.insert(message.seq, Header::from(message));
        txn.put(table::live_key(message.seq), store(message));
    }

    fn count_live(&mut self, message: &Queued) {
        let seq = message.seq;
        assert!(seq <= self.tally.accepted, "message {seq} has a number that was not given yet");
        self.tally.live += 1;
        self.tally.live_bytes += message.bytes();
    }

    fn remove_live(&mut self, txn: &mut Txn<'_>, seq: u64) {
        let header = self.backlog.remove(seq).expect("callers checked that the message is live");
        assert!(self.tally.live > 0, "fewer than none are live");
        assert!(self.tally.live_bytes >= header.bytes, "fewer than none are live");
        self.tally.live -= 1;
        self.tally.live_bytes -= header.bytes;
        let was_in_batch = self.batches.remove(seq);
        if !was_in_batch {
            txn.delete(table::live_key(seq));
        }
    }
}

fn epoch_of(at: At) -> LeadershipEpoch {
    LeadershipEpoch { term: at.term, node: at.leader }
}

/// Returns the route with the message counted, or the outcome of one that would change nothing.
fn verdict(view: &dyn View, message: &NewMessage) -> Result<Result<Route, Outcome>, EngineError> {
    let mut route = Route::read(view, &message.route)?;
    // First of all: a repetition is never over a cap, and never counted.
    let known = route.known(view, &message.route, &message.dedup_id)?;
    if let Some(Known { seq, .. }) = known.filter(|_| !armed(Mutant::DedupSkipped)) {
        // Bodies stay out of replies, so that a reply is small: the leader adds what is wanted.
        return Ok(Err(Outcome::Duplicate(Duplicate { body: None, seq })));
    }
    if armed(Mutant::LimitIgnored) {
        return Ok(Ok(route));
    }
    let counted = route.count(&message.caps).map_err(|cap| Outcome::Capped(cap.clone()));
    Ok(counted.map(|()| route))
}

#[cfg(test)]
mod tests;
