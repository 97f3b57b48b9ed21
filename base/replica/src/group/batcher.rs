//! Batches many small commands into a few large proposals.
//!
//! Commands collect in the backlog while earlier proposals are in flight and while other ready tasks run. A
//! proposal costs the same whatever it holds, so one that would be smaller than the last waits briefly for more. So
//! batches grow with load, and a single caller never waits.
//!
//! While paced commands arrive, their [`Rhythm`] decides instead, and all other commands ride in their entries.
//!
//! Invariant: each command is answered exactly once. The answer is "refused" or "not the leader" only if the
//! command certainly reached no log. Every other failure is "unknown".
//!
//! Not here: retries. Only the caller knows whether its command is safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};
use world::rhythm::{FULL, Rhythm, TICK};

use crate::backlog::{Backlog, Bounds, Full, Place};
use crate::error::ProposeError;
use crate::group::Group;
use crate::limits::{
    BACKLOG_BYTES_MAX, BACKLOG_COMMANDS_MAX, FILL_WITHIN, GATHER_YIELDS_IN_VAIN_MAX, GATHER_YIELDS_MAX,
    PROPOSAL_BYTES_MAX, PROPOSAL_COMMANDS_MAX, PROPOSALS_IN_FLIGHT_MAX,
};
use crate::member::{Member, Paced};
use crate::member_id::node_of;
use crate::state::Check;
use crate::types::TypeConfig;

type Outcome = Result<Bytes, ProposeError>;
type Caller = oneshot::Sender<Outcome>;

/// The way in which a command waits for others.
#[derive(Clone, Copy)]
pub(crate) enum Urgency {
    Prompt,
    Paced(Paced),
}

pub(crate) struct Batcher {
    backlog: Mutex<Backlog<Caller>>,
    /// Locked after the backlog, where both are needed.
    pace: Mutex<Pace>,
    arrived: Notify,
}

/// The paced commands that wait.
struct Pace {
    rhythm: Rhythm,
    messages: usize,
}

impl Batcher {
    /// Creates a batcher whose ticks count from `origin`.
    pub(crate) fn new(origin: Instant) -> Batcher {
        let bounds = Bounds {
            backlog_commands_max: BACKLOG_COMMANDS_MAX,
            backlog_bytes_max: BACKLOG_BYTES_MAX,
            proposal_commands_max: PROPOSAL_COMMANDS_MAX,
            proposal_bytes_max: PROPOSAL_BYTES_MAX,
        };
        let pace = Mutex::new(Pace { rhythm: Rhythm::new(origin), messages: 0 });
        Batcher { backlog: Mutex::new(Backlog::new(bounds)), pace, arrived: Notify::new() }
    }

    pub(crate) async fn propose(
        &self,
        check: Check,
        command: Bytes,
        urgency: Urgency,
        deadline: Duration,
    ) -> Outcome {
        check(&command).map_err(ProposeError::Invalid)?;
        let (caller, mut reply) = oneshot::channel();
        let place = self.push(command, urgency, caller).map_err(refusal)?;
        self.arrived.notify_one();
        let unknown = |reason: &str| Err(ProposeError::Unknown(reason.to_owned()));
        match tokio::time::timeout(deadline, &mut reply).await {
            Ok(outcome) => outcome.unwrap_or_else(|_| unknown("the replica stopped")),
            Err(_) if self.backlog.lock().withdraw(place) => Err(ProposeError::Refused(
                "overloaded: the command was not proposed within its deadline".to_owned(),
            )),
            // Taken between the deadline and the withdrawal: the answer may be there already.
            Err(_) => reply.try_recv().unwrap_or_else(|_| unknown("no reply within the deadline")),
        }
    }

    fn push(&self, command: Bytes, urgency: Urgency, caller: Caller) -> Result<Place, Full> {
        let mut backlog = self.backlog.lock();
        let place = backlog.push(command, caller)?;
        if let Urgency::Paced(Paced { messages, on_tick }) = urgency {
            let mut pace = self.pace.lock();
            pace.rhythm.join(Instant::now());
            pace.messages += messages;
            if on_tick {
                pace.rhythm.await_tick();
            }
        }
        Ok(place)
    }

