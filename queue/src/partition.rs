//! One partition as its leader serves it: the replicated machine and the lease table.
//!
//! ```text
//!   enqueue ----> changes nothing? answer it, else propose -> machine (replicated)
//!   lease   ----> machine's backlog + lease table --------> deliveries; only second ones are recorded
//!   ack     ----> lease table: held? pin it ----> propose -> machine -> unpin
//! ```
//!
//! A leadership epoch begins with a read barrier. After it, everything that earlier leaders committed is
//! applied here. So an empty lease table is correct, and a lease of an earlier leadership that is still
//! unsettled will never be settled.
//!
//! Invariant: a message is delivered only under a lease of this leadership, and is settled only by a command
//! that was proposed while that lease was held. Dropping any of these futures at any point leaves no lease
//! pinned.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use replica::codec::store;
use replica::engine::{EngineError, View};
use replica::error::{ProposeError, ReadError};
use replica::member::{MemberOf, Paced};
use tokio::time::Instant;
use world::net::Source;
use world::{Clock, UnixMs};

use crate::api::{Delivery, QueueError, Stats};
use crate::lease::{Granted, LeaseTable, Moment};
pub use crate::limits::PartitionConfig;
use crate::limits::{BATCH_BYTES_MAX, BATCH_LEN_MAX, PAUSE_MS_MAX, WAIT_MS_MAX, check_lease, check_time};
use crate::machine::{BatchCache, QueueMachine};
use crate::receipt::{LeadershipEpoch, Receipt};
use crate::wire::pb::command::Change;
use crate::wire::pb::reply::Kind;
use crate::wire::pb::{
    BeginBatches, Command, ForgetReply, ForgetRequest, Known, PauseRequest, PeekReply, PeekRequest,
    PurgeReply, PurgeRequest, RedriveReply, RedriveRequest, Reply, Route, TraceReply, TraceRequest, Traced,
};
use crate::wire::{PartitionError, ms};

mod enqueue;
mod settle;
mod stats;

/// Maximum bytes that a message, or a receipt and its nack reason, adds to a command beyond what
/// [`crate::limits::message_bytes`] counts.
const OVERHEAD_BYTES_MAX: usize = 1024;

// One log entry takes a whole batch.
const _: () =
    assert!(BATCH_BYTES_MAX + BATCH_LEN_MAX * OVERHEAD_BYTES_MAX < replica::limits::COMMAND_BYTES_MAX);

/// The replicated log beneath a partition: a Raft group, or one in memory in tests.
type Log = dyn MemberOf<QueueMachine>;

type Grants = (Vec<Granted>, Result<Vec<Delivery>, EngineError>);

/// One partition, served while this member leads it.
pub struct Partition {
    number: u32,
    /// Partitions of the whole queue.
    count: u32,
    log: Arc<Log>,
    clock: Arc<dyn Clock>,
    config: PartitionConfig,
    /// Seals the receipts of this member's leases.
    key: [u8; 32],
    leases: Mutex<Option<LeaseTable>>,
    leases_refused: AtomicU64,
    enqueue_calls: AtomicU64,
    /// Repetitions that were answered without the log.
    repeated: AtomicU64,
}

impl Partition {
    /// Serves partition `number` of `count` over its log. `key` is a secret of this process.
    pub fn new(
        (number, count): (u32, u32),
        log: Arc<Log>,
        clock: Arc<dyn Clock>,
        config: PartitionConfig,
        key: [u8; 32],
    ) -> Partition {
        let leases = Mutex::new(None);
        let leases_refused = AtomicU64::new(0);
        let enqueue_calls = AtomicU64::new(0);
        let repeated = AtomicU64::new(0);
        Partition { number, count, log, clock, config, key, leases, leases_refused, enqueue_calls, repeated }
    }

    /// Returns the number of lease requests that this member refused because too many messages were in
    /// flight.
    pub fn leases_refused(&self) -> u64 {
        self.leases_refused.load(Ordering::Relaxed)
    }

    /// Returns the number of batches that producers have handed to this member.
    pub fn enqueue_calls(&self) -> u64 {
        self.enqueue_calls.load(Ordering::Relaxed)
    }

    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns true if this member leads, and the partition does not store batches yet.
    pub fn can_begin_batches(&self) -> bool {
        self.epoch().is_some() && !self.look(|machine, _| machine.tally().stores_batches)
    }

