//! Transfers a group's leadership on request.
//!
//! Invariant: leadership goes only to a voter that answers and has caught up. The old leader's writes stop;
//! if the target has not taken over within an election timeout, Raft holds an ordinary election.

use world::NodeId;

use crate::error::TransferError;
use crate::group::Group;
use crate::member::Member;

impl Group {
    /// Hands leadership to the voter of the preferred zone. Returns `None` if this member is that voter, or does
    /// not lead.
    pub async fn return_leadership(&self) -> Option<(NodeId, Result<(), TransferError>)> {
        let preferred = self.members().voter_in(self.preferred.zone())?.node;
        if preferred == self.own.node || !self.is_leader() {
            return None;
        }
        Some((preferred, self.transfer_leader(preferred).await))
    }

    /// Hands leadership to `to` and waits until it leads.
    pub(crate) async fn hand_over(&self, to: NodeId) -> Result<(), TransferError> {
        if !self.is_leader() {
            return Err(TransferError::NotLeader { hint: self.leader() });
        }
        if to == self.own.node {
            return Ok(());
        }
        let members = self.members();
        let target = members.voter_of(to)?;
        members.check_caught_up(target)?;
        let term = self.standing().term;
        if self.raft.trigger().transfer_leader(target.raft_id()).await.is_err() {
            return Err(TransferError::NotLeader { hint: None });
        }
        let deadline = self.config.transfer_deadline;
        match self.leader_after(term, deadline).await {
            Some(leader) if leader == to => Ok(()),
            Some(leader) => Err(TransferError::Elsewhere { leader }),
            None => {
                let waited_ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
                Err(TransferError::NoLeader { waited_ms })
            }
        }
    }
}
