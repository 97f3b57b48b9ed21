//! Skips log entries, in the same way on all members.
//!
//! The content of an entry must never make applying it fail (docs/design/replication.md). If a bug breaks
//! that rule, the entry stops every member at every start. Skipping recovers from this by replacing the entry
//! with a blank one.
//!
//! The cluster's description lists the skipped entries, and each member skips them when it starts. Members
//! with different lists reject each other's calls.
//!
//! Invariant: a running member has never applied an entry that a member it talks to has skipped.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use world::GroupId;

use crate::codec::{self, pb};
use crate::engine::{Batch, EngineError, scan};
use crate::identity::{HOST_GROUP, Identity};
use crate::log::engines::Engines;
use crate::log::keys::{self, Kind};
use crate::log::reader;
use crate::state;
use crate::types::{Entry, LogId};

/// Summary of an entry, for the operator who decides to skip it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub id: String,
    pub commands: usize,
    pub bytes: usize,
    /// BLAKE3 of its id and its commands.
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

/// An entry to skip.
#[derive(Clone, Copy, Debug)]
pub struct Skip<'s> {
    pub group: GroupId,
    pub index: u64,
    /// The digest from its [`Summary`]. A different entry at this index was never committed, and is kept.
    pub digest: &'s str,
    pub reason: &'s str,
}

/// Returns the summary of an entry that can be skipped.
pub fn look(engines: &Engines, group: GroupId, index: u64) -> Result<Summary, SkipError> {
    let refused = |reason: &str| SkipError::Refused(format!("entry {index} of {group} {reason}"));
    if is_applied(engines, group, index)? {
        return Err(refused("was applied on this node, so it is not an entry that crashes every node"));
    }
    let entry =
        read(engines, group, index)?.ok_or_else(|| refused("is not in this node's log. Try another node"))?;
    summary(&entry).map_err(refused)
}