    /// Makes the partition store batches, for ever. Members of version 0.2.0 and earlier cannot follow it any more.
    pub async fn begin_batches(&self) -> Result<(), PartitionError> {
        self.propose(Change::BeginBatches(BeginBatches {})).await.map(drop)
    }

    /// Leases messages to the consumer of this name.
    pub(crate) async fn lease(
        &self,
        (caller, consumer): (Source, &str),
        most: usize,
        duration: Duration,
    ) -> Result<Vec<Delivery>, PartitionError> {
        check_lease(most, duration, Duration::ZERO).map_err(QueueError::Refused)?;
        let epoch = self.leadership_epoch().await?;
        self.count_lapsed(epoch).await?;
        let (granted, deliveries) =
            self.grant(epoch, (caller, consumer), most.min(BATCH_LEN_MAX), duration)?;
        let recorded = self.record(epoch, &granted).await;
        // On an error the leases run out by themselves.
        let deliveries = deliveries.map_err(QueueError::from)?.into_iter().zip(granted);
        let deliveries = deliveries.filter(|(_, granted)| recorded.is_ok() || !granted.to_record);
        let deliveries: Vec<Delivery> = deliveries.map(|(delivery, _)| delivery).collect();
        if deliveries.is_empty() {
            recorded?;
        }
        Ok(deliveries)
    }

    /// Returns when there may be something to lease (`true`), or after `wait`. Leases nothing, so
    /// giving up on it costs nothing: the client waits on many partitions at once this way.
    pub(crate) async fn await_ready(&self, caller: Source, wait: Duration) -> Result<bool, PartitionError> {
        check_time("wait", ms(wait), 0, WAIT_MS_MAX).map_err(QueueError::Refused)?;
        let deadline = Instant::now() + wait;
        loop {
            let changed = self.log.next_change();
            let epoch = self.leadership_epoch().await?;
            let (ready, event) = self.look(|machine, _| {
                let moment = self.moment(machine);
                let backlog = machine.backlog();
                self.with_leases(epoch, |leases| {
                    (leases.may_grant(caller, backlog, moment), leases.next_event(backlog, moment))
                })
            })?;
            let now = Instant::now();
            if ready || deadline <= now {
                return Ok(ready);
            }
            // At least a timer tick, so that an event that is due but blocked cannot spin.
            let event = event.unwrap_or(self.config.recheck_max).max(Duration::from_millis(1));
            let wake = (now + event.min(self.config.recheck_max)).min(deadline);
            tokio::select! {
                biased;
                () = changed => {}
                () = tokio::time::sleep_until(wake) => {}
            }
        }
    }

    /// Leases messages. They must not be delivered until [`Partition::record`] has succeeded.
    fn grant(
        &self,
        epoch: LeadershipEpoch,
        (caller, consumer): (Source, &str),
        most: usize,
        duration: Duration,
    ) -> Result<Grants, PartitionError> {
        self.look(|machine, view| {
            let moment = self.moment(machine);
            let backlog = machine.backlog();
            let granted =
                self.with_leases(epoch, |leases| leases.grant(caller, backlog, most, duration, moment))?;
            let granted = granted.map_err(|full| {
                self.leases_refused.fetch_add(1, Ordering::Relaxed);
                PartitionError::TooManyLeases(full.to_string())
            })?;
            let mut cache = BatchCache::default();
            let deliver = |granted: &Granted| {
                let message = machine.live(view, granted.seq, &mut cache);
                message.map(|message| self.deliver(message, granted, consumer))
            };
            let deliveries = granted.iter().map(deliver).collect();
            Ok((granted, deliveries))
        })
    }

    fn deliver(&self, message: Delivery, granted: &Granted, consumer: &str) -> Delivery {
        let Granted { seq, lease, attempts, .. } = *granted;
        let dedup_id = message.dedup_id.clone();
        let receipt = Receipt { partition: self.number, seq, lease: Some(lease), dedup_id };
        Delivery { receipt: receipt.seal(&self.key, consumer), attempts, ..message }
    }

