//! A replicated queue. Messages survive the loss of any one zone, each dedup id of a route is accepted only
//! once, and messages with the same key keep their order.
//!
//! ```text
//!   client ---- hash of the route ----> partition = one Raft group, served by its leader
//!                                         service     the wire
//!                                         partition   machine behind a log + lease table
//!                                         machine     replicated: table, backlog
//!                                         lease       in the leader's memory
//! ```
//!
//! Invariant: an acknowledged message is delivered until it is acked or becomes a dead letter. Nothing is
//! dropped to make room: past the high-water mark, producers are told to retry later. A route and scope never
//! accept more messages than the caps on those messages allow.
//!
//! The `server` feature adds everything below the client.
//!
//! Not here: the SQS API, replay, and pauses longer than five seconds.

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
