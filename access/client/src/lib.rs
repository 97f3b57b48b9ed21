//! The messages between apps and access nodes, and a client that sends them.
//!
//! ```text
//!   app ┬ client ┬ over HTTP, or over links ── edge of a node (crate access)
//!       |        ├ route: whom to ask, and when to ask a second node too
//!       |        ├ decide: what an answer settles, when to ask again
//!       |        └ kept: the tickets that a restore could lose
//!       └ link ── a connection that stays open, over which the node also pushes notifications
//! ```
//! Invariant: a call that may have taken effect ends as [`CallError::Unknown`], never as a definite failure.

mod client;
mod decide;
mod kept;
pub mod link;
mod links;
pub mod priority;
pub mod route;
mod transport;
pub mod wire;

pub use client::{Client, Session};
pub use decide::{CallError, read};
pub use kept::KeptTickets;
pub use links::Links;
pub use transport::{Connections, Request, Transport};

/// Compiles the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
