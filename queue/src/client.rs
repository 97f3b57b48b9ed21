//! The network client of the queue.
//!
//! ```text
//!   enqueue  -> by route    -> one batch per partition, all sent on the same tick
//!   ack      -> by receipt  -> one call per partition, all at once
//!   lease    -> sweep all partitions, a fair share of each; nothing? wait at all of them, and sweep
//! ```
//!
//! Waiting and leasing are separate calls. Cancelling a wait costs nothing, but cancelling a lease while its
//! reply is in flight would hide messages until the lease expires.
//!
//! Invariant: a call that may have taken effect is never reported as refused or unavailable. Enqueue and ack
//! are idempotent, so they are retried until their deadline and only then reported as `Unknown`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};
use world::net::directory::{Directory, Listing};
use world::net::leader::{Answer, Effect, LeaderClient, MemberError, Parts, Terms};
use world::net::{AddressError, Net};
use world::{NodeId, rpc};

use crate::api::{Delivery, Enqueued, NackCause, NewMessage, Queue, QueueError, Stats};
use crate::limits::{BATCH_LEN_MAX, GRPC_BYTES_MAX, check_lease, check_message};
use crate::partitioner::partition_of;
use crate::receipt::Receipt;
use crate::wire::{member_error, ms, pb, unavailable};

mod batcher;
#[cfg(all(test, feature = "server"))]
mod tests;
mod transport;

use batcher::ProducerBatcher;
pub use transport::LocalPartitions;

type Rpc = pb::queue_client::QueueClient<Channel>;

/// Time for which a call is tried. After it the outcome of an enqueue or ack is `Unknown` or `Unavailable`.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// Time that one attempt at one member may take.
const ATTEMPT: Duration = Duration::from_secs(2);
/// Time that one sweep for messages may take; a partition that fails it is left alone for a moment.
const SWEEP: Duration = Duration::from_secs(1);
/// Time for which a partition that did not answer is left out of sweeps.
const LEFT_OUT: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Longest pause after every member was asked in vain.
const ROUND_PAUSE_MAX: Duration = Duration::from_millis(250);
/// Pause between attempts at receipts whose earlier ack is still under way.
const BUSY_PAUSE: Duration = Duration::from_millis(50);

fn terms(effect: Effect) -> Terms {
    let deadline = Instant::now() + CALL_DEADLINE;
    Terms { effect, deadline, attempt: ATTEMPT, pause_max: ROUND_PAUSE_MAX, patient: true }
}

/// A network client of the queue. It can be shared by reference, and connects on first use.
///
/// # Examples
///
/// Enqueue an order, then lease and ack it. `net` must present a certificate that permits these calls.
///
/// ```no_run
/// use std::error::Error;
/// use std::sync::Arc;
/// use std::time::Duration;
///
/// use queue::api::{NewMessage, Queue};
/// use queue::client::QueueClient;
/// use world::NodeId;
/// use world::net::Net;
///
/// async fn order_tea(net: &Arc<dyn Net>, members: &[(NodeId, String)]) -> Result<(), Box<dyn Error>> {
///     let partitions = 2; // Must equal the cluster's number of queue partitions.
///     let orders = QueueClient::new(net, partitions, members)?;
///
///     // The dedup id makes it safe to repeat this call after an unknown outcome.
///     let order = NewMessage {
///         route: "ann".into(),
///         key: "ann".into(),
///         dedup_id: "order-1".into(),
///         body: "one pot of tea".into(),
///         ..NewMessage::default()
///     };
///     orders.enqueue(vec![order]).await.remove(0)?;
///
///     // A message that is not acked before its lease expires is delivered again.
///     let lease = Duration::from_secs(10);
///     let wait = Duration::from_secs(1);
///     for delivery in orders.lease(10, lease, wait).await? {
///         println!("{}", String::from_utf8_lossy(&delivery.body));
///         orders.ack(vec![delivery.receipt]).await.remove(0)?;
///     }
///     Ok(())
/// }
/// ```
pub struct QueueClient {
    members: Arc<Members>,
    batcher: Arc<ProducerBatcher>,
    /// First partition of the next sweep, so that none starves.
    turn: AtomicU32,
}

