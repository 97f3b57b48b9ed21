//! Bootstraps a group from a snapshot, on the new disks of all its voters, before any of them starts.
//!
//! Each disk then looks as if the group had been loaded and compacted: the state holds the pairs, applied at
//! entry 0, and the log is purged up to that entry. No founder or bootstrap vote is needed, because the
//! caller names all disks.
//!
//! Invariant: a group is bootstrapped only on disks that hold nothing of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use openraft::vote::RaftLeaderId;
use world::{GroupId, UnixMs};

use crate::engine::EngineError;
use crate::host::Engines;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::member_id::MemberId;
use crate::state::{Amend, Pairs, StateStore};
use crate::types::{LeaderId, LogId, Membership, Peer, SnapshotMeta, StoredMembership, Vote};

/// The term in which the group seems to have been bootstrapped.
const TERM: u64 = 1;

#[derive(Clone, Copy, Debug)]
pub struct SnapshotBootstrap<'p> {
    pub group: GroupId,
    pub voters: &'p [(MemberId, String)],
    /// The group's clock at its first entry.
    pub now: UnixMs,
}

impl SnapshotBootstrap<'_> {
    /// Durably writes the group to one disk, unless the disk already holds it. `amend` must make the same
    /// changes on every disk.
    pub async fn put<M: Machine>(
        &self,
        engines: &Engines,
        machine: M,
        pairs: Pairs<'_>,
        amend: Amend<'_>,
    ) -> Result<(), EngineError> {
        let mut log = LogStore::open(self.group, Arc::clone(&engines.log), engines.log_writer.clone())?;
        let mut state = StateStore::open(self.group, Arc::clone(&engines.state), machine)?;
        if log.ends() != (None, None) || state.handle().applied().is_some() {
            return Err(EngineError::Failed(format!("this disk already holds {}", self.group)));
        }
        let (founder, _) = self.voters.first().expect("a group has voters");
        let leader = LeaderId::new(TERM, founder.raft_id());
        let meta = self.meta(LogId::new(leader, 0))?;
        state.bootstrap(&meta, self.now, pairs, amend).await.map_err(failed)?;
        log.save_vote(&Vote { leader_id: leader, committed: false }).await.map_err(failed)?;
        log.purge(LogId::new(leader, 0)).await.map_err(failed)
    }

    fn meta(&self, id: LogId) -> Result<SnapshotMeta, EngineError> {
        let peers = self.voters.iter().map(|(member, addr)| (member.raft_id(), Peer { addr: addr.clone() }));
        let peers: BTreeMap<u64, Peer> = peers.collect();
        let membership = Membership::new(vec![peers.keys().copied().collect()], peers).map_err(|error| {
            EngineError::Failed(format!("these voters do not form a valid group: {error}"))
        })?;
        let last_membership = StoredMembership::new(Some(id), membership);
        Ok(SnapshotMeta { last_log_id: Some(id), last_membership })
    }
}

fn failed(error: std::io::Error) -> EngineError {
    EngineError::Failed(error.to_string())
}
