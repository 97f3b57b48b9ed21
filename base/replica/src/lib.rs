//! One Raft member, generic over its state machine.
//!
//! ```text
//!   propose -> batcher -> openraft -> log (one writer, one sync for all groups) -> peers
//!                            |
//!                            '-> state (one batch: the machine's writes and the applied id) -> reply
//! ```
//! Invariant: what is acknowledged was synced by a majority of zones and applied here.
//!
//! Openraft is generic, and crates do not share the generic code that they compile. So it is driven by functions
//! that are not generic, and async ones that other crates await return boxed futures: it is compiled here only.

pub mod at_rest;
mod backlog;
mod bootstrap;
pub mod change;
pub mod codec;
pub mod config;
pub mod engine;
pub mod error;
pub mod group;
pub mod host;
pub mod identity;
pub mod limits;
pub mod log;
pub mod machine;
pub mod member;
pub mod member_id;
pub mod members;
mod network;
pub mod restore;
mod retention;
pub mod state;
pub mod status;
pub mod testing;
mod transfer;
pub mod types;
