//! The quorum queue: messages survive the loss of any zone, a dedup id of a route is one message for
//! ever, messages of one key keep their order.
//!
//! ```text
//!   client ---- hash of the route ----> partition = one Raft group, served by its leader
//!                                         service     the wire
//!                                         partition   machine behind a log + lease table
//!                                         machine     replicated: table, backlog
//!                                         lease       in the leader's memory
//! ```
//! Invariant: an acknowledged message is delivered until it is acked or a dead letter; nothing is
//! ever dropped to make room. Of one route and scope, never more messages are accepted than the
//! caps that come with them allow.
//!
//! Feature `server` adds everything below the client.

pub mod api;
pub mod client;
pub mod limits;
pub mod partitioner;
pub mod receipt;
pub mod wire;

#[cfg(feature = "server")]
mod backlog;
#[cfg(feature = "server")]
mod lease;
#[cfg(feature = "server")]
pub mod machine;
#[cfg(feature = "server")]
pub mod partition;
#[cfg(feature = "server")]
pub mod service;
#[cfg(feature = "server")]
mod table;
#[cfg(feature = "server")]
pub mod testing;

#[cfg(feature = "server")]
pub use table::FORMAT as STORED_FORMAT;
