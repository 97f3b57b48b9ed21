//! Enqueues messages. The applied state answers those that would change nothing, and the log decides the
//! rest.
//!
//! An answer from the applied state stays true. An accepted id is known forever, and counts never fall, so a
//! message that finds its cap reached never finds room later (a higher limit arrives with a different
//! message). Routes are forgotten only when nobody uses them any more.
//!
//! Such an answer could still be stale, because a deposed member does not know what its successor accepted.
//! It might refuse as capped an id that was since accepted under a higher limit, or acknowledge while it is
//! cut off. To stay linearizable, the answer is sent only if the member led when it read the state. The
//! barrier that starts the leadership epoch proves that everything earlier leaders accepted was applied
//! before the read. An entry or a read round that a quorum grants after the read, in the same epoch, proves
//! that no other leader accepted anything before the read.
//!
//! With a cap of 0, a caller only asks whether an id is known. A "no" must also cover messages in flight, so
//! it goes through the log.
//!
//! Invariant: a duplicate costs no log entry and no fsync. Neither does a message over a cap other than 0.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use replica::engine::{EngineError, View};
use world::mutant::{Mutant, armed};

use super::{
    BATCH_BYTES_MAX, Change, Kind, LeadershipEpoch, Partition, PartitionError, QueueError, QueueMachine,
    check_batch, unexpected,
};
use crate::api::NewMessage;
use crate::limits::{check_message, message_bytes};
use crate::machine::BatchCache;
use crate::wire::pb::enqueue_result::Outcome;
use crate::wire::pb::{Accepted, EnqueueReply, EnqueueRequest, EnqueueResult, Queued};
use crate::wire::unavailable;

impl Partition {
    pub(crate) async fn enqueue(&self, mut request: EnqueueRequest) -> Result<EnqueueReply, PartitionError> {
        self.enqueue_calls.fetch_add(1, Ordering::Relaxed);
        check_batch(request.messages.len(), request.messages.iter().map(message_bytes).sum())?;
        // The machine keeps the first number that it is told, for ever.
        if request.partitions != self.count {
            let known = self.count;
            let named = request.partitions;
            let reason =
                format!("the queue has {known} partitions, but the sender is configured for {named}");
            return Err(QueueError::Refused(reason).into());
        }
        // Begins the leadership epoch, so that it knows the messages that it accepts.
        let epoch = match self.leadership_epoch().await {
            Err(error @ PartitionError::NotLeader { .. }) => return Err(error),
            // Without a quorum for that just now, the log decides about all messages.
            epoch => epoch.ok(),
        };
        // One look for both: a reader waits while entries are applied.
        let (foreseen, has_room) =
            self.look(|machine, view| (self.foresee(view, epoch, &request.messages), self.has_room(machine)));
        let foreseen = foreseen.map_err(QueueError::from)?;
        let mut open = foreseen.iter().map(Option::is_none);
        request.messages.retain(|_| open.next().expect("one for each message"));
        let decided = if request.messages.is_empty() {
            self.barrier().await?;
            Vec::new()
        } else if has_room {
            self.propose_messages(request).await?
        } else {
            return Err(unavailable("the partition is past its high-water mark").into());
        };
        let confirmed = self.epoch() == epoch;
        let mut decided = decided.into_iter();
        let results = foreseen.into_iter().map(|outcome| match outcome {
            None => decided.next().expect("one answer for each message was checked"),
            Some(Outcome::Duplicate(_) | Outcome::Capped(_)) if !confirmed => {
                failed(unavailable("the leadership changed during the call")).into()
            }
            Some(outcome) => outcome.into(),
        });
        let mut results: Vec<EnqueueResult> = results.collect();
        self.add_bodies(&mut results);
        Ok(EnqueueReply { results })
    }