impl QueueClient {
    /// Creates a client for a queue with this many partitions. `endpoints` lists all storage nodes, nearest
    /// first.
    pub fn new(
        net: &Arc<dyn Net>,
        partitions: u32,
        endpoints: &[(NodeId, String)],
    ) -> Result<QueueClient, AddressError> {
        QueueClient::following(Directory::new(Arc::clone(net), Listing::of(endpoints.to_vec())), partitions)
    }

    /// Creates a client whose nodes may change. The groups of `directory` are the partitions.
    pub fn following(directory: Arc<Directory>, partitions: u32) -> Result<QueueClient, AddressError> {
        assert!(partitions > 0, "a queue has at least one partition");
        directory.prepare()?;
        let left_out = Mutex::new(vec![None; partitions as usize]);
        let members = Arc::new(Members { leaders: LeaderClient::new(directory), left_out });
        let batcher = ProducerBatcher::new(Arc::clone(&members), partitions);
        Ok(QueueClient { batcher, members, turn: AtomicU32::new(0) })
    }

    /// Sends enqueues for this process's own partitions to `local`. Only the first call counts.
    pub fn set_local(&self, local: impl LocalPartitions + 'static) {
        self.batcher.transport.local.get_or_init(|| Box::new(local));
    }

    pub fn partitions(&self) -> u32 {
        self.batcher.partitions
    }

    /// Leases up to `most` from all partitions without waiting, beginning at `first`.
    async fn sweep(&self, first: u32, most: usize, lease: Duration) -> Result<Vec<Delivery>, QueueError> {
        let order = self.members.healthy(first);
        let share = |place: usize| match most / order.len() {
            // With `most` below the number of partitions, the first one with messages supplies them all.
            0 => 0,
            each => each + usize::from(place < most % order.len()),
        };
        let shares = (0..order.len()).map(|place| self.lease_at(order[place], share(place), lease));
        let mut found = Vec::new();
        let mut failures = Vec::new();
        let mut more = Vec::new();
        for (place, answer) in join_all(shares).await.into_iter().enumerate() {
            match answer {
                Ok(deliveries) => {
                    if deliveries.len() == share(place) {
                        more.push(order[place]);
                    }
                    found.extend(deliveries);
                }
                Err(error) => failures.push(error),
            }
        }
        // What others left over, from those that gave their full share.
        for partition in more {
            match self.lease_at(partition, most - found.len(), lease).await {
                Ok(deliveries) => found.extend(deliveries),
                Err(error) => failures.push(error),
            }
        }
        assert!(found.len() <= most, "leased more than was asked for");
        if !found.is_empty() || failures.len() < order.len() {
            return Ok(found);
        }
        let refused = failures.into_iter().find(is_refused);
        Err(refused.unwrap_or_else(no_partition))
    }

    async fn lease_at(
        &self,
        partition: u32,
        most: usize,
        lease: Duration,
    ) -> Result<Vec<Delivery>, QueueError> {
        if most == 0 {
            return Ok(Vec::new());
        }
        let most = u32::try_from(most.min(BATCH_LEN_MAX)).expect("at most a batch");
        let request = pb::LeaseRequest { partition, most, lease_ms: ms(lease) };
        let terms = Terms { deadline: Instant::now() + SWEEP, ..terms(Effect::Idempotent) };
        match self.members.call(partition, terms, &request, rpc!(lease)).await {
            Ok(answer) => Ok(answer.reply.deliveries),
            // The partition is healthy. This client holds too many messages, and can wait there for room.
            Err(error) if is_refused(&error) => Err(error),
            Err(error) => {
                self.members.leave_out(partition);
                Err(error)
            }
        }
    }

