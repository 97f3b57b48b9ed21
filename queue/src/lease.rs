//! The leader's lease table for one partition.
//!
//! ```text
//!                 grant                     begin                finish(Applied)
//!   due head  ------------->  held  ------------->  settling  -------------> gone from the table
//!    ^   |                    ^ |  ^                    |
//!    |   +-- to be recorded --+ |  +--------------------+ not proposed, unknown
//!    | finish(Applied)          | runs out
//!    |                          v
//!    +------ counted <------ lapsed
//! ```
//!
//! A lease in `settling` has a command in the log or on its way there. It cannot expire, because its ack may
//! still be applied while a second consumer holds the message. If the outcome stays unknown, the lease is
//! held for a further [`UNKNOWN_GRACE`]. Within one term, the entry is applied long before that.
//!
//! **What counts as a failure.** A nack that blames the message counts. So does a delivery that is never
//! answered, because handling the message may have crashed the consumer, or the leader too. An excused nack
//! does not count, and neither does an answer that arrived but could not be applied: both show that the
//! consumer is healthy. A delivery that was withheld because the outcome of its record is unknown does not
//! count either, and the record is reverted. A lapsed lease is counted in the log before its message is
//! delivered again, so a leader without a quorum counts none.
//!
//! **No leader forgets a delivery** (docs/design/queue.md). Before a consumer gets a message, the delivery is
//! recorded in the log, where it counts as a failure until the consumer answers. The exception is the first
//! delivery by the leadership that accepted the message, which for most messages is the only delivery. A
//! later leader therefore counts one failure for every message that it finds with none.
//!
//! Invariant: at most one message per key is in flight, and no message is held twice. A table belongs to one
//! leadership and is never passed to another. Losing it causes redelivery, never loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use world::UnixMs;
use world::mutant::{Mutant, armed};
use world::net::Source;

use crate::backlog::Backlog;
use crate::limits::{BATCH_BYTES_MAX, PartitionConfig};
use crate::receipt::{LeadershipEpoch, LeaseId};

/// Time for which a lease stays with its holder after the outcome of its ack or nack became unknown.
pub(crate) const UNKNOWN_GRACE: Duration = Duration::from_secs(30);

