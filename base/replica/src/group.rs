//! One member of one Raft group. The owner of the state machine proposes and reads through it.
//!
//! Invariant: a command is acknowledged only after it is committed and applied. Every read barrier needs a
//! quorum.

pub(crate) mod batcher;
mod heartbeat;
pub(crate) mod reads;
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::type_config::alias::VoteOf;
use openraft::{Instant as _, Raft};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use world::group_clock::GroupClock;
use world::mutant::{Mutant, armed};
use world::{GroupId, NodeId, UnixMs};

use self::batcher::{Batcher, Urgency};
use self::reads::ReadGate;
use crate::config::ReplicaConfig;
use crate::engine::View;
use crate::error::{ProposeError, ReadError, TransferError};
use crate::limits::LEADER_LOST_AFTER;
use crate::link::Links;
use crate::log::BootstrapVote;
use crate::machine::Machine;
use crate::member::{Member, MemberOf, Paced};
use crate::member_id::{MemberId, node_of};
use crate::members;
use crate::state::{State, StateStore};
use crate::status::{Counts, GroupStatus, MemberStatus, Standing};
use crate::types::{LogId, TypeConfig};

/// The nodes that are meant to hold a group, each with its Raft address. Only its log says who its members are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    pub voters: Vec<(NodeId, String)>,
    /// The destination of a move.
    pub incoming: Option<(NodeId, String)>,
}

impl Holders {
    pub(crate) fn all(&self) -> impl Iterator<Item = &(NodeId, String)> {
        self.voters.iter().chain(&self.incoming)
    }

    pub(crate) fn includes(&self, node: NodeId) -> bool {
        self.all().any(|(holder, _)| *holder == node)
    }
}

