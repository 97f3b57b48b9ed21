//! Batches a producer's enqueues. The batches of all partitions leave together, when their [`Rhythm`] is due,
//! without waiting for earlier answers.
//!
//! A caller only joins a batch, on whichever thread it runs. The timer and the calls run on the runtime that made
//! the client, which is therefore woken for a batch and not for each message.
//!
//! Invariants: the messages of one `enqueue` are sent in order, and a batch of them is sent only after the earlier
//! ones were accepted. So a key keeps its order whatever fails. A message whose caller gives up before its batch
//! leaves is not sent.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use world::net::leader::{Effect, Terms};
use world::rhythm::{FULL, Rhythm};

use super::transport::Transport;
use super::{CALL_DEADLINE, Members, of_each, terms};
use crate::api::{Enqueued, NewMessage, QueueError};
use crate::limits::{BATCH_BYTES_MAX, BATCH_LEN_MAX, message_bytes};
use crate::wire::{pb, unavailable};

/// Maximum calls in flight to one partition.
const CALLS_MAX: usize = 4;
/// Messages for one partition at which all batches leave early. The others then probably fill an entry, too.
const EARLY_LEN: usize = 2 * FULL;
/// Bytes for one partition at which all batches leave early.
const EARLY_BYTES: usize = BATCH_BYTES_MAX / 2;
/// Bytes that may wait for one partition; more is refused for now.
const WAITING_BYTES_MAX: usize = 64 * BATCH_BYTES_MAX;
/// Time for the wait in the batcher and the call together.
const ANSWER_WITHIN: Duration = CALL_DEADLINE.saturating_mul(2);

type Results = Vec<Result<Enqueued, QueueError>>;

/// Messages of one caller that fit one call.
struct Unit {
    messages: Vec<NewMessage>,
    bytes: usize,
    joined: Instant,
    answer: oneshot::Sender<Results>,
}

/// The units that wait for one partition.
#[derive(Default)]
struct Lane {
    units: VecDeque<Unit>,
    len: usize,
    bytes: usize,
    /// Number of units at the front whose time has come. They wait only for a call to end.
    released: usize,
    /// True if a tick released the last of them.
    on_tick: bool,
    calls: usize,
}

impl Lane {
    fn push(&mut self, unit: Unit) {
        self.len += unit.messages.len();
        self.bytes += unit.bytes;
        self.units.push_back(unit);
    }

    /// Returns true if a full batch could leave now. One that is stuck must not hurry the other partitions.
    fn is_full(&self) -> bool {
        self.calls < CALLS_MAX && (EARLY_LEN <= self.len || EARLY_BYTES <= self.bytes)
    }

    /// Takes the released units that fit one call; `None` if no call can begin.
    fn begin_call(&mut self) -> Option<Vec<Unit>> {
        if self.released == 0 || self.calls == CALLS_MAX {
            return None;
        }
        let mut count = 0;
        let mut len = 0;
        let mut bytes = 0;
        for unit in self.units.iter().take(self.released) {
            if BATCH_LEN_MAX < len + unit.messages.len() || BATCH_BYTES_MAX < bytes + unit.bytes {
                break;
            }
            count += 1;
            len += unit.messages.len();
            bytes += unit.bytes;
        }
        assert!(0 < count, "a unit alone fits a call");
        self.released -= count;
        self.len -= len;
        self.bytes -= bytes;
        self.calls += 1;
        Some(self.units.drain(..count).collect())
    }
}

struct Waiting {
    rhythm: Rhythm,
    lanes: Vec<Lane>,
    /// Time at which a task will release the waiting units.
    timer: Option<Instant>,
}

pub(super) struct ProducerBatcher {
    pub(super) partitions: u32,
    pub(super) transport: Transport,
    members: Arc<Members>,
    runtime: Handle,
    waiting: Mutex<Waiting>,
}

impl ProducerBatcher {
    pub(super) fn new(members: Arc<Members>, partitions: u32) -> Arc<ProducerBatcher> {
        let transport = Transport::new(Arc::clone(members.leaders.directory()));
        let lanes = (0..partitions).map(|_| Lane::default()).collect();
        let waiting = Mutex::new(Waiting { rhythm: Rhythm::new(Instant::now()), lanes, timer: None });
        Arc::new(ProducerBatcher { partitions, transport, members, runtime: Handle::current(), waiting })
    }

    pub(super) async fn enqueue(self: &Arc<Self>, partition: u32, messages: Vec<NewMessage>) -> Results {
        let count = messages.len();
        let mut results: Results = Vec::with_capacity(count);
        for chunk in chunks(messages) {
            let len = chunk.len();
            let answers = self.send(partition, chunk).await.unwrap_or_else(|error| vec![Err(error); len]);
            let all_accepted = answers.iter().all(Result::is_ok);
            results.extend(answers);
            if !all_accepted {
                break;
            }
        }
        let held_back = || Err(unavailable("an earlier message of its partition was not accepted"));
        results.resize_with(count, held_back);
        results
    }

    async fn send(
        self: &Arc<Self>,
        partition: u32,
        messages: Vec<NewMessage>,
    ) -> Result<Results, QueueError> {
        let bytes = messages.iter().map(message_bytes).sum();
        let (answer, answered) = oneshot::channel();
        self.join(partition, Unit { messages, bytes, joined: Instant::now(), answer })?;
        answered.await.map_err(|_| QueueError::Unknown("the call ended without an answer".to_owned()))
    }

