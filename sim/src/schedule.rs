//! The schedule of a run: its faults and operator commands, in simulated time.
//!
//! Invariant: a schedule contains no randomness. The nemesis makes the choices that a fault leaves open
//! (which byte rots, how much of an unsynced tail survives) from the run's seed.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use ticket::id::KeyId;
use world::text::Language;
use world::{NodeId, ZoneId};

use crate::topology::Topology;

mod amendment;
pub mod derive;
mod episode;
pub mod fault;
pub mod loss;
mod shrink;
mod validate;

pub use amendment::{Amending, Change, Changes};
pub use fault::{Class, Fault, Kind};
pub use shrink::shrink;
pub use validate::validate;

/// Nodes and times that a schedule refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scene {
    /// All nodes. The first of each zone is its voter.
    pub nodes: Vec<NodeId>,
    /// End of all faults. Harmed disks are replaced then.
    pub ends_ms: u64,
    /// Start of each slot. Faults are more likely near these times.
    pub slots_ms: Vec<u64>,
}

impl Scene {
    pub fn new(topology: &Topology, ends_ms: u64, slots_ms: Vec<u64>) -> Scene {
        Scene { nodes: topology.nodes(), ends_ms, slots_ms }
    }

    pub fn voters(&self) -> Vec<NodeId> {
        self.zones().into_iter().map(|zone| self.nodes_of(zone)[0]).collect()
    }

    pub fn zones(&self) -> Vec<ZoneId> {
        let zones: std::collections::BTreeSet<ZoneId> = self.nodes.iter().map(|node| node.zone()).collect();
        zones.into_iter().collect()
    }

    pub fn nodes_of(&self, zone: ZoneId) -> Vec<NodeId> {
        self.nodes.iter().copied().filter(|node| node.zone() == zone).collect()
    }
}

/// Build on the operators' disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Build {
    First,
    /// Build made after the sponsors changed their orders at the last moment. If the schedule activates it,
    /// the first build is never activated.
    Late,
}

impl Build {
    pub fn name(self) -> &'static str {
        ["first", "late"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    Failover(ZoneId),
    Restore(ZoneId),
    /// Runs `zone list`, and then the command that it suggests for this zone. Rejected if it suggests none.
    Advised(ZoneId),
    Revoke(KeyId),
    /// Replaces the node's lost disk with its new one in every group.
    Replace(NodeId),
    Push(Build),
    Activate(Build),
    /// Plans an amendment with these changes, pushes it, and switches to it.
    Amend(Changes),
    /// Takes back the newest amendment.
    Undo,
    /// Stops the packets of the sponsor with this id.
    Stop(u32),
    Resume(u32),
}

/// Writes the command that an operator types.
impl Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Order::Failover(zone) => write!(f, "zone failover {zone}"),
            Order::Restore(zone) => write!(f, "zone restore {zone}"),
            Order::Advised(_) => write!(f, "zone list"),
            Order::Revoke(key) => write!(f, "key revoke {key}"),
            Order::Replace(node) => write!(f, "kv member replace {node}"),
            Order::Push(build) => write!(f, "deploy push --build {}", build.name()),
            Order::Activate(build) => write!(f, "deploy activate --build {}", build.name()),
            Order::Amend(_) => write!(f, "deploy amend"),
            Order::Undo => write!(f, "deploy amend --undo"),
            Order::Stop(sponsor) => write!(f, "sponsor stop {sponsor}"),
            Order::Resume(sponsor) => write!(f, "sponsor resume {sponsor}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    pub at_ms: u64,
    pub order: Order,
    #[serde(default = "once")]
    pub times: u32,
    #[serde(default)]
    pub expect: Expect,
}

fn once() -> u32 {
    1
}

/// Faults and commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Faults. Those with the same start begin in the order written.
    #[serde(default)]
    pub faults: Vec<Fault>,
    /// Commands of operators.
    #[serde(default)]
    pub commands: Vec<Command>,
}

impl Schedule {
    /// Returns true if a command amends the event, or takes an amendment back.
    pub(crate) fn amends(&self) -> bool {
        self.commands.iter().any(|command| matches!(command.order, Order::Amend(_) | Order::Undo))
    }