pub struct Group {
    pub(crate) id: GroupId,
    pub(crate) own: MemberId,
    /// The first leader. Its zone is the preferred one.
    pub(crate) preferred: NodeId,
    pub(crate) holders: Mutex<Holders>,
    /// The last entry that this disk has held and deleted (`log::departure`).
    pub(crate) forgotten: Option<LogId>,
    /// Held from the decision about a change of the members to its end.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) config: ReplicaConfig,
    pub(crate) raft: Raft<TypeConfig, StateStore>,
    pub(crate) state: Arc<State>,
    pub(crate) links: Arc<Links>,
    pub(crate) bootstrap_vote: BootstrapVote,
    /// Time of a leader's last message.
    pub(crate) heard_at: Arc<Mutex<Option<Instant>>>,
    pub(crate) clock: GroupClock,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) gate: ReadGate,
    /// The read gate that followers can pass too.
    pub(crate) member_gate: ReadGate,
    pub(crate) counts: Mutex<Counts>,
    /// Background tasks. They keep the group alive until it is stopped.
    pub(crate) tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Group {
    /// Returns the state that this member has applied. Reads are linearizable only after a read barrier.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Returns true if this member leads. Raft writes only within a lease from the last heartbeat that a quorum
    /// answered. So this waits for a new leader's first quorum, and for the next one if the lease has just
    /// expired, as it does between two heartbeats on a long line.
    async fn may_write(&self) -> bool {
        let lease = Duration::from_millis(self.config.election_max_ms);
        let is_renewal_due = |age: Duration| (lease..self.config.election_patience()).contains(&age);
        let mut metrics = self.raft.metrics();
        let settled = async {
            loop {
                let (leads, answered) = {
                    let metrics = metrics.borrow_watched();
                    let alone = metrics.membership_config.membership().voter_ids().count() == 1;
                    let acked = metrics.last_quorum_acked.is_some_and(|at| !is_renewal_due(at.elapsed()));
                    (metrics.state.is_leader(), acked || alone)
                };
                if !leads || answered {
                    return leads;
                }
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
        };
        tokio::time::timeout(self.config.election_patience(), settled).await.unwrap_or(false)
    }

    async fn submit(&self, command: Bytes, urgency: Urgency) -> Result<Bytes, ProposeError> {
        if !self.may_write().await {
            let hint = self.leader().filter(|leader| *leader != self.own.node);
            return Err(ProposeError::NotLeader { hint });
        }
        if self.state.is_stalled() {
            self.counts.lock().refused += 1;
            return Err(ProposeError::Refused(
                "the leader's store is stalled: its disk lags behind".to_owned(),
            ));
        }
        let outcome =
            self.batcher.propose(self.state.check, command, urgency, self.config.propose_deadline).await;
        outcome.inspect_err(|error| {
            let mut counts = self.counts.lock();
            match error {
                ProposeError::Unknown(_) => counts.unknown += 1,
                ProposeError::Refused(_) | ProposeError::Invalid(_) => counts.refused += 1,
                ProposeError::NotLeader { .. } => {}
            }
        })
    }

    /// Tells this member which nodes are meant to hold the group now. It accepts their calls even before its log
    /// names them.
    pub fn set_holders(&self, holders: Holders) {
        self.links.configure(holders.all());
        *self.holders.lock() = holders;
    }

    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.raft.metrics().borrow_watched().current_leader.and_then(node_of)
    }

    pub fn status(&self) -> GroupStatus {
        let mut metrics = self.raft.metrics();
        let mut status = self.report(&metrics.borrow_and_update());
        // If Raft's task panics, the only sign is that its end of the metrics channel closes.
        if let Some(Err(_)) = metrics.changed().now_or_never() {
            status.stopped.get_or_insert_with(|| "Raft panicked".to_owned());
        }
        status
    }

    fn report(&self, metrics: &RaftMetrics<TypeConfig>) -> GroupStatus {
        let membership = metrics.membership_config.membership();
        let voters = members_of(&mut membership.voter_ids());
        let members = membership.nodes().filter_map(|(id, peer)| {
            let member = MemberId::from_raft_id(*id)?;
            Some(MemberStatus {
                member,
                votes: voters.contains(&member),
                address: peer.addr.clone(),
                alive: member == self.own || self.answers(metrics, member),
                matched: metrics.replication.as_ref().and_then(|held| held.get(id)).map(index),
            })
        });
        let standing = standing(metrics);
        GroupStatus {
            group: self.id,
            node: self.own.node,
            stopped: metrics.running_state.as_ref().err().map(ToString::to_string),
            leader: standing.leader.filter(|_| self.hears_leader(metrics)),
            is_leader: metrics.state.is_leader(),
            term: standing.term,
            last_index: standing.last_index,
            applied_index: standing.applied_index,
            snapshot_index: index(&metrics.snapshot),
            purged_index: index(&metrics.purged),
            members: members.collect(),
            joint: membership.get_joint_config().len() > 1,
            counts: Counts {
                applying_us: self.state.applying_us.load(Ordering::Relaxed),
                ..*self.counts.lock()
            },
        }
    }

    // Of three voters, a leader and one that hears it are a quorum.
    fn hears_leader(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        let acked = metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() < LEADER_LOST_AFTER);
        let heard = self.heard_at.lock().is_some_and(|at| at.elapsed() < LEADER_LOST_AFTER);
        heard || (metrics.state.is_leader() && (is_alone || acked))
    }

    fn answers(&self, metrics: &RaftMetrics<TypeConfig>, member: MemberId) -> bool {
        let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&member.raft_id()));
        heard.copied().flatten().is_some_and(|heard| heard.elapsed() < self.config.election_patience())
    }

    /// Waits for a leader of a term after `term`.
    pub(crate) async fn leader_after(&self, term: u64, patience: Duration) -> Option<NodeId> {
        let later = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.current_leader.and_then(node_of).filter(|_| metrics.current_term > term)
        };
        let wait = self.raft.wait(Some(patience));
        let waited = wait.metrics(|metrics| later(metrics).is_some(), "a later leader").await;
        waited.ok().as_ref().and_then(later)
    }

    /// Resolves when the leadership moves after this call.
    pub(crate) fn next_leadership(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut server = self.raft.server_metrics();
        let led = leadership(&server.borrow_watched());
        async move {
            while leadership(&server.borrow_watched()) == led {
                if server.changed().await.is_err() {
                    pending::<()>().await;
                }
            }
        }
    }

    pub(crate) fn is_formed(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().next().is_some()
    }
}