    /// Returns some messages, or dead letters, in order of acceptance. Leases nothing.
    pub(crate) async fn peek(&self, request: &PeekRequest) -> Result<PeekReply, PartitionError> {
        let PeekRequest { dead, from, most, .. } = *request;
        let page = |machine: &QueueMachine, view: &dyn View| match dead {
            true => QueueMachine::dead_page(view, from, u64::MAX, most),
            false => machine.live_page(view, from, most),
        };
        let messages = self.look_as_leader(page).await?;
        let next = messages.last().map(|last| last.seq + 1);
        Ok(PeekReply { messages, next })
    }

    pub(crate) async fn trace(&self, request: &TraceRequest) -> Result<TraceReply, PartitionError> {
        self.look_as_leader(|machine, view| traced(machine, view, request)).await
    }

    /// Leases nothing for a while. Returns true if nothing was leased since an earlier call with this name.
    pub(crate) async fn pause(&self, request: &PauseRequest) -> Result<bool, PartitionError> {
        check_time("pause", request.pause_ms, 0, PAUSE_MS_MAX).map_err(QueueError::Refused)?;
        let epoch = self.leadership_epoch().await?;
        // A member that was deposed does not know what its successor leases.
        self.barrier().await?;
        let pause = Duration::from_millis(request.pause_ms);
        let uptime = self.clock.uptime();
        self.with_leases(epoch, |leases| leases.pause(request.name, pause, uptime))
    }

