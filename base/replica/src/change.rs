//! Applies membership changes on a group's leader.
//!
//! Invariant: a change starts only if [`crate::members`] allows it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use world::NodeId;

use crate::group::Group;
use crate::member::Member;
use crate::member_id::{MemberId, node_of};
use crate::members::{MemberError, Step};
use crate::types::Peer;

/// Time after which the outcome of one step of a change is unknown.
const CHANGE_DEADLINE: Duration = Duration::from_secs(10);

/// Error of a membership change. Nothing was changed, unless the error is `Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("not the leader; {}", .hint.map_or("no leader is known".to_owned(), |l| format!("try {l}")))]
    NotLeader { hint: Option<NodeId> },
    #[error("refused: {0}")]
    Refused(#[from] MemberError),
    #[error("refused by raft: {0}")]
    Raft(String),
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

impl Group {
    /// Takes the next step in replacing a node's other disks with `new`, at `address`, and returns that step.
    /// Call it until it returns [`Step::Done`]; it is safe to interrupt. With `look`, it only reports the
    /// step.
    pub async fn replace(&self, new: MemberId, address: &str, look: bool) -> Result<Step, ChangeError> {
        let _turn = self.changing.lock().await;
        if !self.is_leader() {
            return Err(ChangeError::NotLeader { hint: self.leader() });
        }
        let step = self.members().next_step(new)?;
        if !look {
            self.change_members(&step, Some(new), address).await?;
        }
        Ok(step)
    }

    /// Carries out a step. `new` is the member that it may add, at `address`.
    pub(crate) async fn change_members(
        &self,
        step: &Step,
        new: Option<MemberId>,
        address: &str,
    ) -> Result<(), ChangeError> {
        let ids = |members: &BTreeSet<MemberId>| -> BTreeSet<u64> {
            members.iter().map(|member| member.raft_id()).collect()
        };
        let change = match step {
            // An empty change completes a joint change whose leader was lost between its two entries.
            Step::FinishChange => ChangeMembers::AddVoterIds(BTreeSet::new()),
            Step::AddLearner => {
                let new = new.expect("only a disk that answers is added");
                let peer = Peer { addr: address.to_owned() };
                ChangeMembers::AddNodes(BTreeMap::from([(new.raft_id(), peer)]))
            }
            Step::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(ids(voters)),
            Step::RemoveLearners(learners) => ChangeMembers::RemoveNodes(ids(learners)),
            Step::Wait { .. } | Step::Done => return Ok(()),
        };
        // Members that the change leaves without a vote are members no longer.
        let written = tokio::time::timeout(CHANGE_DEADLINE, self.raft.change_membership(change, false)).await;
        let written = written.map_err(|_| {
            ChangeError::Unknown("the membership change did not finish within the deadline".to_owned())
        })?;
        // New voters take two log entries, into the joint configuration and out of it: either may fail.
        let nothing_done = !matches!(step, Step::SetVoters(_));
        match written {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) if nothing_done => {
                Err(ChangeError::NotLeader { hint: forward.leader_id.and_then(node_of) })
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Err(ChangeError::Raft(error.to_string()))
            }
            Err(error) => Err(ChangeError::Unknown(error.to_string())),
        }
    }
}