    /// Returns the outcomes that need no log: of bad messages and, in a leadership epoch, of repeated ones.
    fn foresee(
        &self,
        view: &dyn View,
        epoch: Option<LeadershipEpoch>,
        messages: &[NewMessage],
    ) -> Result<Vec<Option<Outcome>>, EngineError> {
        let outcome = |message: &NewMessage| -> Result<Option<Outcome>, EngineError> {
            if let Err(reason) = check_message(message).and_then(|()| (self.config.validate)(message)) {
                return Ok(Some(failed(QueueError::Refused(reason))));
            }
            if epoch.is_none() {
                return Ok(None);
            }
            let outcome = QueueMachine::settled(view, message)?;
            Ok(outcome.filter(|outcome| !matches!(outcome, Outcome::Capped(cap) if cap.limit == 0)))
        };
        let outcomes = messages.iter().map(outcome).collect::<Result<Vec<_>, _>>()?;
        let repeated =
            outcomes.iter().filter(|outcome| matches!(outcome, Some(Outcome::Duplicate(_)))).count();
        self.repeated.fetch_add(repeated as u64, Ordering::Relaxed);
        Ok(outcomes)
    }

    fn has_room(&self, machine: &QueueMachine) -> bool {
        let tally = machine.tally();
        tally.live < self.config.high_water_messages && tally.live_bytes < self.config.high_water_bytes
    }

    async fn propose_messages(&self, request: EnqueueRequest) -> Result<Vec<EnqueueResult>, PartitionError> {
        let count = request.messages.len();
        let accepted = || vec![EnqueueResult { outcome: Some(Outcome::Accepted(Accepted {})) }; count];
        let proposal = self.propose(Change::Enqueue(request));
        let outcome = if armed(Mutant::EnqueueBeforeSync) {
            const SLOW_SYNC: Duration = Duration::from_millis(100);
            let Ok(outcome) = tokio::time::timeout(SLOW_SYNC, proposal).await else { return Ok(accepted()) };
            outcome
        } else {
            proposal.await
        };
        match outcome {
            Err(PartitionError::Queue(QueueError::Unknown(_))) if armed(Mutant::UnknownIsSuccess) => {
                Ok(accepted())
            }
            Ok(Kind::Enqueued(reply)) if reply.results.len() == count => Ok(reply.results),
            Ok(other) => Err(unexpected(&other)),
            Err(error) => Err(error),
        }
    }

    /// Adds to duplicates what their ids carried.
    fn add_bodies(&self, results: &mut [EnqueueResult]) {
        if results.iter().any(|result| matches!(result.outcome, Some(Outcome::Duplicate(_)))) {
            self.look(|machine, view| {
                let mut cache = BatchCache::default();
                let mut left_bytes = BATCH_BYTES_MAX;
                for result in results {
                    let Some(Outcome::Duplicate(duplicate)) = &mut result.outcome else { continue };
                    let message =
                        machine.unsettled(view, duplicate.seq, &mut cache).map_err(QueueError::from);
                    match message.and_then(|message| body(message, &mut left_bytes)) {
                        Ok(body) => duplicate.body = body,
                        Err(error) => result.outcome = Some(failed(error)),
                    }
                }
            });
        }
    }
}

/// Returns what a message carried, until it is acked. Bodies of other sizes may have been enqueued under these
/// ids before, so the answer is bounded here.
fn body(message: Option<Queued>, left_bytes: &mut usize) -> Result<Option<Bytes>, QueueError> {
    let Some(message) = message else { return Ok(None) };
    if *left_bytes == 0 {
        return Err(unavailable("the answer would carry too many bodies"));
    }
    *left_bytes = left_bytes.saturating_sub(message.body.len());
    Ok(Some(message.body))
}

fn failed(error: QueueError) -> Outcome {
    Outcome::Failure(error.into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use world::clock::ManualClock;

    use super::*;
    use crate::testing::LocalQueue;

    #[tokio::test]
    async fn the_first_sender_does_not_choose_the_number_of_partitions() {
        let queue = LocalQueue::new(1, Arc::new(ManualClock::at(world::UnixMs(1))));
        let [route, key, dedup_id] = ["route", "key", "id"].map(Into::into);
        let messages = vec![NewMessage { route, key, dedup_id, ..NewMessage::default() }];
        let fits = |count: &u32| crate::partitioner::partition_of(&messages[0].route, *count) == 0;
        for (partitions, is_taken) in [((2..).find(fits).expect("some number"), false), (1, true)] {
            let request =
                EnqueueRequest { partition: 0, messages: messages.clone(), partitions, on_tick: false };
            assert_eq!(queue.partitions[0].enqueue(request).await.is_ok(), is_taken);
        }
    }
}
