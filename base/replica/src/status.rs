//! The status that a group reports about itself. Other crates compute rates and histograms from its counts.
//!
//! Invariant: a status is only a report. Only a proposal or a read barrier proves leadership.

use world::{GroupId, NodeId};

use crate::member_id::MemberId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub group: GroupId,
    pub node: NodeId,
    /// The reason why the member stopped, if it did: its storage failed, or it was shut down.
    pub stopped: Option<String>,
    pub leader: Option<NodeId>,
    pub is_leader: bool,
    pub term: u64,
    /// Index of the last log entry; 0 when there is none.
    pub last_index: u64,
    pub applied_index: u64,
    /// Index of the last entry covered by a snapshot.
    pub snapshot_index: u64,
    /// Index of the last entry removed from the log.
    pub purged_index: u64,
    pub joint: bool,
    /// Every member, in order.
    pub members: Vec<MemberStatus>,
    pub counts: Counts,
}

/// Leader and indexes of a member, for headers and status answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub member: MemberId,
    pub votes: bool,
    pub address: String,
    /// On a leader: whether it answered within two election timeouts.
    pub alive: bool,
    /// On a leader: the last log index it is known to hold.
    pub matched: Option<u64>,
}

/// Counts since the member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Commands that were answered with a reply.
    pub commands: u64,
    /// Proposals (log entries) that carried them.
    pub proposals: u64,
    /// Commands refused before they were proposed, except for lack of leadership.
    pub refused: u64,
    /// Commands whose outcome was given as unknown.
    pub unknown: u64,
    pub reads: u64,
    /// Quorum rounds that the read barriers needed.
    pub read_rounds: u64,
    /// Append requests that leaders have streamed to this member. Heartbeats are not among them.
    pub appends_received: u64,
    /// Whole snapshots that a leader has sent.
    pub snapshots_received: u64,
    /// Time spent on applying entries, which one task does, in microseconds.
    pub applying_us: u64,
}