    /// Makes some dead letters deliverable again, at their old places in their keys.
    pub(crate) async fn redrive(&self, request: RedriveRequest) -> Result<RedriveReply, PartitionError> {
        match self.propose(Change::Redrive(request)).await? {
            Kind::Redriven(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn purge(&self, request: PurgeRequest) -> Result<PurgeReply, PartitionError> {
        match self.propose(Change::Purge(request)).await? {
            Kind::Purged(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn forget(&self, request: ForgetRequest) -> Result<ForgetReply, PartitionError> {
        match self.propose(Change::Forget(request)).await? {
            Kind::Forgot(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    /// Reads the key space, linearizable.
    async fn look_as_leader<R>(
        &self,
        read: impl FnOnce(&QueueMachine, &dyn View) -> Result<R, EngineError> + Send,
    ) -> Result<R, PartitionError> {
        self.leadership_epoch().await?;
        self.barrier().await?;
        Ok(self.look(read).map_err(QueueError::from)?)
    }

    fn epoch(&self) -> Option<LeadershipEpoch> {
        self.log.term_token().map(|(term, node)| LeadershipEpoch { term, node })
    }

    /// Makes sure that this member leads, with a lease table of this very leadership.
    async fn leadership_epoch(&self) -> Result<LeadershipEpoch, PartitionError> {
        let Some(epoch) = self.epoch() else { return Err(self.not_leader()) };
        if self.leases.lock().as_ref().is_some_and(|leases| leases.epoch() == epoch) {
            return Ok(epoch);
        }
        self.barrier().await?;
        // The barrier speaks for the leadership it ended under.
        if self.epoch() != Some(epoch) {
            return Err(self.not_leader());
        }
        let accepted = self.look(|machine, _| machine.tally().accepted);
        let mut leases = self.leases.lock();
        // A slower caller must not replace the table of a later leadership, nor this one's again.
        if leases.as_ref().is_none_or(|leases| leases.epoch().term < epoch.term) {
            *leases = Some(LeaseTable::new(epoch, accepted, self.config));
        }
        Ok(epoch)
    }

    async fn barrier(&self) -> Result<(), PartitionError> {
        self.log.read_barrier().await.map_err(|error| match error {
            ReadError::NotLeader { hint } => PartitionError::NotLeader { hint },
            ReadError::Unavailable(reason) => QueueError::Unavailable(reason).into(),
        })
    }

    async fn propose(&self, change: Change) -> Result<Kind, PartitionError> {
        let command = Command { change: Some(change) };
        let proposed = match &command.change {
            Some(Change::Enqueue(request)) => {
                let batch = Paced { messages: request.messages.len(), on_tick: request.on_tick };
                self.log.propose_paced(store(&command), batch)
            }
            _ => self.log.propose(store(&command)),
        };
        let reply = proposed.await.map_err(|error| match error {
            ProposeError::NotLeader { hint } => PartitionError::NotLeader { hint },
            ProposeError::Invalid(reason) => QueueError::Refused(reason).into(),
            ProposeError::Refused(reason) => QueueError::Unavailable(reason).into(),
            ProposeError::Unknown(reason) => QueueError::Unknown(reason).into(),
        })?;
        match Reply::decode(reply) {
            Ok(Reply { kind: Some(Kind::Refused(why)) }) => Err(QueueError::Refused(why).into()),
            Ok(Reply { kind: Some(kind) }) => Ok(kind),
            // This host's own fault, and what was applied is not known.
            Ok(Reply { kind: None }) => {
                Err(QueueError::Unknown("the state machine's reply is empty".to_owned()).into())
            }
            Err(error) => {
                Err(QueueError::Unknown(format!("cannot decode the state machine's reply: {error}")).into())
            }
        }
    }

    /// Runs `visit` on the machine and its key space at one applied index.
    fn look<R>(&self, visit: impl FnOnce(&QueueMachine, &dyn View) -> R) -> R {
        let mut visit = Some(visit);
        let mut seen = None;
        self.log.look(&mut |machine, view| seen = visit.take().map(|visit| visit(machine, view)));
        seen.expect("a log shows its machine once for each read")
    }

    /// Runs `act` on the lease table of `epoch`. Inside `look`, never around it: one lock order.
    fn with_leases<R>(
        &self,
        epoch: LeadershipEpoch,
        act: impl FnOnce(&mut LeaseTable) -> R,
    ) -> Result<R, PartitionError> {
        let mut leases = self.leases.lock();
        match leases.as_mut() {
            Some(leases) if leases.epoch() == epoch => Ok(act(leases)),
            _ => Err(self.not_leader()),
        }
    }

    fn moment(&self, machine: &QueueMachine) -> Moment {
        let now = self.log.now();
        assert!(now.0 >= machine.tally().as_of_ms, "the log's clock is not before what is applied");
        Moment { now, uptime: self.clock.uptime() }
    }

    fn not_leader(&self) -> PartitionError {
        PartitionError::NotLeader { hint: self.log.standing().leader }
    }
}

impl From<EngineError> for QueueError {
    fn from(error: EngineError) -> QueueError {
        QueueError::Unavailable(error.to_string())
    }
}

fn traced(
    machine: &QueueMachine,
    view: &dyn View,
    request: &TraceRequest,
) -> Result<TraceReply, EngineError> {
    let mut route = Route::read(view, &request.route)?;
    let counts = std::mem::take(&mut route.counts);
    let known = route.known_after(view, &request.route, &request.after)?;
    let mut reply = TraceReply { counts, messages: Vec::new(), more: known.len() == BATCH_LEN_MAX };
    let mut bytes = 0;
    let mut cache = BatchCache::default();
    for Known { seq, dedup_id } in known {
        if BATCH_BYTES_MAX <= bytes {
            reply.more = true;
            break;
        }
        let mut body = None;
        let mut dead = None;
        if let Some(message) = machine.unsettled(view, seq, &mut cache)? {
            bytes += message.body.len();
            dead = (message.dead_ms > 0).then_some(message.reason);
            body = Some(message.body);
        }
        reply.messages.push(Traced { dedup_id, body, dead, seq });
    }
    Ok(reply)
}

fn check_batch(len: usize, bytes: usize) -> Result<(), QueueError> {
    if len <= BATCH_LEN_MAX && bytes <= BATCH_BYTES_MAX {
        return Ok(());
    }
    let allowed = format!("the maximum is {BATCH_LEN_MAX} items and {BATCH_BYTES_MAX} bytes");
    Err(QueueError::Refused(format!("the batch has {len} items and {bytes} bytes; {allowed}")))
}

/// This host's own fault: the answer belongs to another command, and what was applied is not known.
fn unexpected(reply: &Kind) -> PartitionError {
    let kind = match reply {
        Kind::Enqueued(_) => "enqueue",
        Kind::Settled(_) => "ack or nack",
        Kind::Redriven(_) => "redrive",
        Kind::Purged(_) => "purge",
        Kind::Forgot(_) => "forget",
        Kind::Refused(_) => "refusal",
    };
    QueueError::Unknown(format!("the state machine's {kind} reply does not match the command")).into()
}