    /// Returns true if a command stops a sponsor.
    pub(crate) fn stops(&self) -> bool {
        self.commands.iter().any(|command| matches!(command.order, Order::Stop(_)))
    }

    /// Returns true if the bank has faults, and nothing else happens.
    pub(crate) fn is_of_bank_only(&self) -> bool {
        let is_banks = |fault: &Fault| matches!(fault.kind, Kind::BankFault(_));
        self.commands.is_empty() && !self.faults.is_empty() && self.faults.iter().all(is_banks)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Store {
    Log,
    State,
    /// Ticket files, cursors, keys.
    Files,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Missing,
    Truncated,
    /// Replaced by an earlier version.
    RolledBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TicketDamage {
    Missing,
    Truncated,
    /// One bit changed.
    Altered,
    /// Replaced by another file: its records would be issued twice.
    Exchanged,
    /// Replaced by a file of another build, under other keys.
    StaleBuild,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BankFault {
    /// Pays and does not answer.
    TimeoutButPaid,
    /// Neither pays nor answers.
    TimeoutNotPaid,
    /// Answers with the report of an earlier payment.
    DoubleCallback,
    /// Says that the order is waiting, and pays it later.
    LateCallback,
    /// Refuses the order for good.
    Refused,
    /// Pays, and answers after some callers have given up.
    Slow,
    /// Answers with status 503.
    Outage,
    /// Takes no new order, because its balance is empty.
    EmptyBalance,
    /// Answers with status 429.
    Throttled,
    /// Pays without an answer, and for a while does not find the order.
    NotFound,
    /// Does not answer, and pays the request later.
    LandsLate,
    /// Waits for a user who never confirms. Half of these orders expire, and half wait for ever.
    Unconfirmed,
    /// Takes no order for some payees.
    BlockedPayee,
    /// Pays, and sends an answer with a wrong signature, which may claim a refusal.
    BadSignature,
}

impl BankFault {
    pub const ALL: [BankFault; 14] = [
        BankFault::TimeoutButPaid,
        BankFault::TimeoutNotPaid,
        BankFault::DoubleCallback,
        BankFault::LateCallback,
        BankFault::Refused,
        BankFault::Slow,
        BankFault::Outage,
        BankFault::EmptyBalance,
        BankFault::Throttled,
        BankFault::NotFound,
        BankFault::LandsLate,
        BankFault::Unconfirmed,
        BankFault::BlockedPayee,
        BankFault::BadSignature,
    ];
}

/// Outcome that a command must have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expect {
    /// Any outcome.
    #[default]
    Any,
    /// Carried out.
    Done,
    /// Rejected by a guard or a check, without any change.
    Refused,
}

/// Decision of an old controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ZoneVerb {
    /// Other zones issue the zone's files.
    Failover,
    /// The zone gets its files back.
    Restore,
}

/// Formats a duration: `250 ms`, `2.5 s`.
pub fn span(ms: u64) -> String {
    match ms {
        0 => "0 s".to_owned(),
        1..1_000 => format!("{ms} ms"),
        _ if ms.is_multiple_of(1_000) => format!("{} s", ms / 1_000),
        _ => format!("{}.{} s", ms / 1_000, format!("{:03}", ms % 1_000).trim_end_matches('0')),
    }
}

/// Formats a list: `a`, `a and b`, `a, b and c`.
pub fn list<T: Display>(items: &[T]) -> String {
    let words: Vec<String> = items.iter().map(ToString::to_string).collect();
    match words.split_last() {
        None => "nothing".to_owned(),
        Some((only, [])) => only.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
    }
}

/// Formats a list in a language.
pub fn list_in<T: Display>(items: &[T], language: Language) -> String {
    let words: Vec<String> = items.iter().map(ToString::to_string).collect();
    language.pick(list(items), words.join("、"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_and_lists_are_written_as_people_do() {
        let spans = [0, 250, 3_000, 2_500, 12_340, 1_001, 60_000].map(span);
        assert_eq!(spans, ["0 s", "250 ms", "3 s", "2.5 s", "12.34 s", "1.001 s", "60 s"]);
        let lists = [&[][..], &["a"], &["a", "b", "c"]].map(list::<&str>);
        assert_eq!(lists, ["nothing", "a", "a, b and c"]);
    }
}
