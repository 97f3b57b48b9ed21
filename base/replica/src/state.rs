//! The applied state of a group: a range of the state engine, and the machine over it.
//!
//! The state engine keeps no write-ahead log: the Raft log is one. After a power cut openraft applies again
//! from some earlier index. So the log may be purged only below a flushed snapshot.
//!
//! A snapshot is a pinned view of the range. One received is a next generation, put in force by one batch.
//!
//! Invariant: machine writes, applied id, membership and clock change in one atomic batch, before any reply.

mod keys;
mod live;
mod read_cache;
mod snapshot;
mod store;

pub(crate) use live::{AnyMachine, Check, applied_on, view_on};
pub use live::{PinnedState, State};
pub(crate) use read_cache::ReadCache;
pub(crate) use snapshot::{Amend, StateSnapshot};
pub use snapshot::{OutgoingSnapshot, SnapshotData, StagedSnapshot};
pub(crate) use store::Pairs;
pub use store::{StateBuilder, StateStore};

#[cfg(test)]
mod tests;
