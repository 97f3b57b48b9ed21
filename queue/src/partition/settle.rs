//! Ack and nack, and the counting of deliveries: before a redelivery, and after a lease lapses.
//!
//! A consumer that crashes abandons all its messages, and the queue cannot tell which one caused the crash.
//! So after several failures, each message returns after its own delay ([`pause_ms`]). The harmless messages
//! are then acked, and only the one that crashes its consumers becomes a dead letter.
//!
//! Invariant: a lease is pinned from the check that it is held until the outcome of the command is known.
//! [`Pins`] unpins it even if the future is dropped halfway.

use std::time::Duration;

use bytes::Bytes;

use super::{
    BATCH_LEN_MAX, Change, Granted, Kind, LeadershipEpoch, Partition, PartitionError, QueueError,
    QueueMachine, Receipt, check_batch, unexpected,
};
use crate::api::NackCause;
use crate::lease::{Finish, LeaseError};
use crate::limits::{DELAY_MS_MAX, check_time, cut_reason};
use crate::partitioner::hash;
use crate::receipt::{LeaseId, is_sealed};
use crate::wire::ms;
use crate::wire::pb::{Acks, Return, Returns};

/// Failures after which messages that were lost together return separately. A dead letter has far more.
const TOGETHER_MAX: u32 = 5;
/// Longest pause before a lost message comes back.
const PAUSE_MS_MAX: u64 = 30_000;

/// Returns the pause before a message is delivered again whose consumer never answered.
fn pause_ms(dedup_id: &[u8], failures: u32) -> u64 {
    if failures <= TOGETHER_MAX {
        return 0;
    }
    hash(&[dedup_id, &failures.to_be_bytes()].concat()) % PAUSE_MS_MAX
}

/// A receipt, and the failures of its message with this delivery if its consumer holds it.
type Begun = (Receipt, Result<u32, LeaseError>);

/// Leases that are being settled. If no outcome is set before the drop, it counts as unknown.
struct Pins<'a> {
    partition: &'a Partition,
    epoch: LeadershipEpoch,
    pinned: Vec<(u64, LeaseId)>,
    finish: Finish,
}

impl Drop for Pins<'_> {
    fn drop(&mut self) {
        let uptime = self.partition.clock.uptime();
        // Another leadership's table has other leases: then there is nothing to unpin.
        let _ = self.partition.with_leases(self.epoch, |leases| {
            for (seq, lease) in &self.pinned {
                leases.finish(*seq, *lease, self.finish, uptime);
            }
        });
    }
}

impl Partition {
    /// Marks this consumer's messages as done. Returns one result for each receipt.
    pub(crate) async fn ack(
        &self,
        consumer: &str,
        receipts: &[Bytes],
    ) -> Result<Vec<Result<(), QueueError>>, PartitionError> {
        check_batch(receipts.len(), 0)?;
        let epoch = self.leadership_epoch().await?;
        let begun = self.begin(epoch, consumer, receipts)?;
        let held = begun.iter().filter(|(_, begun)| begun.is_ok());
        let held: Vec<Receipt> = held.map(|(receipt, _)| receipt.clone()).collect();
        let pins = held.iter().map(|receipt| (receipt.seq, receipt.lease_id())).collect();
        let mut done = self.settle(epoch, pins, Change::Ack(Acks { receipts: held })).await?.into_iter();
        let answers = begun.into_iter().map(|(receipt, begun)| match begun {
            Ok(_) if done.next().expect("one answer for each receipt was checked") => Ok(()),
            Ok(_) => Err(LeaseError::NotHeld.into()),
            Err(LeaseError::NotHeld) => self.acked_before(&receipt),
            Err(error) => Err(error.into()),
        });
        Ok(answers.collect())
    }

    pub(crate) async fn nack(
        &self,
        (consumer, receipt): (&str, &Bytes),
        delay: Duration,
        cause: NackCause,
        reason: &str,
    ) -> Result<(), PartitionError> {
        let delay_ms = ms(delay);
        check_time("delay", delay_ms, 0, DELAY_MS_MAX).map_err(QueueError::Refused)?;
        let epoch = self.leadership_epoch().await?;
        let (receipt, begun) = self.begin(epoch, consumer, std::slice::from_ref(receipt))?.remove(0);
        let attempts = begun.map_err(QueueError::from)?;
        let failures = match cause {
            NackCause::Message => attempts,
            NackCause::Outage => attempts.saturating_sub(1),
        };
        let dead = self.config.attempts_max <= failures;
        let reason = cut_reason(reason).to_owned();
        let pins = vec![(receipt.seq, receipt.lease_id())];
        let back = Return { receipt: Some(receipt), attempts: failures, delay_ms, dead, reason };
        let done = self.settle(epoch, pins, Change::GiveBack(Returns { returns: vec![back] })).await?;
        if done[0] { Ok(()) } else { Err(QueueError::from(LeaseError::NotHeld).into()) }
    }