/// The two clock readings that leases depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// The log's clock: decides whether a message is due.
    pub(crate) now: UnixMs,
    /// The leader's uptime: decides whether a lease has expired, so that a wall clock jump expires none.
    pub(crate) uptime: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Granted {
    pub(crate) seq: u64,
    pub(crate) lease: LeaseId,
    /// Failures so far, and this delivery.
    pub(crate) attempts: u32,
    /// True if the delivery has to be in the log before anybody gets the message: the lease begins with
    /// [`LeaseTable::finish`].
    pub(crate) to_record: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finish {
    /// Applied: the message is done, dead, returned, or was not there; or its delivery is recorded.
    Applied,
    /// Never proposed: the lease goes on as before.
    NotProposed,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LeaseError {
    /// It expired, was settled, or belongs to another leadership.
    #[error("the lease is no longer held")]
    NotHeld,
    /// The receipt was given to another consumer, or to nobody.
    #[error("the receipt does not belong to this consumer")]
    Foreign,
    /// An ack or nack of it is on its way; its outcome decides.
    #[error("an earlier ack or nack of this lease is still under way")]
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoRoom {
    #[error("the caller holds {0} messages of the partition, the maximum for one address; ack or nack some")]
    Caller(usize),
    #[error("the partition has reached its maximum of {0} messages in flight")]
    Partition(usize),
}

/// State of a delivery in the log, which counts it as a failure until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Record {
    None,
    /// Not yet, and nobody has the message. The lease will be this long.
    Awaited(Duration),
    Kept,
}

#[derive(Debug)]
struct Held {
    number: u64,
    caller: Source,
    expires: Duration,
    attempts: u32,
    key: Bytes,
    record: Record,
    settling: bool,
    /// Its holder acked or nacked it, whatever came of that.
    answered: bool,
}

pub(crate) struct LeaseTable {
    epoch: LeadershipEpoch,
    accepted_before: u64,
    config: PartitionConfig,
    last_number: u64,
    held: BTreeMap<u64, Held>,
    callers: BTreeMap<Source, usize>,
    keys: BTreeSet<Bytes>,
    expiries: BTreeSet<(Duration, u64)>,
    /// Leases that ran out unanswered; the failure is not in the log yet.
    lapsed: BTreeSet<u64>,
    /// Name of the last pause, and its end.
    pause: Option<(u64, Duration)>,
}

impl LeaseTable {
    /// Creates an empty table. Earlier leaderships accepted the messages up to number `accepted_before`.
    pub(crate) fn new(epoch: LeadershipEpoch, accepted_before: u64, config: PartitionConfig) -> LeaseTable {
        let in_flight_max = config.in_flight_max.min(config.in_flight_per_caller_max);
        assert!(in_flight_max > 0, "something must be allowed in flight");
        assert!(config.attempts_max > 0, "a message is delivered once at least");
        LeaseTable {
            epoch,
            accepted_before,
            config,
            last_number: 0,
            held: BTreeMap::new(),
            callers: BTreeMap::new(),
            keys: BTreeSet::new(),
            expiries: BTreeSet::new(),
            lapsed: BTreeSet::new(),
            pause: None,
        }
    }

    pub(crate) fn epoch(&self) -> LeadershipEpoch {
        self.epoch
    }

    pub(crate) fn in_flight(&self) -> impl Iterator<Item = u64> + '_ {
        self.held.keys().copied().filter(|seq| !self.lapsed.contains(seq))
    }

    pub(crate) fn holds(&self, seq: u64) -> bool {
        self.held.contains_key(&seq) && !self.lapsed.contains(&seq)
    }

    /// Leases up to `most` due messages for `duration`, earliest first, and stops once they hold
    /// [`BATCH_BYTES_MAX`] bytes. A message whose final attempt was lost with an earlier leader lapses at
    /// once.
    pub(crate) fn grant(
        &mut self,
        caller: Source,
        backlog: &Backlog,
        most: usize,
        duration: Duration,
        moment: Moment,
    ) -> Result<Vec<Granted>, NoRoom> {
        self.expire(moment.uptime);
        if self.is_paused(moment.uptime) {
            return Ok(Vec::new());
        }
        let most = most.min(self.room(caller)?);
        let mut granted = Vec::new();
        let mut left_bytes = BATCH_BYTES_MAX as u64;
        for (due_ms, seq) in backlog.heads() {
            if moment.now.0 < due_ms || granted.len() == most || left_bytes == 0 {
                break;
            }
            let header = backlog.get(seq).expect("heads are live");
            if self.keys.contains(&header.key) {
                continue;
            }
            if self.config.attempts_max <= header.attempts {
                self.hold(caller, seq, header.key.clone(), header.attempts, Record::Kept, moment.uptime);
                continue;
            }
            let failures = self.failures(seq, header.attempts);
            let record = if failures == 0 { Record::None } else { Record::Awaited(duration) };
            let attempts = failures + 1;
            let expires = moment.uptime.saturating_add(duration);
            let lease = self.hold(caller, seq, header.key.clone(), attempts, record, expires);
            left_bytes = left_bytes.saturating_sub(header.bytes);
            granted.push(Granted { seq, lease, attempts, to_record: failures > 0 });
        }
        self.expire(moment.uptime);
        Ok(granted)
    }

    fn room(&self, caller: Source) -> Result<usize, NoRoom> {
        let PartitionConfig { in_flight_max, in_flight_per_caller_max, .. } = self.config;
        let held = self.callers.get(&caller).copied().unwrap_or_default();
        let of_all = in_flight_max.saturating_sub(self.held.len());
        match of_all.min(in_flight_per_caller_max.saturating_sub(held)) {
            0 if of_all == 0 => Err(NoRoom::Partition(in_flight_max)),
            0 => Err(NoRoom::Caller(in_flight_per_caller_max)),
            room => Ok(room),
        }
    }

    /// Returns the failures of a message before its next delivery. `recorded`: those in the log.
    fn failures(&self, seq: u64, recorded: u32) -> u32 {
        // An earlier leader may have delivered it once without a record. That alone makes no dead letter.
        let doubt = seq <= self.accepted_before && 1 < self.config.attempts_max;
        recorded.max(u32::from(doubt))
    }

    /// Returns whether [`LeaseTable::grant`] to this caller or [`LeaseTable::take_lapsed`] would find any.
    pub(crate) fn may_grant(&mut self, caller: Source, backlog: &Backlog, moment: Moment) -> bool {
        self.expire(moment.uptime);
        let mut due = backlog.heads().take_while(|(due_ms, _)| *due_ms <= moment.now.0);
        let free =
            due.any(|(_, seq)| backlog.get(seq).is_some_and(|header| !self.keys.contains(&header.key)));
        !self.lapsed.is_empty() || (free && !self.is_paused(moment.uptime) && self.room(caller).is_ok())
    }

    /// Grants nothing for `pause`. Returns true if nothing was granted since an earlier call with this name.
    pub(crate) fn pause(&mut self, name: u64, pause: Duration, uptime: Duration) -> bool {
        let before = self.pause.replace((name, uptime.saturating_add(pause)));
        before.is_some_and(|(earlier, until)| earlier == name && uptime < until)
    }

    fn is_paused(&self, uptime: Duration) -> bool {
        self.pause.is_some_and(|(_, until)| uptime < until)
    }

    /// Expires overdue leases. If the holder had answered, the message can be granted again at once, unless
    /// the log counts its delivery; that count must be reverted first.
    pub(crate) fn expire(&mut self, uptime: Duration) {
        while let Some((expires, seq)) = self.expiries.first().copied() {
            if uptime < expires {
                break;
            }
            self.expiries.remove(&(expires, seq));
            let held = self.held.get_mut(&seq).expect("a lease that runs out is in the table");
            if held.answered && held.record == Record::None {
                self.release(seq);
                continue;
            }
            if std::mem::take(&mut held.answered) {
                held.attempts -= 1;
            }
            self.lapsed.insert(seq);
        }
    }

    /// Takes up to `most` lapsed leases, for the caller to count their failures in the log. They stay
    /// with the table until [`LeaseTable::finish`].
    pub(crate) fn take_lapsed(&mut self, most: usize, uptime: Duration) -> Vec<Granted> {
        self.expire(uptime);
        let mut taken = Vec::new();
        while taken.len() < most
            && let Some(seq) = self.lapsed.pop_first()
        {
            let held = self.held.get_mut(&seq).expect("a lapsed lease stays in the table");
            held.settling = true;
            let lease = LeaseId::of(self.epoch, held.number);
            taken.push(Granted { seq, lease, attempts: held.attempts, to_record: false });
        }
        taken
    }

    /// Pins a lease that its holder is settling, so that it cannot expire until [`LeaseTable::finish`].
    /// Returns the number of earlier failures plus one for this delivery.
    pub(crate) fn begin(&mut self, seq: u64, lease: LeaseId, uptime: Duration) -> Result<u32, LeaseError> {
        self.expire(uptime);
        let found = self.find(seq, lease);
        if found == Err(LeaseError::NotHeld) && armed(Mutant::LeaseNotFenced) {
            return Ok(1);
        }
        found?;
        let held = self.held.get_mut(&seq).expect("it was found above");
        held.settling = true;
        held.answered = true;
        self.expiries.remove(&(held.expires, seq));
        Ok(held.attempts)
    }

    /// Reports the outcome of a command that settles a lease or records its delivery. A message whose record
    /// failed is not delivered.
    pub(crate) fn finish(&mut self, seq: u64, lease: LeaseId, finish: Finish, uptime: Duration) {
        let current = lease.is_under(self.epoch);
        let Some(held) = self.held.get_mut(&seq).filter(|held| current && held.number == lease.number) else {
            return;
        };
        assert!(held.settling, "message {seq} was not being settled");
        held.settling = false;
        match (held.record, finish) {
            (Record::Awaited(duration), Finish::Applied) => {
                held.record = Record::Kept;
                held.expires = uptime.saturating_add(duration);
                self.expiries.insert((held.expires, seq));
            }
            // Nobody gets the message, but the log may count this delivery: it is taken back like
            // that of a holder who answered. Otherwise slow commits alone would make a dead letter.
            (Record::Awaited(_), Finish::Unknown) => {
                held.record = Record::Kept;
                held.answered = true;
                held.expires = uptime;
                self.expiries.insert((uptime, seq));
            }
            (Record::Awaited(_), Finish::NotProposed) | (_, Finish::Applied) => self.release(seq),
            _ if held.answered => {
                if finish == Finish::Unknown {
                    held.expires = held.expires.max(uptime.saturating_add(UNKNOWN_GRACE));
                    // The nack may be in the log, and count this delivery rightly.
                    held.record = Record::None;
                }
                self.expiries.insert((held.expires, seq));
            }
            // Its failure can be counted again: the command names the sum.
            _ => {
                self.lapsed.insert(seq);
            }
        }
    }

    /// Returns the time until something may become grantable by time alone: a lease expires, or a delayed
    /// head falls due. Failures that wait to be counted do not wait for time.
    pub(crate) fn next_event(&self, backlog: &Backlog, moment: Moment) -> Option<Duration> {
        if !self.lapsed.is_empty() {
            return Some(Duration::ZERO);
        }
        let expiry = self.expiries.first().map(|(expires, _)| expires.saturating_sub(moment.uptime));
        let due = backlog.next_due_ms(moment.now.0).map(|due_ms| UnixMs(due_ms).since(moment.now));
        match (expiry, due) {
            (Some(expiry), Some(due)) => Some(expiry.min(due)),
            (expiry, due) => expiry.or(due),
        }
    }

    fn hold(
        &mut self,
        caller: Source,
        seq: u64,
        key: Bytes,
        attempts: u32,
        record: Record,
        expires: Duration,
    ) -> LeaseId {
        self.last_number += 1;
        let number = self.last_number;
        let new_key = self.keys.insert(key.clone());
        assert!(new_key, "a message of this key is in flight already");
        let settling = matches!(record, Record::Awaited(_));
        let held = Held { number, caller, expires, attempts, key, record, settling, answered: false };
        let old = self.held.insert(seq, held);
        assert!(old.is_none(), "message {seq} is in flight already");
        *self.callers.entry(caller).or_default() += 1;
        if !settling {
            self.expiries.insert((expires, seq));
        }
        LeaseId::of(self.epoch, number)
    }

    fn find(&self, seq: u64, lease: LeaseId) -> Result<(), LeaseError> {
        match self.held.get(&seq) {
            Some(held) if !lease.is_under(self.epoch) || held.number != lease.number => {
                Err(LeaseError::NotHeld)
            }
            Some(held) if held.settling => Err(LeaseError::Busy),
            Some(_) if !self.lapsed.contains(&seq) => Ok(()),
            Some(_) | None => Err(LeaseError::NotHeld),
        }
    }

    fn release(&mut self, seq: u64) {
        let held = self.held.remove(&seq).expect("callers found it in the table");
        self.expiries.remove(&(held.expires, seq));
        let listed = self.keys.remove(&held.key);
        assert!(listed, "the key of message {seq} was not in flight");
        let of_caller = self.callers.get_mut(&held.caller).expect("whoever holds a message is counted");
        *of_caller -= 1;
        if *of_caller == 0 {
            self.callers.remove(&held.caller);
        }
    }
}

#[cfg(test)]
mod tests;
