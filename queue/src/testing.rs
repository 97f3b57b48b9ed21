//! An in-memory queue for testing code that uses the queue. It runs the server's own machine, lease table and
//! partition code on groups in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use replica::testing::Local;
use tokio::time::Instant;
use world::Clock;
use world::net::Source;

use crate::api::{Delivery, Enqueued, NackCause, NewMessage, Queue, QueueError, Stats};
use crate::limits::check_lease;
use crate::machine::{BEGIN_BATCHES, QueueMachine};
use crate::partition::{Partition, PartitionConfig};
use crate::partitioner::partition_of;
use crate::receipt::Receipt;
use crate::wire::PartitionError;
use crate::wire::pb::EnqueueRequest;

/// Seals receipts.
const KEY: [u8; 32] = [7; 32];

pub struct LocalQueue {
    groups: Vec<Arc<Local<QueueMachine>>>,
    pub(crate) partitions: Vec<Arc<Partition>>,
    turn: AtomicUsize,
}

impl LocalQueue {
    /// Creates a queue of `partitions` partitions on `clock`, with the default settings.
    pub fn new(partitions: u32, clock: Arc<dyn Clock>) -> LocalQueue {
        // A test's clock may jump without waking anybody, so waiters look often.
        let config = PartitionConfig { recheck_max: Duration::from_millis(5), ..PartitionConfig::default() };
        LocalQueue::with_config(partitions, clock, config)
    }

    pub fn with_config(partitions: u32, clock: Arc<dyn Clock>, config: PartitionConfig) -> LocalQueue {
        assert!(partitions > 0, "a queue has at least one partition");
        let group =
            |_| Local::on_clock(QueueMachine::with_window(config.window_messages), Arc::clone(&clock));
        let groups: Vec<Arc<Local<QueueMachine>>> = (0..partitions).map(group).collect();
        for group in &groups {
            group.apply_from(group.node(), 1, &Bytes::from_static(BEGIN_BATCHES));
        }
        let serve = |(number, group): (u32, &Arc<Local<QueueMachine>>)| {
            let group = Arc::clone(group);
            Arc::new(Partition::new((number, partitions), group, Arc::clone(&clock), config, KEY))
        };
        let partitions = (0..partitions).zip(&groups).map(serve).collect();
        LocalQueue { groups, partitions, turn: AtomicUsize::new(0) }
    }

    /// Returns the partitions, for calls that the trait does not offer.
    pub fn partitions(&self) -> &[Arc<Partition>] {
        &self.partitions
    }

    /// Starts a new leadership on every partition, which loses all leases.
    pub fn depose(&self) {
        self.groups.iter().for_each(|group| group.elect(Some(group.node())));
    }

    fn partition(&self, number: u32) -> Result<&Partition, QueueError> {
        let found = self.partitions.get(number as usize);
        found.map(Arc::as_ref).ok_or_else(|| QueueError::Refused(format!("there is no partition {number}")))
    }

    async fn ack_one(&self, receipt: &Bytes) -> Result<(), QueueError> {
        let partition = self.partition(read(receipt)?.partition)?;
        let answers = partition.ack("", std::slice::from_ref(receipt)).await.map_err(plain)?;
        answers.into_iter().next().expect("one answer for one receipt")
    }
}

/// In one process there is nobody else to lead.
fn plain(error: PartitionError) -> QueueError {
    match error {
        PartitionError::Queue(error) => error,
        PartitionError::TooManyLeases(reason) => QueueError::Refused(reason),
        PartitionError::NotLeader { .. } => {
            QueueError::Unavailable("the leadership changed during the call".to_owned())
        }
    }
}

fn read(receipt: &Bytes) -> Result<Receipt, QueueError> {
    Receipt::from_opaque(receipt).map_err(|error| QueueError::Refused(error.to_string()))
}

#[async_trait]
impl Queue for LocalQueue {
    async fn enqueue(&self, messages: Vec<NewMessage>) -> Vec<Result<Enqueued, QueueError>> {
        let mut answers = Vec::with_capacity(messages.len());
        let partitions = u32::try_from(self.partitions.len()).expect("partitions are numbered by u32");
        for message in messages {
            let partition = partition_of(&message.route, partitions);
            let request = EnqueueRequest { partition, messages: vec![message], partitions, on_tick: false };
            let reply = self.partitions[partition as usize].enqueue(request).await;
            answers.push(match reply {
                Ok(mut reply) => reply.results.pop().expect("one answer for one message").into(),
                Err(error) => Err(plain(error)),
            });
        }
        answers
    }

    async fn lease(&self, most: usize, lease: Duration, wait: Duration) -> Result<Vec<Delivery>, QueueError> {
        check_lease(most, lease, wait).map_err(QueueError::Refused)?;
        let deadline = Instant::now() + wait;
        let count = self.partitions.len();
        loop {
            // Another partition comes first each time, so that none starves.
            let first = self.turn.fetch_add(1, Ordering::Relaxed);
            let mut found = Vec::new();
            for offset in 0..count {
                let left = most - found.len();
                if left > 0 {
                    let partition = &self.partitions[(first + offset) % count];
                    let leased = partition.lease((Source::default(), ""), left, lease).await;
                    found.extend(leased.map_err(plain)?);
                }
            }
            if !found.is_empty() || deadline <= Instant::now() {
                return Ok(found);
            }
            let waits = self.partitions.iter().map(|partition| {
                let left = deadline.saturating_duration_since(Instant::now());
                Box::pin(partition.await_ready(Source::default(), left))
            });
            let (first_done, _, _) = futures_util::future::select_all(waits).await;
            first_done.map_err(plain)?;
        }
    }

    async fn ack(&self, receipts: Vec<Bytes>) -> Vec<Result<(), QueueError>> {
        let mut answers = Vec::with_capacity(receipts.len());
        for receipt in &receipts {
            answers.push(self.ack_one(receipt).await);
        }
        answers
    }

    async fn nack(
        &self,
        receipt: Bytes,
        delay: Duration,
        cause: NackCause,
        reason: &str,
    ) -> Result<(), QueueError> {
        let partition = self.partition(read(&receipt)?.partition)?;
        partition.nack(("", &receipt), delay, cause, reason).await.map_err(plain)
    }

    async fn stats_of_keys(&self, key_prefix: Bytes) -> Result<Vec<Stats>, QueueError> {
        let mut each = Vec::with_capacity(self.partitions.len());
        for partition in &self.partitions {
            each.push(partition.stats_of_keys(&key_prefix).await.map_err(plain)?);
        }
        Ok(each)
    }
}

#[cfg(test)]
mod tests;
