//! One Raft member, generic over its state machine.
//!
//! ```text
//!   propose -> batcher -> openraft -> log (one writer, one sync for all groups) -> peers
//!                            |
//!                            '-> state (one batch: the machine's writes and the applied id) -> reply
//! ```
//!
//! Invariant: an acknowledged command was synced by a majority of zones and applied on this member.
//!
//! openraft is generic, and each crate compiles its own copy of the generic code that it uses. To compile it
//! only here, this crate calls it from non-generic functions, and the async functions that other crates await
//! return boxed futures.

pub mod at_rest;
mod backlog;
mod bootstrap;
pub mod change;
pub mod codec;
pub mod config;
mod election;
pub mod engine;
pub mod error;
pub mod group;
pub mod host;
pub mod identity;
pub mod limits;
mod link;
pub mod log;
pub mod machine;
pub mod member;
pub mod member_id;
pub mod members;
pub mod moving;
mod network;
pub mod reclaim;
pub mod restore;
mod retention;
pub mod scratch;
pub mod state;
pub mod status;
pub mod stopped;
pub mod testing;
mod transfer;
pub mod types;
mod watermark;
