//! The messages between apps and access nodes, and a client that sends them.
//!
//! ```text
//!   app ┬ client ┬ over HTTP, or over links ── edge of a node (crate access)
//!       |        └ decide: whom to ask, what an answer settles, when to ask again
//!       └ link ── a connection that stays open, over which the node also pushes notifications
//! ```
//! Invariant: a call that may have taken effect ends as [`CallError::Unknown`], never as a definite failure.

mod client;
mod decide;
pub mod link;
mod links;
pub mod priority;
pub mod wire;

pub use client::{Client, Connections, Request, Session, Transport};
pub use decide::{CallError, read};
pub use links::Links;

/// Compiles the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