    /// Adds a unit to its batch, and sees to it that the batch leaves in time.
    fn join(self: &Arc<Self>, partition: u32, unit: Unit) -> Result<(), QueueError> {
        let now = unit.joined;
        let waiting = &mut *self.waiting.lock();
        let lane = &mut waiting.lanes[partition as usize];
        if WAITING_BYTES_MAX < lane.bytes + unit.bytes {
            return Err(unavailable("too many messages are already waiting for this partition"));
        }
        lane.push(unit);
        waiting.rhythm.join(now);
        let due = if lane.is_full() { now } else { waiting.rhythm.due().unwrap_or(now) };
        if waiting.timer.is_none_or(|timer| due < timer) {
            waiting.timer = Some(due);
            self.runtime.spawn(Arc::clone(self).release_at(due, now < due));
        }
        Ok(())
    }

    async fn release_at(self: Arc<Self>, due: Instant, on_tick: bool) {
        // Even a sleep into the past lasts until the timer's next millisecond.
        if Instant::now() < due {
            sleep_until(due).await;
        }
        let mut waiting = self.waiting.lock();
        if waiting.timer.take_if(|timer| *timer == due).is_none() {
            return; // The batches have left early.
        }
        waiting.rhythm.leave(Instant::now());
        for (partition, lane) in (0..).zip(&mut waiting.lanes) {
            lane.released = lane.units.len();
            lane.on_tick = on_tick;
            self.begin_calls(partition, lane);
        }
    }

    fn begin_calls(self: &Arc<Self>, partition: u32, lane: &mut Lane) {
        while let Some(units) = lane.begin_call() {
            self.runtime.spawn(Arc::clone(self).call(partition, units, lane.on_tick));
        }
    }

    async fn call(self: Arc<Self>, partition: u32, mut units: Vec<Unit>, on_tick: bool) {
        let callers = units.len();
        units.retain(|unit| !unit.answer.is_closed());
        let Some(oldest) = units.first() else { return self.end_call(partition, callers) };
        let deadline = oldest.joined + ANSWER_WITHIN;
        let lens: Vec<usize> = units.iter().map(|unit| unit.messages.len()).collect();
        let messages = units.iter_mut().flat_map(|unit| unit.messages.drain(..)).collect();
        let request = pb::EnqueueRequest { partition, messages, partitions: self.partitions, on_tick };
        // A local partition's code runs in this task, and its panic must not block the lane.
        let carried = AssertUnwindSafe(self.carry(request, deadline)).catch_unwind().await;
        // Before the answers, or a caller who returns at once would be counted twice.
        self.end_call(partition, callers);
        let Ok(mut results) = carried.map(Vec::into_iter) else { return };
        for (len, unit) in lens.into_iter().zip(units) {
            // A caller that does not listen any more has given up on the outcome.
            let _ = unit.answer.send(results.by_ref().take(len).collect());
        }
    }

    fn end_call(self: &Arc<Self>, partition: u32, callers: usize) {
        let mut waiting = self.waiting.lock();
        waiting.rhythm.answered(callers);
        let lane = &mut waiting.lanes[partition as usize];
        lane.calls -= 1;
        self.begin_calls(partition, lane);
    }

    async fn carry(&self, request: pb::EnqueueRequest, deadline: Instant) -> Results {
        let count = request.messages.len();
        let usual = terms(Effect::Idempotent);
        // Not patient: past the high-water mark the caller must hear it.
        let terms = Terms { patient: false, deadline: usual.deadline.min(deadline), ..usual };
        let attempt = |node, patience| self.transport.enqueue(node, &request, patience);
        match self.members.leaders.call(request.partition, terms, attempt).await {
            Ok(answer) => of_each(count, answer.reply.results.into_iter().map(Into::into).collect()),
            Err(error) => vec![Err(error.into()); count],
        }
    }
}

/// Cuts messages into pieces that fit one call each, in order.
fn chunks(messages: Vec<NewMessage>) -> Vec<Vec<NewMessage>> {
    let mut chunks: Vec<Vec<NewMessage>> = Vec::new();
    let mut bytes = 0;
    for message in messages {
        let cost = message_bytes(&message);
        let fits =
            chunks.last().is_some_and(|chunk| chunk.len() < BATCH_LEN_MAX && bytes + cost <= BATCH_BYTES_MAX);
        if fits {
            bytes += cost;
            chunks.last_mut().expect("there is one it fits into").push(message);
        } else {
            bytes = cost;
            chunks.push(vec![message]);
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn chunks_fit_a_call_and_keep_the_order() {
        let message = |number: u32, len: usize| NewMessage {
            key: Bytes::copy_from_slice(&number.to_be_bytes()),
            dedup_id: Bytes::from_static(b"d"),
            body: Bytes::from(vec![0; len]),
            ..NewMessage::default()
        };
        let many: Vec<NewMessage> =
            (0..5_000).map(|number| message(number, (number as usize * 37) % 3_000)).collect();
        let cut = chunks(many.clone());
        assert!(cut.len() > 5);
        for chunk in &cut {
            assert!(chunk.len() <= BATCH_LEN_MAX);
            assert!(chunk.iter().map(message_bytes).sum::<usize>() <= BATCH_BYTES_MAX);
        }
        assert_eq!(cut.concat(), many);
        assert!(chunks(Vec::new()).is_empty());
    }
}
