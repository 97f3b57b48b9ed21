//! Requests and answers of the admin port, as nodes and commands share them. `docs/reference/admin.md` lists its
//! endpoints, and `world::rights` says who may call them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use access::records::Versioned;
use access::status::SlotStatus;
use serde::{Deserialize, Serialize};
use ticket::control::{EventRecord, Revocation};
use ticket::digest::Digest;
use ticket::id::{BuildId, FileNo, KeyId, SlotNo, UserId};
use ticket::login::IssuerSettings;
use ticket::manifest::Manifest;
use ticket::money::{self, Fen};
use ticket::resources::ResourceRecord;
use ticket::sessions::{SessionKey, SessionRecord};
use ticket::sign::Signature;
use world::{Epoch, NodeId, UnixMs, ZoneId};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupReport {
    pub group: u32,
    /// `control`, `data 1`, `queue 0`.
    pub name: String,
    /// `None` while no quorum answers.
    pub leader: Option<NodeId>,
    /// Reason why this node's member stopped: its storage failed.
    pub stopped: Option<String>,
    pub term: u64,
    pub applied_index: u64,
    pub last_index: u64,
    /// Disks that vote in it, as far as this node knows: `c1-3f2a91c0de77`.
    pub voters: Vec<String>,
}

/// Cause of waiting that only an operator can end: the node was away when the event's files were pushed.
pub const EVENT_FILES: &str = "the event's files: repeat `hongbao deploy push`";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Health {
    pub serving: bool,
    pub waiting_for: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: NodeId,
    /// The node and its disk, as it is named among a group's voters.
    pub member: String,
    /// True if its groups have leaders that it can reach and that count its disk's vote, and it may seal.
    pub serving: bool,
    pub waiting_for: Option<String>,
    /// True while it hands over what it leads, and settles nothing.
    #[serde(default)]
    pub drained: bool,
    /// True while its zone is failed over: it claims no packets until the zone is restored.
    #[serde(default)]
    pub failed_over: bool,
    pub boot_epoch: Option<u32>,
    pub groups: Vec<GroupReport>,
    #[serde(default)]
    pub problems: Vec<String>,
    pub slots: BTreeMap<SlotNo, SlotStatus>,
    pub verified: Vec<FileNo>,
    /// Build whose end this node has seen, with no open of it under way: it acknowledges none any more.
    pub ended: Option<BuildId>,
    /// Milliseconds by which the machine's wall clock is ahead of the nearest other zone's.
    pub wall_ahead_ms: i64,
    /// True if its program reads openings and rows of users who have names.
    #[serde(default)]
    pub reads_names: bool,
    /// Absent if the node speaks no TLS.
    pub tls: Option<TlsReport>,
    /// Absent from nodes of release 0.1.0.
    pub program: Option<crate::program::Program>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TlsReport {
    /// Certificate that the node shows.
    pub certificate: Digest,
    /// Moment at which the first of its certificates ends.
    pub expires_ms: UnixMs,
    /// True if it takes connections without TLS as well.
    pub takes_plain: bool,
    /// True if it has other files than those that it uses.
    #[serde(default)]
    pub is_behind: bool,
}

/// A node's machine, as `hongbao doctor` judges it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MachineReport {
    /// Version of the program that runs.
    pub version: String,
    /// [`Cluster::digest`](crate::config::Cluster::digest) of the file with which it has started.
    pub cluster: Digest,
    /// Files and connections that it may have open.
    pub descriptors: u64,
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    /// Median time to make a small file durable, with its folder.
    pub sync_us: u64,
    /// Keys that lie on its disk unwrapped.
    pub plain_keys: usize,
}

