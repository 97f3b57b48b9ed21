//! The services that `cluster apply` installs, and the state in which it finds one.
//!
//! Not here: what follows from that state (`plan`).

use std::fmt;

use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use world::NodeId;

/// One service on one machine, or in one pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    Node(NodeId),
    /// The balancer beside this node.
    Balancer(NodeId),
    /// The treasury on this machine, or in this namespace.
    Treasury(String),
}

impl Part {
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Part::Node(id) => Some(*id),
            Part::Balancer(_) | Part::Treasury(_) => None,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Node(id) => write!(f, "{id}"),
            Part::Balancer(id) => write!(f, "the balancer beside {id}"),
            Part::Treasury(place) => write!(f, "the treasury at {place}"),
        }
    }
}

/// The digests of a part's files, by what their change takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The settings, which a part reads at its start.
    pub settings: Digest,
    /// The keys that it reads at its start, and its unit or pod.
    pub keys: Digest,
    /// All files. A running part takes up a change of the others by itself.
    pub files: Digest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Installed {
    pub is_running: bool,
    /// True if its process runs the wanted program.
    pub has_program: bool,
    /// `None` if they are unknown, as after an interrupted restart.
    pub digests: Option<Digests>,
    /// The id of the cluster whose data a node's disk holds; `None` for an empty disk.
    pub disk: Option<String>,
}

/// Lists names for people: `a1, b1, c1`.
pub(crate) fn listed<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