    /// Waits at all partitions until one may have something, and returns it, or until `deadline`.
    async fn await_any(&self, deadline: Instant) -> Option<u32> {
        let healthy = self.members.healthy(0);
        let all = healthy.len() == self.partitions() as usize;
        // A partition that is left out is looked at again soon.
        let soon = Instant::now() + if all { WAIT_MAX } else { LEFT_OUT };
        let until = deadline.min(soon);
        let mut waits: FuturesUnordered<_> =
            healthy.iter().map(|partition| self.await_one(*partition, until)).collect();
        while let Some(ready) = waits.next().await {
            if ready.is_some() {
                return ready;
            }
        }
        // All of them failed, or answered early: not a reason to spin.
        let pause = Instant::now() + BUSY_PAUSE;
        tokio::time::sleep_until(pause.min(until)).await;
        None
    }

    async fn await_one(&self, partition: u32, until: Instant) -> Option<u32> {
        let wait = until.saturating_duration_since(Instant::now());
        let request = pb::AwaitReadyRequest { partition, wait_ms: ms(wait) };
        let attempt = wait + ATTEMPT;
        let deadline = Instant::now() + attempt;
        let terms = Terms { deadline, attempt, patient: false, ..terms(Effect::Wait) };
        match self.members.call(partition, terms, &request, rpc!(await_ready)).await {
            Ok(answer) => answer.reply.ready.then_some(partition),
            Err(_) => {
                self.members.leave_out(partition);
                None
            }
        }
    }

    async fn ack_at(&self, partition: u32, receipts: Vec<Bytes>) -> Vec<Result<(), QueueError>> {
        let terms = terms(Effect::Idempotent);
        let mut answers = vec![Err(unavailable("the deadline passed before it was sent")); receipts.len()];
        for round in 0.. {
            let is_open = |place: &usize| matches!(answers[*place], Err(QueueError::Unavailable { .. }));
            let open: Vec<usize> = (0..receipts.len()).filter(is_open).collect();
            if open.is_empty() || terms.deadline <= Instant::now() {
                break;
            }
            if round > 0 {
                tokio::time::sleep(BUSY_PAUSE).await;
            }
            for chunk in open.chunks(BATCH_LEN_MAX) {
                let some = chunk.iter().map(|place| receipts[*place].clone()).collect();
                for (place, answer) in chunk.iter().zip(self.ack_once(partition, some, terms).await) {
                    answers[*place] = answer;
                }
            }
        }
        answers
    }

    async fn ack_once(
        &self,
        partition: u32,
        receipts: Vec<Bytes>,
        terms: Terms,
    ) -> Vec<Result<(), QueueError>> {
        let count = receipts.len();
        let request = pb::AckRequest { partition, receipts };
        match self.members.call(partition, terms, &request, rpc!(ack)).await {
            Ok(answer) => {
                let read = |result: pb::AckResult| match result.failure.map(QueueError::from) {
                    None => Ok(()),
                    // An earlier attempt may yet be applied.
                    Some(QueueError::Refused(reason)) if answer.repeated => Err(QueueError::Unknown(reason)),
                    Some(error) => Err(error),
                };
                of_each(count, answer.reply.results.into_iter().map(read).collect())
            }
            Err(error) => vec![Err(error); count],
        }
    }
}

