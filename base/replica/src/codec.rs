//! Encodes Raft values as protobuf: after a format byte on disk, and inside a gRPC frame on the wire.
//!
//! Invariant: decoding returns the encoded value or an error, and never panics. Field numbers and the format
//! are frozen.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::vote::RaftLeaderId;
use prost::Message;

use crate::engine::EngineError;
use crate::limits::NUMBER_END;
use crate::types::{
    Entry, LeaderId, LogId, Membership, Peer, Proposal, SnapshotMeta, StoredMembership, Vote,
};

#[allow(clippy::all)]
pub mod pb {
    tonic::include_proto!("hongbao.replica.v1");
}

pub const FORMAT: u8 = 1;

/// The highest feature level that this version accepts. Level 1 adds the queue's batches.
pub const LEVEL: u32 = 1;

/// Error for bytes or messages that cannot be decoded or are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("cannot decode the message: {0}")]
    Malformed(String),
    #[error("unknown format {found}; this version writes format {FORMAT}")]
    Format { found: u8 },
    #[error("unknown feature level {found}; this version supports up to {LEVEL}. Upgrade this node")]
    Level { found: u32 },
    #[error("invalid Raft message: {0}")]
    Impossible(String),
    #[error("membership is inconsistent: {0}")]
    Membership(String),
}

impl From<CodecError> for EngineError {
    fn from(error: CodecError) -> EngineError {
        EngineError::Corrupt(error.to_string())
    }
}

pub fn store<M: Message>(message: &M) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + message.encoded_len());
    store_into(message, &mut bytes);
    bytes.freeze()
}

pub(crate) fn store_into<M: Message>(message: &M, buffer: &mut BytesMut) {
    buffer.put_u8(FORMAT);
    buffer.reserve(message.encoded_len());
    message.encode(buffer).expect("a growing buffer has room");
}

pub fn load<M: Message + Default>(mut stored: Bytes) -> Result<M, CodecError> {
    let found = stored.first().copied().unwrap_or(0);
    if found != FORMAT {
        return Err(CodecError::Format { found });
    }
    M::decode(stored.split_off(1)).map_err(|error| CodecError::Malformed(error.to_string()))
}

pub(crate) fn log_id_to_pb(id: &LogId) -> pb::LogId {
    pb::LogId { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
}

fn number(what: &str, number: u64) -> Result<u64, CodecError> {
    if number < NUMBER_END {
        Ok(number)
    } else {
        Err(CodecError::Impossible(format!("{what} {number} is too large")))
    }
}

pub(crate) fn log_id_from_pb(id: &pb::LogId) -> Result<LogId, CodecError> {
    let leader = LeaderId::new(number("term", id.term)?, id.node);
    Ok(LogId::new(leader, number("index", id.index)?))
}

pub(crate) fn vote_to_pb(vote: &Vote) -> pb::Vote {
    pb::Vote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
}

pub(crate) fn vote_from_pb(vote: &pb::Vote) -> Result<Vote, CodecError> {
    Ok(Vote { leader_id: LeaderId::new(number("term", vote.term)?, vote.node), committed: vote.committed })
}

pub(crate) fn membership_to_pb(membership: &Membership) -> pb::Membership {
    let configs = membership.get_joint_config().iter();
    let configs = configs.map(|voters| pb::Voters { ids: voters.iter().copied().collect() }).collect();
    let members = membership.nodes().map(|(id, peer)| pb::Member { id: *id, addr: peer.addr.clone() });
    pb::Membership { configs, members: members.collect() }
}

pub(crate) fn membership_from_pb(membership: pb::Membership) -> Result<Membership, CodecError> {
    let configs: Vec<BTreeSet<u64>> =
        membership.configs.into_iter().map(|voters| voters.ids.into_iter().collect()).collect();
    let members: BTreeMap<u64, Peer> =
        membership.members.into_iter().map(|member| (member.id, Peer { addr: member.addr })).collect();
    Membership::new(configs, members).map_err(|error| CodecError::Membership(error.to_string()))
}

pub(crate) fn stored_membership_to_pb(stored: &StoredMembership) -> pb::StoredMembership {
    pb::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_pb),
        membership: Some(membership_to_pb(stored.membership())),
    }
}

pub(crate) fn stored_membership_from_pb(kept: pb::StoredMembership) -> Result<StoredMembership, CodecError> {
    let membership = kept.membership.ok_or(CodecError::Missing("membership"))?;
    let log_id = kept.log_id.as_ref().map(log_id_from_pb).transpose()?;
    Ok(StoredMembership::new(log_id, membership_from_pb(membership)?))
}

pub(crate) fn snapshot_meta_to_pb(meta: &SnapshotMeta) -> pb::SnapshotMeta {
    pb::SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_pb),
        last_membership: Some(stored_membership_to_pb(&meta.last_membership)),
    }
}

pub(crate) fn snapshot_meta_from_pb(meta: pb::SnapshotMeta) -> Result<SnapshotMeta, CodecError> {
    let membership = meta.last_membership.ok_or(CodecError::Missing("last_membership"))?;
    Ok(SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_from_pb).transpose()?,
        last_membership: stored_membership_from_pb(membership)?,
    })
}

/// Encodes an entry. Its commands are shared, not copied.
pub(crate) fn entry_to_pb(entry: &Entry) -> pb::Entry {
    use pb::entry::Payload;
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank(pb::Blank {}),
        EntryPayload::Normal(proposal) => {
            let now_ms = proposal.now_ms;
            let commands = proposal.commands.clone();
            Payload::Normal(pb::Proposal { now_ms, commands, level: proposal.level })
        }
        EntryPayload::Membership(membership) => Payload::Membership(membership_to_pb(membership)),
    };
    pb::Entry { log_id: Some(log_id_to_pb(&entry.log_id)), payload: Some(payload) }
}

/// Decodes an entry. Its commands are slices of the buffer that it was read from.
pub fn entry_from_pb(entry: pb::Entry) -> Result<Entry, CodecError> {
    use pb::entry::Payload;
    let log_id = log_id_from_pb(&entry.log_id.ok_or(CodecError::Missing("log_id"))?)?;
    let payload = match entry.payload.ok_or(CodecError::Missing("payload"))? {
        Payload::Blank(pb::Blank {}) => EntryPayload::Blank,
        Payload::Normal(proposal) if proposal.level > LEVEL => {
            return Err(CodecError::Level { found: proposal.level });
        }
        Payload::Normal(pb::Proposal { now_ms, level, commands }) => {
            EntryPayload::Normal(Proposal { now_ms, level, commands })
        }
        Payload::Membership(membership) => EntryPayload::Membership(membership_from_pb(membership)?),
    };
    Ok(Entry { log_id, payload })
}

#[cfg(test)]
mod tests;