    /// Counts the failures of leases that lapsed, if any. After an error their messages stay where they are.
    pub(super) async fn count_lapsed(&self, epoch: LeadershipEpoch) -> Result<(), PartitionError> {
        let uptime = self.clock.uptime();
        let lapsed = self.with_leases(epoch, |leases| leases.take_lapsed(BATCH_LEN_MAX, uptime))?;
        self.count(epoch, &lapsed, true).await.map(|_| ())
    }

    /// Records the deliveries that a later leader must know about. After an error they must not be delivered.
    pub(super) async fn record(
        &self,
        epoch: LeadershipEpoch,
        granted: &[Granted],
    ) -> Result<(), PartitionError> {
        let deliveries: Vec<Granted> = granted.iter().filter(|granted| granted.to_record).copied().collect();
        let recorded = self.count(epoch, &deliveries, false).await?;
        if recorded.contains(&false) { Err(self.not_leader()) } else { Ok(()) }
    }

    /// Counts deliveries as failures in one log entry. Their messages return now if the deliveries are
    /// `over`, and otherwise only if no answer arrives. Returns for each delivery whether it was counted.
    async fn count(
        &self,
        epoch: LeadershipEpoch,
        deliveries: &[Granted],
        over: bool,
    ) -> Result<Vec<bool>, PartitionError> {
        if deliveries.is_empty() {
            return Ok(Vec::new());
        }
        let pins = deliveries.iter().map(|granted| (granted.seq, granted.lease)).collect();
        let returns = self.look(|machine, _| {
            let back = |granted: &Granted| {
                let Granted { seq, lease, attempts, .. } = *granted;
                let header = machine.backlog().get(seq);
                let dedup_id = header.map(|header| header.dedup_id.clone()).unwrap_or_default();
                let delay_ms = pause_ms(&dedup_id, attempts);
                let receipt = Some(Receipt { partition: self.number, seq, lease: Some(lease), dedup_id });
                let dead = over && self.config.attempts_max <= attempts;
                let why = || format!("failed {attempts} times; the last consumer never answered");
                let reason = dead.then(why).unwrap_or_default();
                Return { receipt, attempts, delay_ms, dead, reason }
            };
            deliveries.iter().map(back).collect()
        });
        self.settle(epoch, pins, Change::GiveBack(Returns { returns })).await
    }

    /// Reads what a consumer presents, and pins the leases among it that it holds.
    fn begin(
        &self,
        epoch: LeadershipEpoch,
        consumer: &str,
        receipts: &[Bytes],
    ) -> Result<Vec<Begun>, PartitionError> {
        let read = |bytes: &Bytes| {
            let receipt = Receipt::from_opaque(bytes).ok().filter(|read| read.partition == self.number)?;
            // Another leadership had another key, and its leases are over.
            let is_own = !receipt.lease_id().is_under(epoch) || is_sealed(bytes, &self.key, consumer);
            Some((receipt, is_own))
        };
        let read: Option<Vec<(Receipt, bool)>> = receipts.iter().map(read).collect();
        let read = read
            .ok_or_else(|| QueueError::Refused("a receipt does not belong to this partition".to_owned()))?;
        let uptime = self.clock.uptime();
        self.with_leases(epoch, |leases| {
            let begin = |(receipt, is_own): (Receipt, bool)| {
                let seq = receipt.seq;
                let lease = receipt.lease_id();
                (receipt, if is_own { leases.begin(seq, lease, uptime) } else { Err(LeaseError::Foreign) })
            };
            read.into_iter().map(begin).collect()
        })
    }

    /// Proposes a change that settles `pinned`, and unpins them. Returns for each whether it was settled.
    async fn settle(
        &self,
        epoch: LeadershipEpoch,
        pinned: Vec<(u64, LeaseId)>,
        change: Change,
    ) -> Result<Vec<bool>, PartitionError> {
        let count = pinned.len();
        if count == 0 {
            return Ok(Vec::new());
        }
        let mut pins = Pins { partition: self, epoch, pinned, finish: Finish::Unknown };
        let outcome = self.propose(change).await;
        pins.finish = match &outcome {
            Ok(_) => Finish::Applied,
            Err(PartitionError::Queue(QueueError::Unknown(_))) => Finish::Unknown,
            Err(_) => Finish::NotProposed,
        };
        drop(pins);
        match outcome? {
            Kind::Settled(settled) if settled.done.len() == count => Ok(settled.done),
            other => Err(unexpected(&other)),
        }
    }

    /// Answers an ack whose lease is not in the table. It succeeds if it repeats an ack whose reply was lost.
    fn acked_before(&self, receipt: &Receipt) -> Result<(), QueueError> {
        let lease = self.look(|_, view| QueueMachine::acked_under(view, receipt.seq))?;
        if lease == Some(receipt.lease_id()) { Ok(()) } else { Err(LeaseError::NotHeld.into()) }
    }
}

impl From<LeaseError> for QueueError {
    fn from(error: LeaseError) -> QueueError {
        match error {
            LeaseError::NotHeld | LeaseError::Foreign => QueueError::Refused(error.to_string()),
            LeaseError::Busy => QueueError::Unavailable(error.to_string()),
        }
    }
}