#[async_trait]
impl Member for Group {
    async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        self.submit(command, Urgency::Prompt).await
    }

    async fn propose_paced(&self, command: Bytes, batch: Paced) -> Result<Bytes, ProposeError> {
        self.submit(command, Urgency::Paced(batch)).await
    }

    async fn read_barrier(&self) -> Result<(), ReadError> {
        if armed(Mutant::StaleRouteAccepted) && !self.holders.lock().includes(self.own.node) {
            return Ok(());
        }
        if !self.is_leader() {
            return Err(ReadError::NotLeader { hint: self.leader() });
        }
        if armed(Mutant::ReadWithoutQuorum) {
            return Ok(());
        }
        self.gate.pass(self.config.read_deadline).await
    }

    async fn read_barrier_anywhere(&self) -> Result<(), ReadError> {
        if armed(Mutant::ReadWithoutQuorum) && self.is_leader() {
            return Ok(());
        }
        self.member_gate.pass(self.config.read_deadline).await
    }

    fn read(&self, visit: &mut dyn FnMut(&dyn View)) {
        self.state.view(|view| visit(view));
    }

    fn read_long(&self, visit: &mut dyn FnMut(&dyn View)) {
        visit(&self.state.pin().view());
    }

    fn applied(&self) -> watch::Receiver<u64> {
        self.state.announcements()
    }

    fn next_change(&self) -> BoxFuture<'static, ()> {
        let mut applied = self.applied();
        applied.mark_unchanged();
        let moved = self.next_leadership();
        Box::pin(async move {
            tokio::select! {
                biased;
                Ok(()) = applied.changed() => {}
                () = moved => {}
            }
        })
    }

    fn standing(&self) -> Standing {
        standing(&self.raft.metrics().borrow_watched())
    }

    fn is_led(&self) -> bool {
        self.hears_leader(&self.raft.metrics().borrow_watched())
    }

    fn term_token(&self) -> Option<(u64, NodeId)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        let own = vote.leader_id.node_id == self.own.raft_id();
        let leads = metrics.state.is_leader() && vote.committed && own;
        leads.then_some((vote.leader_id.term, self.own.node))
    }

    fn now(&self) -> UnixMs {
        self.clock.now(self.state.now())
    }

    fn members(&self) -> members::View {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let last_index = metrics.last_log_index.unwrap_or(0);
        let mut alive: BTreeMap<MemberId, u64> = BTreeMap::from([(self.own, last_index)]);
        for (id, held) in metrics.replication.iter().flatten() {
            if let (Some(member), Some(held)) = (MemberId::from_raft_id(*id), held)
                && self.answers(&metrics, member)
            {
                alive.insert(member, held.index);
            }
        }
        let majorities = membership.get_joint_config().iter();
        members::View {
            voters: members_of(&mut membership.voter_ids()),
            learners: members_of(&mut membership.non_write_voter_ids()),
            majorities: majorities.map(|voters| members_of(&mut voters.iter().copied())).collect(),
            pending: *metrics.membership_config.log_id() > metrics.local_committed,
            last_index,
            alive,
            lag_entries_max: self.config.transfer_lag_entries_max,
        }
    }

    async fn snapshot(&self) -> Result<(), ReadError> {
        let triggered = self.raft.trigger().snapshot().await;
        triggered.map_err(|fatal| ReadError::Unavailable(format!("the replica stopped: {fatal}")))
    }

    async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        self.hand_over(to).await
    }
}

impl<M: Machine> MemberOf<M> for Group {
    fn look(&self, visit: &mut dyn FnMut(&M, &dyn View)) {
        self.state.read(|machine: &M, view| visit(machine, view));
    }
}

fn standing(metrics: &RaftMetrics<TypeConfig>) -> Standing {
    Standing {
        leader: metrics.current_leader.and_then(node_of),
        term: metrics.current_term,
        last_index: metrics.last_log_index.unwrap_or(0),
        committed_index: index(&metrics.local_committed),
        applied_index: index(&metrics.last_applied),
    }
}

fn members_of(ids: &mut dyn Iterator<Item = u64>) -> BTreeSet<MemberId> {
    ids.filter_map(MemberId::from_raft_id).collect()
}

fn index(id: &Option<LogId>) -> u64 {
    id.as_ref().map_or(0, |id| id.index)
}

/// Returns the leader and the vote; they change with every new leadership.
fn leadership(metrics: &RaftServerMetrics<TypeConfig>) -> (Option<u64>, VoteOf<TypeConfig>) {
    (metrics.current_leader, metrics.vote)
}