/// Calls for operators. A failed read is unavailable, never unknown. Every call is safe to retry.
impl QueueClient {
    /// Sends a request to the leader of a partition, on the usual terms.
    async fn ask<M, T, F>(
        &self,
        partition: u32,
        effect: Effect,
        request: M,
        rpc: impl Fn(Rpc, M) -> F,
    ) -> Result<T, QueueError>
    where
        M: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.members.call(partition, terms(effect), &request, rpc).await?.reply)
    }

    pub fn peek(&self, request: pb::PeekRequest) -> BoxFuture<'_, Result<pb::PeekReply, QueueError>> {
        Box::pin(self.ask(request.partition, Effect::Read, request, rpc!(peek)))
    }

    /// Returns every message that was ever accepted on `route`.
    pub fn trace(&self, route: Bytes) -> BoxFuture<'_, Result<pb::TraceReply, QueueError>> {
        let partition = partition_of(&route, self.partitions());
        let mut request = pb::TraceRequest { partition, route, after: Bytes::new() };
        let mut all = pb::TraceReply::default();
        Box::pin(async move {
            loop {
                let page = self.ask(partition, Effect::Read, request.clone(), rpc!(trace)).await?;
                all.counts = page.counts;
                all.messages.extend(page.messages);
                match all.messages.last() {
                    Some(last) if page.more => request.after = last.dedup_id.clone(),
                    _ => return Ok(all),
                }
            }
        })
    }

    /// Suspends delivery in all partitions for `pause`. Returns true if no partition has delivered anything
    /// since an earlier call with this name.
    pub async fn pause(&self, name: u64, pause: Duration) -> Result<bool, QueueError> {
        let one = |partition| {
            let request = pb::PauseRequest { partition, name, pause_ms: ms(pause) };
            self.ask(partition, Effect::Idempotent, request, rpc!(pause))
        };
        let replies = try_join_all((0..self.partitions()).map(one)).await?;
        Ok(replies.iter().all(|reply| reply.was_paused))
    }

    /// Makes some dead letters of a partition deliverable again.
    pub async fn redrive(&self, request: pb::RedriveRequest) -> Result<pb::RedriveReply, QueueError> {
        self.ask(request.partition, Effect::Idempotent, request, rpc!(redrive)).await
    }

    /// Permanently discards dead letters of a partition.
    pub async fn purge(&self, request: pb::PurgeRequest) -> Result<pb::PurgeReply, QueueError> {
        self.ask(request.partition, Effect::Idempotent, request, rpc!(purge)).await
    }

    /// Forgets one page of the routes that begin with a prefix.
    pub async fn forget(&self, request: pb::ForgetRequest) -> Result<pb::ForgetReply, QueueError> {
        self.ask(request.partition, Effect::Idempotent, request, rpc!(forget)).await
    }
}

/// The members of the queue, calls to the leader of a partition, and partitions that are left alone.
struct Members {
    leaders: LeaderClient,
    /// End of the time for which each partition is left out of sweeps.
    left_out: Mutex<Vec<Option<Instant>>>,
}

impl Members {
    /// Returns the partitions that are not left out, in a circle that begins at `first`.
    fn healthy(&self, first: u32) -> Vec<u32> {
        let now = Instant::now();
        let left_out = self.left_out.lock();
        let count = u32::try_from(left_out.len()).expect("partitions are numbered by u32");
        let circle = (0..count).map(|offset| (first % count + offset) % count);
        circle.filter(|partition| left_out[*partition as usize].is_none_or(|until| until <= now)).collect()
    }

    fn leave_out(&self, partition: u32) {
        self.left_out.lock()[partition as usize] = Some(Instant::now() + LEFT_OUT);
    }

    async fn call<M, T, F>(
        &self,
        partition: u32,
        terms: Terms,
        request: &M,
        rpc: impl Fn(Rpc, M) -> F,
    ) -> Result<Answer<T>, QueueError>
    where
        M: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let send = |node: NodeId, _: Duration| {
            let sent = rpc_to(self.leaders.directory(), node).map(|client| rpc(client, request.clone()));
            async move { sent?.await.map(Response::into_inner).map_err(|status| member_error(&status)) }
        };
        Ok(self.leaders.call(partition, terms, send).await?)
    }
}

fn rpc_to(directory: &Directory, node: NodeId) -> Result<Rpc, MemberError> {
    let unknown = || MemberError::Unreachable("its address is not known".to_owned());
    let client = Rpc::new(directory.channel(node).ok_or_else(unknown)?);
    Ok(client.max_decoding_message_size(GRPC_BYTES_MAX).max_encoding_message_size(GRPC_BYTES_MAX))
}

