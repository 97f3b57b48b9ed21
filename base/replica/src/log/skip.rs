//! Skipping one entry of a group's log, on disks whose nodes do not run.
//!
//! Applying never fails because of what an entry holds (docs/adr/0029). Should a bug make it fail all the
//! same, the entry ends every member at every start. This is the way out: a blank entry in its place.
//!
//! Invariant: nothing is skipped that was applied on this disk.
//!
//! Not here: the other members. All must skip the entry before any of them starts, or their states differ.

use openraft::EntryPayload;
use world::GroupId;

use crate::codec::{self, pb};
use crate::engine::{Batch, EngineError};
use crate::host::Engines;
use crate::log::keys::{self, Kind};
use crate::log::reader;
use crate::state;
use crate::types::Entry;

/// Summary of an entry, for people to compare between disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub id: String,
    pub commands: usize,
    pub bytes: usize,
    /// BLAKE3 of the commands.
    pub digest: String,
}

/// Reason for not skipping an entry. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipError {
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Returns what an entry holds that may be skipped.
pub fn look(engines: &Engines, group: GroupId, index: u64) -> Result<Summary, SkipError> {
    Ok(skippable(engines, group, index)?.1)
}

/// Puts a blank entry in the place of one with commands, durably, and keeps that one beside the log.
pub fn skip(engines: &Engines, group: GroupId, index: u64, reason: &str) -> Result<Summary, SkipError> {
    let (entry, summary) = skippable(engines, group, index)?;
    let blank = Entry { log_id: entry.log_id, payload: EntryPayload::Blank };
    let kept = pb::SkippedEntry { entry: Some(codec::entry_to_pb(&entry)), reason: reason.to_owned() };
    engines.log.write_durable(Batch::with(|batch| {
        batch.put(keys::entry(group, index).to_vec(), codec::store(&codec::entry_to_pb(&blank)));
        batch.put(keys::encode(group, Kind::Skipped, index).to_vec(), codec::store(&kept));
    }))?;
    Ok(summary)
}

fn skippable(engines: &Engines, group: GroupId, index: u64) -> Result<(Entry, Summary), SkipError> {
    let refused = |reason: &str| Err(SkipError::Refused(format!("entry {index} of {group} {reason}")));
    let Some(stored) = engines.log.get(&keys::entry(group, index))? else {
        return refused("is not in this log");
    };
    let entry = reader::decode(&stored)?;
    if state::applied_on(&*engines.state, group)?.is_some_and(|applied| applied.index >= index) {
        return refused("was applied here: skip it on no node; replace the members that have skipped it");
    }
    let proposal = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal,
        EntryPayload::Blank => return refused("is blank: it was skipped before, or a leader began with it"),
        EntryPayload::Membership(_) => return refused("says who the members are"),
    };
    let summary = Summary {
        id: entry.log_id.to_string(),
        commands: proposal.commands().count(),
        bytes: proposal.commands.len(),
        digest: blake3::hash(&proposal.commands).to_hex().to_string(),
    };
    Ok((entry, summary))
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::engine::sim::{SimDisk, SimEngine};
    use crate::log::LogWriter;
    use crate::member_id::member;
    use crate::types::{LeaderId, LogId, Proposal};

    #[tokio::test]
    async fn what_was_skipped_is_kept_with_the_reason() {
        let (log, state) = (SimEngine::open(&SimDisk::new()), SimEngine::open(&SimDisk::new()));
        let engines = Engines { log_writer: LogWriter::start_at_once(log.clone()), log, state };
        let (group, log_id) = (GroupId(1), LogId::new(LeaderId::new(1, member("a1", 1).raft_id()), 5));
        let payload = EntryPayload::Normal(Proposal::pack(1, [&b"poison"[..]].into_iter()));
        let entry = codec::entry_to_pb(&Entry { log_id, payload });
        let put = Batch::with(|batch| batch.put(keys::entry(group, 5).to_vec(), codec::store(&entry)));
        engines.log.write_durable(put).expect("written");
        skip(&engines, group, 5, "it ends every start").expect("skipped");
        let kept = engines.log.get(&keys::encode(group, Kind::Skipped, 5)).expect("read").expect("a record");
        let kept: pb::SkippedEntry = codec::load(kept).expect("readable");
        assert_eq!((kept.entry, &*kept.reason), (Some(entry), "it ends every start"));
    }
}