    /// Returns the time at which the rhythm sends the waiting commands; `None` if it is idle or none waits.
    fn paced_for(&self, now: Instant) -> Option<Instant> {
        let backlog = self.backlog.lock();
        let pace = self.pace.lock();
        let idle_from = pace.rhythm.idle_from();
        let has_riders = 0 < backlog.len() && now < idle_from;
        let due = pace.rhythm.due().or(has_riders.then_some(idle_from))?;
        Some(if FULL <= pace.messages || backlog.fills_proposal() { now } else { due })
    }

    /// Takes the commands of the next proposal. Also returns the number of callers that leave the rhythm's batch.
    fn take(&self) -> (Vec<(Bytes, Caller)>, usize) {
        let mut backlog = self.backlog.lock();
        let mut pace = self.pace.lock();
        pace.messages = 0;
        (backlog.take(), pace.rhythm.leave(Instant::now()))
    }

    fn answered(&self, paced: usize) {
        self.pace.lock().rhythm.answered(paced);
    }

    /// Returns the time by which another entry follows if the load goes on; `None` if the rhythm is idle.
    pub(crate) fn next_entry_by(&self, now: Instant) -> Option<Instant> {
        let idle_from = self.pace.lock().rhythm.idle_from();
        (now < idle_from).then(|| idle_from + TICK)
    }

    pub(crate) fn close(&self) {
        let callers = self.backlog.lock().close();
        answer_all(callers, &refusal(Full::Closed));
        self.arrived.notify_one();
    }

    /// Yields to ready tasks for as long as they add commands to the backlog.
    async fn gather(&self) {
        let mut waiting = self.backlog.lock().len();
        let mut in_vain = 0;
        for _ in 0..GATHER_YIELDS_MAX {
            if waiting == 0 || waiting >= PROPOSAL_COMMANDS_MAX || in_vain == GATHER_YIELDS_IN_VAIN_MAX {
                return;
            }
            tokio::task::yield_now().await;
            let more = self.backlog.lock().len();
            in_vain = if more > waiting { 0 } else { in_vain + 1 };
            waiting = more;
        }
    }
}

/// The size and the time of a group's latest proposal.
struct Latest {
    commands: usize,
    at: Instant,
}

impl Latest {
    /// Returns the time until which this many commands wait for more; `None` if they need not.
    fn delays(&self, waiting: usize, now: Instant) -> Option<Instant> {
        let until = self.at + FILL_WITHIN;
        ((1..self.commands).contains(&waiting) && now < until).then_some(until)
    }
}

impl Group {
    pub(crate) async fn propose_batches(self: Arc<Self>) {
        let Batcher { backlog, arrived, .. } = &*self.batcher;
        let mut in_flight = FuturesUnordered::new();
        let mut latest = Latest { commands: 1, at: Instant::now() };
        loop {
            let mut delayed_until = None;
            while in_flight.len() < PROPOSALS_IN_FLIGHT_MAX {
                let now = Instant::now();
                let waiting = backlog.lock().len();
                let paced_for = self.batcher.paced_for(now);
                delayed_until =
                    paced_for.or_else(|| latest.delays(waiting, now)).filter(|until| now < *until);
                if waiting == 0 || delayed_until.is_some() {
                    break;
                }
                if paced_for.is_none() && 1 < latest.commands {
                    self.batcher.gather().await;
                }
                let (taken, paced) = self.batcher.take();
                if taken.is_empty() {
                    self.batcher.answered(paced);
                    break;
                }
                latest = Latest { commands: taken.len(), at: Instant::now() };
                let (commands, callers): (Vec<Bytes>, Vec<Caller>) = taken.into_iter().unzip();
                let proposal = self.state.pack(self.now(), &commands);
                let (responder, result) = ProgressResponder::complete_only();
                match self.raft.client_write_ff(proposal, Some(responder)).await {
                    Ok(()) => in_flight.push(async move { (result.await.ok(), callers, paced) }),
                    // The request did not reach the core, so nothing was appended. Another member will lead.
                    Err(_stopped) => answer_all(callers, &ProposeError::NotLeader { hint: None }),
                }
            }
            tokio::select! {
                biased;
                Some((result, callers, paced)) = in_flight.next(), if !in_flight.is_empty() => {
                    self.batcher.answered(paced);
                    self.settle(result, callers);
                }
                () = arrived.notified(), if in_flight.len() < PROPOSALS_IN_FLIGHT_MAX => {}
                () = sleep_until(delayed_until.unwrap_or(latest.at)), if delayed_until.is_some() => {}
            }
        }
    }

