//! The Raft logs of all groups of a process, stored in one engine and written by one writer.
//!
//! Writes that arrive during one fsync share the next one. Appended entries are readable from memory at once.
//!
//! Invariant: a write that a callback or `save_vote` confirmed survives a power cut, and so does every write
//! that was queued before it.

mod departure;
mod engines;
mod keys;
mod reader;
pub mod skip;
mod store;
mod tail;
pub(crate) mod vote_write;
mod writer;

pub(crate) use departure::Departure;
pub use engines::Engines;
pub use reader::LogReader;
pub(crate) use reader::has_begun;
pub(crate) use store::BootstrapVote;
pub use store::LogStore;
pub use writer::{LogWriter, Pause};

pub use crate::watermark::FlushedNext;

#[cfg(test)]
mod tests;
