//! The nodes' doors, which are their ports for users, beside the facts that decide whether they should be open.
//!
//! Invariant: a look records what the simulated machines and links do, not what a node believes.

use std::collections::BTreeSet;

use admin::cluster::health::Judgements;
use world::{NodeId, ZoneId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// The node listens at all its ports for users.
    Open,
    /// It listens at none of them.
    Closed,
    /// It listens at some.
    Ajar,
}

/// A running node at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLook {
    pub node: NodeId,
    /// `None` if users do not call this node.
    pub door: Option<Door>,
    pub is_voter: bool,
    pub leads: bool,
    /// Other zones with whose running voter it has a sound link.
    pub reaches: BTreeSet<ZoneId>,
    /// Other zones in which it can call no node.
    pub misses: BTreeSet<ZoneId>,
    /// True if it can call every node of the other zones, and none of them can call it.
    pub is_firewalled: bool,
}

/// The cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Look {
    pub at_ms: u64,
    pub nodes: Vec<NodeLook>,
    /// Zones whose nodes all run, on sound disks and with sound links between them.
    pub well: BTreeSet<ZoneId>,
}

/// The view of `hongbao status` at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub at_ms: u64,
    pub zones: Judgements,
}

/// The part that a zone's record gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Active,
    FailedOver,
    /// It is failed over, and serves because another zone cannot.
    SteppedIn,
}

/// Write to a zone's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZoneChange {
    pub revision: i64,
    /// Time at which the watch reported it.
    pub seen_ms: u64,
    pub zone: ZoneId,
    pub part: Part,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Doors {
    /// In order of time.
    pub looks: Vec<Look>,
    /// In order of their revisions.
    pub records: Vec<ZoneChange>,
    /// In order of time. Only drills have them.
    pub statuses: Vec<Status>,
}