    fn settle(&self, result: Option<ClientWriteResult<TypeConfig>>, callers: Vec<Caller>) {
        let error = match result {
            Some(Ok(response)) => {
                let replies = response.data;
                assert_eq!(replies.len(), callers.len(), "a proposal has one reply per command");
                {
                    let mut counts = self.counts.lock();
                    counts.proposals += 1;
                    counts.commands += callers.len() as u64;
                }
                for (caller, reply) in callers.into_iter().zip(replies) {
                    let _ = caller.send(Ok(reply)); // A caller may have given up.
                }
                return;
            }
            Some(Err(ClientWriteError::ForwardToLeader(forward))) => {
                ProposeError::NotLeader { hint: forward.leader_id.and_then(node_of) }
            }
            Some(Err(error)) => ProposeError::Unknown(format!("leadership was lost: {error}")),
            None => ProposeError::Unknown("the replica stopped".to_owned()),
        };
        answer_all(callers, &error);
    }
}

fn answer_all(callers: Vec<Caller>, error: &ProposeError) {
    for caller in callers {
        let _ = caller.send(Err(error.clone()));
    }
}

fn refusal(full: Full) -> ProposeError {
    ProposeError::Refused(match full {
        Full::Backlog => "overloaded: too many commands are waiting".to_owned(),
        Full::Closed => "shutting down".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ready_commands_come_along_and_late_ones_are_not_waited_for() {
        let batcher = Arc::new(Batcher::new(Instant::now()));
        let push = |batcher: &Batcher| {
            let (caller, _) = oneshot::channel();
            batcher.backlog.lock().push(Bytes::from_static(b"command"), caller).expect("room");
        };
        // Each comes one turn after the one before it; the last one after too many turns without any.
        for turns in (0..10).chain([10 + GATHER_YIELDS_IN_VAIN_MAX + 1]) {
            let batcher = Arc::clone(&batcher);
            tokio::spawn(async move {
                for _ in 0..turns {
                    tokio::task::yield_now().await;
                }
                push(&batcher);
            });
        }
        batcher.gather().await;
        assert_eq!(batcher.backlog.lock().len(), 0, "without a command there is nothing to wait for");
        push(&batcher);
        batcher.gather().await;
        assert_eq!(batcher.backlog.lock().len(), 11);
        batcher.gather().await;
        assert_eq!(batcher.backlog.lock().len(), 12, "it came later");
    }

    #[tokio::test(start_paused = true)]
    async fn prompt_commands_ride_with_paced_ones_and_a_full_entry_leaves_early() {
        let now = Instant::now();
        let batcher = Batcher::new(now);
        let push = |urgency| batcher.push(Bytes::new(), urgency, oneshot::channel().0).expect("room");
        let paced = |messages| Urgency::Paced(Paced { messages, on_tick: false });
        push(Urgency::Prompt);
        assert_eq!((batcher.paced_for(now), batcher.next_entry_by(now)), (None, None));
        push(paced(1));
        assert_eq!(batcher.paced_for(now), Some(now), "the path was idle");
        assert_eq!(batcher.take().1, 1);
        assert_eq!(batcher.next_entry_by(now), Some(now + 2 * TICK));

        push(Urgency::Prompt);
        assert_eq!(batcher.paced_for(now), Some(now + TICK));
        assert_eq!(batcher.paced_for(now + TICK), None, "no entry came to ride in");
        push(paced(FULL - 1));
        assert_eq!(batcher.paced_for(now), Some(now + TICK));
        push(paced(1));
        assert_eq!(batcher.paced_for(now), Some(now));
    }

    #[test]
    fn only_a_proposal_that_is_smaller_than_the_last_waits_and_only_briefly() {
        let at = Instant::now();
        let until = at + FILL_WITHIN;
        assert_eq!(Latest { commands: 8, at }.delays(7, at), Some(until));
        assert_eq!(Latest { commands: 8, at }.delays(8, at), None);
        assert_eq!(Latest { commands: 8, at }.delays(7, until), None);
        assert_eq!(Latest { commands: 8, at }.delays(0, at), None);
        assert_eq!(Latest { commands: 1, at }.delays(1, at), None);
    }
}
