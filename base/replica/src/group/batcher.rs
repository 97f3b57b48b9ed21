//! Batches many small commands into a few large proposals.
//!
//! Commands collect in the backlog while earlier proposals are in flight and while other ready tasks run. A
//! proposal costs the same whatever it holds, so one that would be smaller than the last waits briefly for more. So
//! batches grow with load, and a single caller never waits.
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

use crate::backlog::{Backlog, Bounds, Full};
use crate::error::ProposeError;
use crate::group::Group;
use crate::limits::{
    BACKLOG_BYTES_MAX, BACKLOG_COMMANDS_MAX, FILL_WITHIN, GATHER_YIELDS_IN_VAIN_MAX, GATHER_YIELDS_MAX,
    PROPOSAL_BYTES_MAX, PROPOSAL_COMMANDS_MAX, PROPOSALS_IN_FLIGHT_MAX,
};
use crate::member::Member;
use crate::member_id::node_of;
use crate::state::Check;
use crate::types::{Proposal, TypeConfig};

type Outcome = Result<Bytes, ProposeError>;
type Caller = oneshot::Sender<Outcome>;

pub(crate) struct Batcher {
    backlog: Mutex<Backlog<Caller>>,
    arrived: Notify,
}

impl Batcher {
    pub(crate) fn new() -> Batcher {
        let bounds = Bounds {
            backlog_commands_max: BACKLOG_COMMANDS_MAX,
            backlog_bytes_max: BACKLOG_BYTES_MAX,
            proposal_commands_max: PROPOSAL_COMMANDS_MAX,
            proposal_bytes_max: PROPOSAL_BYTES_MAX,
        };
        Batcher { backlog: Mutex::new(Backlog::new(bounds)), arrived: Notify::new() }
    }

    pub(crate) async fn propose(&self, check: Check, command: Bytes, deadline: Duration) -> Outcome {
        check(&command).map_err(ProposeError::Invalid)?;
        let (caller, mut reply) = oneshot::channel();
        let place = self.backlog.lock().push(command, caller).map_err(refusal)?;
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
        let Batcher { backlog, arrived } = &self.batcher;
        let mut in_flight = FuturesUnordered::new();
        let mut latest = Latest { commands: 1, at: Instant::now() };
        loop {
            let mut delayed_until = None;
            while in_flight.len() < PROPOSALS_IN_FLIGHT_MAX {
                delayed_until = latest.delays(backlog.lock().len(), Instant::now());
                if delayed_until.is_some() {
                    break;
                }
                if 1 < latest.commands {
                    self.batcher.gather().await;
                }
                let taken = backlog.lock().take();
                if taken.is_empty() {
                    break;
                }
                latest = Latest { commands: taken.len(), at: Instant::now() };
                let (commands, callers): (Vec<Bytes>, Vec<Caller>) = taken.into_iter().unzip();
                let proposal = Proposal::pack(self.now().0, commands.iter().map(Bytes::as_ref));
                let (responder, result) = ProgressResponder::complete_only();
                match self.raft.client_write_ff(proposal, Some(responder)).await {
                    Ok(()) => in_flight.push(async move { (result.await.ok(), callers) }),
                    // The request did not reach the core, so nothing was appended. Another member will lead.
                    Err(_stopped) => answer_all(callers, &ProposeError::NotLeader { hint: None }),
                }
            }
            tokio::select! {
                biased;
                Some((result, callers)) = in_flight.next(), if !in_flight.is_empty() => self.settle(result, callers),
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
        let batcher = Arc::new(Batcher::new());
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
