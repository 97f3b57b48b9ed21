//! Linearizable reads. One quorum round serves all readers that are waiting.
//!
//! In a round, a quorum confirms the leader, and this member applies everything that was committed by then. A
//! follower asks the leader to run the round. A group has two gates: one proves that this member leads, and
//! the other works on any member.
//!
//! Invariant: a reader passes only after a round that began after it arrived, so it sees every acknowledged
//! write.
//!
//! Not here: leader leases. They would save the round, but they depend on clocks.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::codec::pb;
use crate::error::ReadError;
use crate::group::Group;
use crate::limits::{LINK_RETRY_PAUSE, READERS_WAITING_MAX};
use crate::member_id::{MemberId, node_of};
use crate::types::TypeConfig;

type Reader = oneshot::Sender<Result<(), ReadError>>;

pub(crate) struct ReadGate {
    /// `None` once the replica stops.
    waiting: Mutex<Option<Vec<Reader>>>,
    arrived: Notify,
}

fn unavailable<T>(reason: impl ToString) -> Result<T, ReadError> {
    Err(ReadError::Unavailable(reason.to_string()))
}

impl ReadGate {
    pub(crate) fn new() -> ReadGate {
        ReadGate { waiting: Mutex::new(Some(Vec::new())), arrived: Notify::new() }
    }

    /// Waits for a round that begins after this call.
    pub(crate) async fn pass(&self, deadline: Duration) -> Result<(), ReadError> {
        let (reader, passed) = oneshot::channel();
        match &mut *self.waiting.lock() {
            Some(waiting) if waiting.len() < READERS_WAITING_MAX => waiting.push(reader),
            Some(_) => return unavailable("overloaded: too many reads are waiting"),
            None => return unavailable("shutting down"),
        }
        self.arrived.notify_one();
        match tokio::time::timeout(deadline, passed).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => unavailable("the replica stopped"),
            Err(_) => unavailable("no quorum answered within the deadline"),
        }
    }

    /// Waits for the readers of the next round. Returns `None` once the gate is closed.
    async fn next_readers(&self) -> Option<Vec<Reader>> {
        loop {
            self.arrived.notified().await;
            // A round costs as much as many reads. Without this, the first of the requests that arrived together
            // would get a round of its own, and the others would wait for it to end.
            tokio::task::yield_now().await;
            let readers = self.waiting.lock().as_mut().map(std::mem::take)?;
            if !readers.is_empty() {
                return Some(readers);
            }
        }
    }

    pub(crate) fn close(&self) {
        *self.waiting.lock() = None;
        self.arrived.notify_one();
    }
}

impl Group {
    /// Runs rounds for the readers at a gate. With `anywhere`, a follower asks the leader to run them.
    pub(crate) async fn serve_readers(self: Arc<Self>, anywhere: bool) {
        let gate = if anywhere { &self.member_gate } else { &self.gate };
        while let Some(readers) = gate.next_readers().await {
            let outcome = self.make_round(anywhere).await;
            {
                let mut counts = self.counts.lock();
                counts.read_rounds += 1;
                counts.reads += if outcome.is_ok() { readers.len() as u64 } else { 0 };
            }
            for reader in readers {
                let _ = reader.send(outcome.clone()); // A reader may have given up.
            }
        }
    }

    async fn make_round(&self, anywhere: bool) -> Result<(), ReadError> {
        let round = async {
            if !anywhere {
                return self.confirm_leadership().await;
            }
            loop {
                tokio::select! {
                    biased;
                    outcome = self.follow_leader() => match outcome {
                        Err(ReadError::NotLeader { .. }) => tokio::time::sleep(LINK_RETRY_PAUSE).await,
                        outcome => return outcome,
                    },
                    // A leader that is gone may never answer; the next one does.
                    () = self.next_leadership() => {}
                }
            }
        };
        let late = "no leader with a quorum answered within the deadline";
        tokio::time::timeout(self.config.read_deadline, round).await.unwrap_or_else(|_| unavailable(late))
    }

    async fn confirm_leadership(&self) -> Result<(), ReadError> {
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map(drop).map_err(read_error)
    }

    fn leader_and_address(&self) -> (Option<MemberId>, Option<String>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let Some(leader) = metrics.current_leader else { return (None, None) };
        let peer = metrics.membership_config.membership().get_node(&leader);
        (MemberId::from_raft_id(leader), peer.map(|peer| peer.addr.clone()))
    }

    /// Asks the leader how much was acknowledged, and waits until that is applied here.
    async fn follow_leader(&self) -> Result<(), ReadError> {
        let (leader, address) = self.leader_and_address();
        if leader == Some(self.own) {
            return self.confirm_leadership().await;
        }
        // That the leader cannot be asked means that it may have changed: the caller looks again.
        let unknown = ReadError::NotLeader { hint: None };
        let link = self.links.to(leader, &address.ok_or(unknown.clone())?).or_else(unavailable)?;
        let mut request = tonic::Request::new(pb::ReadIndexRequest { group: self.id.0 });
        request.set_timeout(self.config.read_deadline);
        let index = match link.control.clone().read_index(request).await {
            Ok(reply) => reply.into_inner().applied,
            Err(status) => {
                let leader = leader.map(tracing::field::display);
                tracing::debug!(group = %self.id, leader, %status, "the leader gave no read index");
                return Err(unknown);
            }
        };
        let reached = self.state.announcements().wait_for(|applied| *applied >= index).await.is_ok();
        if reached { Ok(()) } else { unavailable("the replica stopped") }
    }
}

fn read_error(error: RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> ReadError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            ReadError::NotLeader { hint: forward.leader_id.and_then(node_of) }
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(error)) => {
            ReadError::Unavailable(error.to_string())
        }
        RaftError::Fatal(fatal) => ReadError::Unavailable(format!("the replica stopped: {fatal}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn readers_that_arrive_together_share_the_first_round() {
        const READERS: usize = 8;
        let first_round = tokio::spawn(async {
            let gate = Arc::new(ReadGate::new());
            for _ in 0..READERS {
                let gate = Arc::clone(&gate);
                tokio::spawn(async move { gate.pass(Duration::MAX).await });
            }
            gate.next_readers().await.map(|readers| readers.len())
        });
        assert_eq!(first_round.await.expect("no panic"), Some(READERS));
    }
}
