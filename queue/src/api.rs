//! The interface for producers and consumers: requests, results and errors.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

pub use crate::wire::pb::{Cap, Count, Message as NewMessage, Queued as Delivery, Stats, Traced};

/// The outcome of a successful enqueue. In both cases the message is durable in two zones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Enqueued {
    New,
    /// This dedup id was already accepted. `body` is the original body, or `None` once the message is acked.
    Duplicate {
        body: Option<Bytes>,
    },
}

/// The reason for returning a leased message to the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackCause {
    /// Handling it failed. Counts towards the failures that make a dead letter.
    Message,
    /// Something else failed, such as an unreachable store or a shutdown. Does not count as a failure.
    Outage,
}

impl Stats {
    /// Returns the sum of both counts, with the greater of the two ages.
    #[must_use]
    pub fn plus(&self, other: &Stats) -> Stats {
        Stats {
            ready: self.ready + other.ready,
            in_flight: self.in_flight + other.in_flight,
            delayed: self.delayed + other.delayed,
            dead: self.dead + other.dead,
            acked: self.acked + other.acked,
            accepted: self.accepted + other.accepted,
            duplicates: self.duplicates + other.duplicates,
            oldest_age_ms: self.oldest_age_ms.max(other.oldest_age_ms),
        }
    }
}

/// The error of a queue call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueueError {
    /// Not done, and a retry will not help: the request is invalid, exceeds a limit, or names a lost lease.
    #[error("refused: {0}")]
    Refused(String),
    /// Not done: the caller has no permission for this kind of call.
    #[error("refused: {0}")]
    Denied(String),
    /// Not done: the route has already accepted as many messages as this cap allows.
    #[error("refused: the cap of {} messages is reached", .0.limit)]
    Capped(Cap),
    /// Not done: the queue is past its high-water mark or has no leader. Retry later.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// An enqueue or ack whose outcome is not known. Repeating is safe: both are idempotent.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// The queue's interface, implemented over the network and, for tests, in memory.
#[async_trait]
pub trait Queue: Send + Sync + 'static {
    /// Enqueues messages and returns one result for each, in order. An `Ok` is durable in two zones.
    async fn enqueue(&self, messages: Vec<NewMessage>) -> Vec<Result<Enqueued, QueueError>>;

    /// Leases up to `most` deliverable messages for `lease`, and waits up to `wait` for the first one. Both
    /// durations are bounded (`limits`). At most one message per key is in flight, which preserves the key's
    /// order.
    async fn lease(&self, most: usize, lease: Duration, wait: Duration) -> Result<Vec<Delivery>, QueueError>;

    /// Marks leased messages as done and returns one result for each, in order. A lost lease is refused.
    async fn ack(&self, receipts: Vec<Bytes>) -> Vec<Result<(), QueueError>>;

    /// Returns a leased message to the queue, deliverable after `delay`. After too many failures it becomes a
    /// dead letter.
    async fn nack(
        &self,
        receipt: Bytes,
        delay: Duration,
        cause: NackCause,
        reason: &str,
    ) -> Result<(), QueueError>;

    /// Returns each partition's counts. Only messages whose keys begin with `key_prefix` count as ready, in
    /// flight, delayed or dead.
    async fn stats_of_keys(&self, key_prefix: Bytes) -> Result<Vec<Stats>, QueueError>;

    async fn stats_by_partition(&self) -> Result<Vec<Stats>, QueueError> {
        self.stats_of_keys(Bytes::new()).await
    }

    async fn stats(&self) -> Result<Stats, QueueError> {
        let each = self.stats_by_partition().await?;
        Ok(each.iter().fold(Stats::default(), |sum, stats| sum.plus(stats)))
    }
}
