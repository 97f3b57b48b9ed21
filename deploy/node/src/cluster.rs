//! This node as a member of its cluster: zones, Raft groups, snapshots, shared settings and time.

pub(crate) mod first_zone;
pub mod layout;
pub(crate) mod members;
pub mod snapshot;
pub mod timekeeper;
pub mod zones;
