//! This node as a member of its cluster: zones, Raft groups, snapshots, shared settings and time.

pub(crate) mod first_zone;
pub mod layout;
pub(crate) mod members;
pub(crate) mod node_list;
pub(crate) mod nodes;
pub(crate) mod pins;
pub(crate) mod placement;
pub(crate) mod saver;
pub mod snapshot;
pub mod timekeeper;
pub(crate) mod upgraded;
pub mod zones;