/// Returns the answers of a server if there is one for each item.
fn of_each<T: Clone>(count: usize, answers: Vec<Result<T, QueueError>>) -> Vec<Result<T, QueueError>> {
    if answers.len() == count {
        return answers;
    }
    vec![Err(QueueError::Unknown("the server returned the wrong number of results".to_owned())); count]
}

fn is_refused(error: &QueueError) -> bool {
    matches!(error, QueueError::Refused(_) | QueueError::Denied(_))
}

fn no_partition() -> QueueError {
    unavailable("no partition can be reached")
}

#[async_trait]
impl Queue for QueueClient {
    async fn enqueue(&self, messages: Vec<NewMessage>) -> Vec<Result<Enqueued, QueueError>> {
        let mut answers = vec![Err(QueueError::Unknown("no answer".to_owned())); messages.len()];
        let mut parts = Parts::default();
        for (place, message) in messages.into_iter().enumerate() {
            match check_message(&message) {
                Ok(()) => parts.add(partition_of(&message.route, self.partitions()), place, message),
                Err(reason) => answers[place] = Err(QueueError::Refused(reason)),
            }
        }
        parts.send(&mut answers, |partition, messages| self.batcher.enqueue(partition, messages)).await;
        answers
    }

    async fn lease(&self, most: usize, lease: Duration, wait: Duration) -> Result<Vec<Delivery>, QueueError> {
        check_lease(most, lease, wait).map_err(QueueError::Refused)?;
        let deadline = Instant::now() + wait;
        let mut first = self.turn.fetch_add(1, Ordering::Relaxed);
        loop {
            let swept = self.sweep(first, most, lease).await;
            match swept {
                Ok(found) if found.is_empty() && Instant::now() < deadline => {}
                // Waiting cannot fix a missing permission.
                Err(error) if !matches!(error, QueueError::Denied(_)) && Instant::now() < deadline => {}
                swept => return swept,
            }
            if let Some(ready) = self.await_any(deadline).await {
                first = ready;
            }
        }
    }

    async fn ack(&self, receipts: Vec<Bytes>) -> Vec<Result<(), QueueError>> {
        let mut answers =
            vec![Err(QueueError::Refused("not a receipt of this queue".to_owned())); receipts.len()];
        let mut parts = Parts::default();
        for (place, bytes) in receipts.into_iter().enumerate() {
            match Receipt::from_opaque(&bytes) {
                Ok(receipt) if receipt.partition < self.partitions() => {
                    parts.add(receipt.partition, place, bytes);
                }
                _ => {}
            }
        }
        parts.send(&mut answers, |partition, receipts| self.ack_at(partition, receipts)).await;
        answers
    }

    async fn nack(
        &self,
        receipt: Bytes,
        delay: Duration,
        cause: NackCause,
        reason: &str,
    ) -> Result<(), QueueError> {
        let read = Receipt::from_opaque(&receipt).map_err(|error| QueueError::Refused(error.to_string()))?;
        if self.partitions() <= read.partition {
            return Err(QueueError::Refused("the receipt belongs to another queue".to_owned()));
        }
        let delay_ms = ms(delay);
        let reason = reason.to_owned();
        let request = pb::NackRequest { receipt, delay_ms, reason, excused: cause == NackCause::Outage };
        self.ask(read.partition, Effect::Idempotent, request, rpc!(nack)).await.map(|_| ())
    }

    async fn stats_of_keys(&self, key_prefix: Bytes) -> Result<Vec<Stats>, QueueError> {
        let request = |partition| pb::StatsRequest { partition, key_prefix: key_prefix.clone() };
        let one = |partition| self.ask(partition, Effect::Read, request(partition), rpc!(stats));
        try_join_all((0..self.partitions()).map(one)).await
    }
}