/// Durably replaces these entries with blank ones, and saves the originals next to the log. It is safe to
/// call at every start. Returns an identity that accepts only members that skip the same entries.
///
/// Rejects a disk that has applied one of the entries, or has skipped an entry that is not listed.
pub fn carry_out(engines: &Engines, own: Identity, skips: &[Skip<'_>]) -> Result<Identity, SkipError> {
    let mut skips: BTreeMap<Vec<u8>, &Skip<'_>> =
        skips.iter().map(|skip| (keys::skipped(skip.group, skip.index, skip.digest), skip)).collect();
    let mut cluster = own.cluster.clone();
    for Skip { group, index, digest, .. } in skips.values() {
        cluster = format!("{cluster}, which skips entry {index} of {group} ({digest})");
    }
    let replace =
        format!("replace this disk with `hongbao kv member replace {} --reason 'new disk'`", own.member.node);
    let mut unnamed = None;
    let [from, to] = [0, u64::MAX].map(|index| keys::encode(HOST_GROUP, Kind::Skipped, index));
    scan(&*engines.log, &from, &to, |key, value| {
        let kept: pb::SkippedEntry = codec::load(value.to_vec().into())?;
        if skips.remove(key).is_none() {
            unnamed =
                Some(format!("entry {} of {} (digest {})", kept.index, GroupId(kept.group), kept.digest));
        }
        Ok(true)
    })?;
    if let Some(entry) = unnamed {
        let hint = format!(
            "Add the entry under [[skipped]] on all machines, and keep any others there. If other nodes \
             have applied it, {replace}"
        );
        return Err(SkipError::Refused(format!(
            "this disk has skipped {entry}, but cluster.toml does not list that entry. {hint}"
        )));
    }
    let mut batch = Batch::new();
    for (key, &Skip { group, index, digest, reason }) in skips {
        if is_applied(engines, group, index)? {
            let take_out =
                "remove the entry from cluster.toml, and replace only the disks that have skipped it";
            let what = format!("this disk has applied entry {index} of {group}, which cluster.toml skips");
            return Err(SkipError::Refused(format!(
                "{what}. If two other nodes are serving with the entry skipped, {replace}. Otherwise, \
                 {take_out}"
            )));
        }
        let entry =
            read(engines, group, index)?.filter(|entry| summary(entry).is_ok_and(|it| it.digest == digest));
        if let Some(Entry { log_id, .. }) = entry {
            let blank = Entry { log_id, payload: EntryPayload::Blank };
            batch.put(keys::entry(group, index).to_vec(), codec::store(&codec::entry_to_pb(&blank)));
            tracing::warn!(%group, index, reason, "skipped the log entry");
        } else {
            tracing::warn!(%group, index, digest, "skipped nothing: no log entry has this digest");
        }
        let entry = entry.as_ref().map(codec::entry_to_pb);
        let digest = digest.to_owned();
        let reason = reason.to_owned();
        batch.put(key, codec::store(&pb::SkippedEntry { entry, reason, group: group.0, index, digest }));
    }
    if !batch.is_empty() {
        engines.log.write_durable(batch)?;
    }
    Ok(Identity { cluster, ..own })
}

fn is_applied(engines: &Engines, group: GroupId, index: u64) -> Result<bool, EngineError> {
    Ok(state::applied_on(&*engines.state, group)?.is_some_and(|applied| applied.index >= index))
}

fn read(engines: &Engines, group: GroupId, index: u64) -> Result<Option<Entry>, EngineError> {
    engines.log.get(&keys::entry(group, index))?.map(|stored| reader::decode(&stored)).transpose()
}

/// Describes an entry with commands; the error says what else it is.
fn summary(entry: &Entry) -> Result<Summary, &'static str> {
    let proposal = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal,
        EntryPayload::Blank => {
            return Err("is blank: it was already skipped, or it is the first entry of a leader's term");
        }
        EntryPayload::Membership(_) => return Err("is a membership change and cannot be skipped"),
    };
    let LogId { leader_id, index } = entry.log_id;
    let mut digest = blake3::Hasher::new();
    for number in [leader_id.term, leader_id.node_id, index] {
        digest.update(&number.to_be_bytes());
    }
    Ok(Summary {
        id: entry.log_id.to_string(),
        commands: proposal.commands().count(),
        bytes: proposal.commands.len(),
        digest: digest.update(&proposal.commands).finalize().to_hex().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::engine::sim::{SimDisk, SimEngine};
    use crate::log::LogWriter;
    use crate::member_id::member;
    use crate::types::{LeaderId, Proposal};

    const GROUP: GroupId = GroupId(1);

    /// Returns a disk whose log has entry 5 of this term.
    fn disk(term: u64) -> Engines {
        let log = SimEngine::open(&SimDisk::new());
        let state = SimEngine::open(&SimDisk::new());
        let engines = Engines { log_writer: LogWriter::start_at_once(log.clone()), log, state };
        let log_id = LogId::new(LeaderId::new(term, member("a1", 1).raft_id()), 5);
        let payload = EntryPayload::Normal(Proposal::pack(1, [&b"poison"[..]].into_iter()));
        let entry = codec::store(&codec::entry_to_pb(&Entry { log_id, payload }));
        engines
            .log
            .write_durable(Batch::with(|batch| batch.put(keys::entry(GROUP, 5).to_vec(), entry)))
            .expect("written");
        engines
    }

    #[tokio::test]
    async fn only_the_entry_that_is_named_is_skipped_and_it_is_kept_with_the_reason() {
        let own =
            || Identity { cluster: "gala".to_owned(), member: member("a1", 1), starts: 1, settings: None };
        let poisoned = disk(1);
        let other = disk(2);
        let entry = read(&poisoned, GROUP, 5).expect("readable");
        let digest = look(&poisoned, GROUP, 5).expect("it has commands").digest;
        let skip = Skip { group: GROUP, index: 5, digest: &digest, reason: "it ends every start" };
        assert_eq!(carry_out(&poisoned, own(), &[]).expect("nothing to do").cluster, "gala");
        let known_as =
            [&poisoned, &poisoned, &other].map(|disk| carry_out(disk, own(), &[skip]).expect("done").cluster);
        assert!(known_as.iter().all(|name| *name == known_as[0] && name != "gala"), "{known_as:?}");
        assert!(look(&poisoned, GROUP, 5).expect_err("it is gone").to_string().contains("is blank"));
        let kept = poisoned.log.get(&keys::skipped(GROUP, 5, &digest)).expect("read").expect("a record");
        let kept: pb::SkippedEntry = codec::load(kept).expect("readable");
        assert_eq!((kept.entry, &*kept.reason), (entry.as_ref().map(codec::entry_to_pb), skip.reason));
        let second = look(&other, GROUP, 5).expect("that of another leader stays").digest;
        carry_out(&other, own(), &[skip, Skip { digest: &second, ..skip }])
            .expect("the wrong one was named first");
        look(&other, GROUP, 5).expect_err("now it is gone, too");
        for skips in [&[][..], &[Skip { digest: "00", ..skip }]] {
            let refusal = carry_out(&other, own(), skips).expect_err("a skip is not taken back").to_string();
            assert!(refusal.contains("has skipped entry 5 of g1"), "{refusal}");
        }
    }
}