/// Certificates that nobody shall believe any more. The time of each is set by the node that is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    pub certificates: BTreeMap<Digest, Revocation>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ZoneReport {
    pub zone: ZoneId,
    pub state: String,
    /// Raised by every operation.
    pub epoch: Epoch,
    pub reason: String,
    pub at_ms: UnixMs,
    pub serving: bool,
    #[serde(default)]
    pub drained: bool,
    pub nodes: Vec<NodeId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ZonesReport {
    pub zones: Vec<ZoneReport>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneRequest {
    pub reason: String,
    #[serde(default)]
    pub dry_run: bool,
    #[serde(default)]
    pub force: bool,
    /// Drawn once for a command, however often it is sent. Without it a repetition seems to change nothing.
    pub operation: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Hand them over, or take them again.
    pub drain: bool,
    pub reason: String,
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrainReport {
    pub node: NodeId,
    pub drained: bool,
    pub moved: Vec<GroupMove>,
    pub left: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupMove {
    pub name: String,
    pub to: NodeId,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ZoneOutcome {
    pub zone: ZoneId,
    pub state: String,
    pub epoch: Epoch,
    /// False when it was so already, or for a dry run.
    pub changed: bool,
    /// Most packets of the running slot that the zone's silent nodes hold; `None` if the store does not say.
    pub frozen_packets: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberReport {
    pub node: NodeId,
    /// The disk's number: 12 hex digits.
    pub disk: String,
    pub votes: bool,
    pub address: String,
    pub alive: bool,
    /// Log entries it lacks, when it is known.
    pub lag: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupMembers {
    pub group: u32,
    pub name: String,
    pub changing: bool,
    pub members: Vec<MemberReport>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MembersReport {
    pub node: NodeId,
    pub disk: String,
    pub starts: u64,
    pub groups: Vec<u32>,
    pub leads: Vec<GroupMembers>,
    pub problems: Vec<String>,
}

/// Next step of putting a disk in the place of its node's others, in the groups that the asked node leads.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// The new disk, as the node that runs on it names it.
    pub disk: String,
    pub reason: String,
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupStep {
    pub group: u32,
    pub name: String,
    /// `add_learner`, `wait`, `set_voters`, `finish_change`, `remove_learners`, `done`, `refused`,
    /// `unknown` (ask again).
    pub step: String,
    pub detail: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StepsReport {
    pub groups: Vec<GroupStep>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeysReport {
    pub build: BuildId,
    pub usable: usize,
    /// Keys that may not, although they were made for this build.
    pub revoked: BTreeSet<KeyId>,
    /// Nodes whose packets are credited only if a journal names the user.
    #[serde(default)]
    pub nodes: BTreeSet<NodeId>,
    pub changed: bool,
    /// Revision of the list in KvSvr, as it was read.
    #[serde(default)]
    pub revision: i64,
    /// Packets under the data keys that a request names, if the node has the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<Stake>,
}

/// Packets that a command is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stake {
    pub packets: u64,
    pub fen: Fen,
}

impl Stake {
    /// Sums up the packets of a build: those under these data keys, or all.
    pub fn of(manifest: &Manifest, keys: Option<&BTreeSet<KeyId>>) -> Stake {
        let named = || manifest.keys.iter().filter(|entry| keys.is_none_or(|keys| keys.contains(&entry.key)));
        let fen =
            money::sum(named().map(|entry| entry.amount_fen)).expect("a manifest was checked to add up");
        Stake { packets: named().map(|entry| entry.count).sum(), fen }
    }
}

impl fmt::Display for Stake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} yuan for {} packets", self.fen, self.packets)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeysRequest {
    pub keys: BTreeSet<KeyId>,
    #[serde(default)]
    pub nodes: BTreeSet<NodeId>,
    /// Revision of the list that the caller saw, so that a request that arrives after later ones brings no
    /// revoked key back. Without it the list may be any.
    pub revision: Option<i64>,
    #[serde(default)]
    pub reason: String,
    #[serde(default)]
    pub dry_run: bool,
}

/// The first dead letters of each partition, to be given up.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PurgeRequest {
    /// Nothing is purged if they are others by now.
    pub letters: Letters,
    pub reason: String,
}

/// Some dead letters: the digest of their partitions and numbers, and what they say they are worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letters {
    pub digest: Digest,
    pub stake: Stake,
}

pub type SessionsReport = Versioned<SessionRecord>;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SessionsRequest {
    /// Let a key vouch for sessions. The revision is the one that the caller saw, so that a request that
    /// arrives after later ones brings no retired key back.
    Add { id: String, key: SessionKey, revision: i64 },
    /// The same for a login service, with all its keys.
    AddIssuer { id: String, issuer: IssuerSettings, revision: i64 },
    /// Take a key away, with all sessions that it vouched for.
    Retire { id: String },
    /// Void the sessions of users, and single tokens by their tags.
    Revoke { users: BTreeSet<UserId>, tokens: BTreeSet<u64> },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventReport {
    /// Absent before the first activation.
    pub event: Option<EventRecord>,
    pub slots: Vec<SlotFigures>,
    /// Pages shown to users who win nothing, in the order of the plan.
    #[serde(default)]
    pub pages: Vec<PageFigures>,
    /// Nodes that did not answer for these figures.
    #[serde(default)]
    pub silent: Vec<NodeId>,
    /// Event time of the node that answers. Operators' clocks may be wrong.
    pub now_ms: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageFigures {
    pub page: String,
    pub sponsor: Option<String>,
    pub promised: Option<u64>,
    /// Exposures so far. While a slot runs, nodes may count promised ones of the next two seconds as well.
    pub shown: u64,
}

/// Packets of one slot, or of one zone in it. They add up to those planned, but for those issued meanwhile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    pub given: u64,
    /// Free, or held by a process that answers.
    pub left: u64,
    /// Most that a node holds which does not answer. It may still issue them.
    pub frozen: u64,
    /// Most that processes held which ended. They are refunded.
    pub skipped: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotFigures {
    pub slot: SlotNo,
    pub planned: u64,
    #[serde(flatten)]
    pub all: Figures,
    /// Packets by the zone whose nodes claimed them; free ones by that of their home.
    pub zones: BTreeMap<ZoneId, Figures>,
}

/// A guard of activation that an operator may set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Accept {
    /// A build made with --seed: its keys follow from the seed. For trials
    Seeded,
    /// Slots that are over already: their packets go back to the sponsors
    PastSlots,
    /// An access node was revoked in the event before: history.key has been replaced since
    HistoryKey,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActivateRequest {
    pub event: EventRecord,
    #[serde(default)]
    pub accept: BTreeSet<Accept>,
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Step {
    /// Issue nothing for this long, or until `Resume`; a longer pause that is in force stays.
    Pause { ttl_ms: Option<u64> },
    /// Issue packets again.
    Resume,
    /// Issue nothing more; packets can be opened for this long, or as long as the plan says.
    Close { grace_ms: Option<u64> },
    /// Open nothing more, so that refunds can begin.
    End,
    /// Set rules by their keys, for this long or for good.
    SetRules { rules: BTreeMap<String, String>, ttl_ms: Option<u64> },
    /// Set rules while a slot runs, or for a part of it.
    PlanRules {
        rules: BTreeMap<String, String>,
        slot: String,
        from_ms: Option<UnixMs>,
        until_ms: Option<UnixMs>,
    },
    /// Start a slot that is to come, or was missed, at another time; it stays as long as it is.
    MoveSlot { slot: String, start_ms: UnixMs },
    /// End a slot later.
    ExtendSlot { slot: String, end_ms: UnixMs },
    /// End a slot now, or do not let it begin.
    SkipSlot { slot: String },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventRequest {
    /// Id of the event that is meant. Another one is left alone.
    pub event: String,
    /// Build that is meant. Without it the event may run any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildId>,
    /// Version of the event that the caller saw: a request that arrives after later ones names an old one.
    pub version: u64,
    pub step: Step,
    #[serde(default)]
    pub reason: String,
    /// Drawn once for a command, however often it is sent and to however many nodes.
    #[serde(default)]
    pub operation: String,
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventOutcome {
    #[serde(flatten)]
    pub report: EventReport,
    /// False when it was so already, and for a dry run.
    pub changed: bool,
    /// Copies that are missing, with the cure; the event runs nevertheless.
    pub warnings: Vec<String>,
}

/// A manifest of resources in the very bytes that were signed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedManifest {
    pub manifest: String,
    pub signature: Signature,
}

/// The revision is 0 before the first version.
pub type ResourcesReport = Versioned<ResourceRecord>;

/// Share of the users that get a version. What is absent stays as it is.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RolloutStep {
    pub version: u32,
    pub percent: u8,
    /// Time over which the downloads are spread.
    pub spread_ms: Option<u64>,
    /// Most that one node sends, all versions together.
    pub node_bytes_per_s: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceStep {
    /// Add a version that no user gets yet.
    Publish(SignedManifest),
    Rollout(RolloutStep),
    /// Take the newest version off the list, unless it was ever rolled out.
    Withdraw(u32),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResourcesRequest {
    /// Revision that the caller saw: a request that arrives after later ones names an old one.
    pub revision: i64,
    pub step: ResourceStep,
}
