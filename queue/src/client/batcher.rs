//! Batches enqueues for one partition. Messages that arrive while calls are in flight share the next call.
//!
//! There is no timer. A message is sent at once if no call is in flight, and batches grow with load. A call
//! costs the same whatever it holds, so a further call starts only when many callers are waiting.
//!
//! Invariant: the messages of one `enqueue` are sent in order, and a batch is sent only after the earlier
//! ones were accepted. So a key keeps its order whatever fails.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use world::net::leader::{Effect, Terms};
use world::rpc;

use super::{CALL_DEADLINE, Members, of_each, terms};
use crate::api::{Enqueued, NewMessage, QueueError};
use crate::limits::{BATCH_BYTES_MAX, BATCH_LEN_MAX, message_bytes};
use crate::wire::{pb, unavailable};

const CALLS_MAX: usize = 4;
/// Units that must wait for each call under way before another one begins.
const WAITING_PER_CALL: usize = 64;
/// Bytes that may wait in one batcher; more is refused for now.
const WAITING_BYTES_MAX: usize = 64 * BATCH_BYTES_MAX;

type Results = Vec<Result<Enqueued, QueueError>>;

/// Messages of one caller that fit one call.
struct Unit {
    messages: Vec<NewMessage>,
    bytes: usize,
    answer: oneshot::Sender<Results>,
}

#[derive(Default)]
pub(super) struct Waiting {
    units: VecDeque<Unit>,
    bytes: usize,
    calls: usize,
}

impl Waiting {
    fn is_call_due(&self) -> bool {
        self.calls < CALLS_MAX && self.calls * WAITING_PER_CALL <= self.units.len()
    }
}

pub(super) struct ProducerBatcher {
    pub(super) partition: u32,
    pub(super) partitions: u32,
    pub(super) members: Arc<Members>,
    pub(super) waiting: Mutex<Waiting>,
}

impl ProducerBatcher {
    pub(super) async fn enqueue(self: &Arc<Self>, messages: Vec<NewMessage>) -> Results {
        let count = messages.len();
        let mut results: Results = Vec::with_capacity(count);
        for chunk in chunks(messages) {
            let answers = self.send(chunk).await;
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

    async fn send(self: &Arc<Self>, messages: Vec<NewMessage>) -> Results {
        let count = messages.len();
        let bytes = messages.iter().map(message_bytes).sum();
        let (answer, answered) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if WAITING_BYTES_MAX < waiting.bytes + bytes {
                return vec![
                    Err(unavailable("too many messages are already waiting for this partition"));
                    count
                ];
            }
            waiting.bytes += bytes;
            waiting.units.push_back(Unit { messages, bytes, answer });
            if waiting.is_call_due() {
                waiting.calls += 1;
                tokio::spawn(Arc::clone(self).run());
            }
        }
        // The wait in the batcher and the call each have a deadline's time.
        match tokio::time::timeout(CALL_DEADLINE * 2, answered).await {
            Ok(Ok(results)) => results,
            _ => vec![
                Err(QueueError::Unknown("the queue did not answer within the deadline".to_owned()));
                count
            ],
        }
    }

    async fn run(self: Arc<Self>) {
        while let Some(units) = self.take_batch() {
            let lens: Vec<usize> = units.iter().map(|unit| unit.messages.len()).collect();
            let (messages, answers): (Vec<_>, Vec<_>) =
                units.into_iter().map(|unit| (unit.messages, unit.answer)).unzip();
            let messages: Vec<NewMessage> = messages.into_iter().flatten().collect();
            let mut results = self.carry(messages).await.into_iter();
            for (len, answer) in lens.into_iter().zip(answers) {
                // A caller that does not listen any more has given up on the outcome.
                let _ = answer.send(results.by_ref().take(len).collect());
            }
        }
    }

    /// The next units that fit one call; `None` ends this runner.
    fn take_batch(&self) -> Option<Vec<Unit>> {
        let mut waiting = self.waiting.lock();
        let mut units = Vec::new();
        let mut len = 0;
        let mut bytes = 0;
        while let Some(unit) = waiting.units.front() {
            let fits = len + unit.messages.len() <= BATCH_LEN_MAX && bytes + unit.bytes <= BATCH_BYTES_MAX;
            if !fits && !units.is_empty() {
                break;
            }
            assert!(fits, "a unit alone fits a call");
            let unit = waiting.units.pop_front().expect("it was looked at above");
            len += unit.messages.len();
            bytes += unit.bytes;
            waiting.bytes -= unit.bytes;
            units.push(unit);
        }
        if units.is_empty() {
            waiting.calls -= 1;
            return None;
        }
        Some(units)
    }

    async fn carry(&self, messages: Vec<NewMessage>) -> Results {
        let count = messages.len();
        let partition = self.partition;
        let partitions = self.partitions;
        let request = pb::EnqueueRequest { partition, messages, partitions };
        // Not patient: past the high-water mark the caller must hear it.
        let terms = Terms { patient: false, ..terms(Effect::Idempotent) };
        match self.members.call(partition, terms, &request, rpc!(enqueue)).await {
            Ok(answer) => of_each(count, answer.reply.results.into_iter().map(Into::into).collect()),
            Err(error) => vec![Err(error); count],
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
    fn one_leaves_at_once_and_further_calls_begin_for_many() {
        let mut waiting = Waiting::default();
        let mut begun = Vec::new();
        for arrived in 1..200 {
            let (answer, _) = oneshot::channel();
            waiting.units.push_back(Unit { messages: Vec::new(), bytes: 0, answer });
            if waiting.is_call_due() {
                waiting.calls += 1;
                waiting.units.clear();
                begun.push(arrived);
            }
        }
        assert_eq!(begun, [1, 65, 193]);
    }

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
