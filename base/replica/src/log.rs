//! The Raft logs of all groups of a process in one engine, written by one writer.
//!
//! While one fsync runs, what arrives shares the next one. What is appended can be read at once, from memory.
//!
//! Invariant: what a callback or `save_vote` confirmed, and all queued before, no power cut takes back.

mod keys;
mod reader;
pub mod skip;
mod store;
mod tail;
mod writer;

pub use reader::LogReader;
pub(crate) use reader::has_begun;
pub(crate) use store::BootstrapVote;
pub use store::LogStore;
pub(crate) use writer::DurableNext;
pub use writer::{FlushedNext, LogWriter, Pause};

#[cfg(test)]
mod tests;
