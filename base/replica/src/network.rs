//! How the members of groups reach each other.
//!
//! ```text
//!            leader's host                                    follower's host
//!   group 1 --session 7--+                                +--> group 1
//!   group 2 --session 8--+==== one stream, all frames ====+--> group 2     append connection
//!   group 3 --session 9--+                                +--> group 3
//!   heartbeats of all groups: one stream; votes, transfers: one call each  control connection
//!   snapshots: one stream of pages each                                    bulk connection
//! ```
//! Three connections, so that neither a full append stream nor a snapshot delays the heartbeat
//! that keeps the leader in office.
//!
//! Invariant: answers of one session come in the order of its requests. A call reaches only the member it is
//! meant for. Every wait has a deadline. Raft pauses before it tries an unreachable peer again.
//!
//! Not here: keepalive and dialling (`world::net`), encryption, and who is a member.

pub(crate) mod client;
mod envelope;
pub(crate) mod link;
pub(crate) mod registry;
pub(crate) mod service;
mod snapshot;
pub(crate) mod wire;
