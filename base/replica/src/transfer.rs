//! Transfers a group's leadership on request.
//!
//! Invariant: leadership goes only to a voter that answers and has caught up. A transfer permanently stops
//! the old leader's writes, so a failed transfer is followed by an election.

use std::time::Duration;

use tokio::time::Instant;
use world::NodeId;

use crate::codec::pb;
use crate::error::TransferError;
use crate::group::Group;
use crate::member::Member;
use crate::member_id::MemberId;

impl Group {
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
        let started = Instant::now();
        if self.raft.trigger().transfer_leader(target.raft_id()).await.is_err() {
            return Err(TransferError::NotLeader { hint: None });
        }
        if let Some(leader) = self.other_leader(self.config.election_patience()).await {
            return arrived(leader, to);
        }
        tracing::warn!(group = %self.id, target = %to, "leader transfer left no leader; asking for an election");
        let others = members.voters.iter().filter(|voter| **voter != target && **voter != self.own);
        for candidate in std::iter::once(&target).chain(others) {
            if started.elapsed() > self.config.transfer_deadline {
                break;
            }
            self.ask_to_elect(*candidate).await;
            if let Some(leader) = self.other_leader(self.config.election_patience()).await {
                return arrived(leader, to);
            }
        }
        let waited_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Err(TransferError::NoLeader { waited_ms })
    }

    async fn ask_to_elect(&self, candidate: MemberId) {
        let members = self.status().members;
        let Some(member) = members.iter().find(|member| member.member == candidate) else { return };
        let Ok(link) = self.links.to(Some(candidate), &member.address) else { return };
        let mut control = link.control.clone();
        let message = pb::ElectRequest { group: self.id.0 };
        let deadline = Duration::from_millis(self.config.election_min_ms);
        let asked = tokio::time::timeout(deadline, control.elect(message)).await;
        if !matches!(asked, Ok(Ok(_))) {
            tracing::warn!(group = %self.id, %candidate, "cannot ask the candidate to start an election");
        }
    }
}

fn arrived(leader: NodeId, to: NodeId) -> Result<(), TransferError> {
    if leader == to { Ok(()) } else { Err(TransferError::Elsewhere { leader }) }
}
