//! The connections between members of groups.
//!
//! ```text
//!            leader's host                                    follower's host
//!   group 1 --session 7--+                                +--> group 1
//!   group 2 --session 8--+==== one stream, all frames ====+--> group 2     append connection
//!   group 3 --session 9--+                                +--> group 3
//!   heartbeats of all groups: one stream; votes, transfers: one call each  control connection
//!   snapshots: one stream of pages each                                    bulk connection
//! ```
//!
//! There are three connections, so that neither a full append stream nor a snapshot delays the heartbeats
//! that prevent an election.
//!
//! Invariant: the replies of a session arrive in the order of its requests. A call reaches only the member
//! that it is addressed to. Every wait has a deadline. Raft pauses before it retries an unreachable peer.
//!
//! Not here: the link to one member (`link.rs`), keepalive and dialling (`world::net`), encryption, and
//! membership.

pub(crate) mod client;
pub(crate) mod outlook;
pub(crate) mod pace;
pub(crate) mod registry;
pub(crate) mod service;
mod snapshot;
pub(crate) mod wire;
