//! The applied state of a group: a range of the state engine, and the machine on top of it.
//!
//! The state engine has no write-ahead log, because the Raft log serves as one. After a power cut, openraft
//! applies entries again from an earlier index. So the log may be purged only below a flushed snapshot.
//!
//! A snapshot is a pinned view of the range. A received snapshot is written as a new generation, and one
//! batch makes that generation current.
//!
//! Invariant: the machine's writes, the applied id, the membership and the clock change in one atomic batch,
//! before any reply is sent.

mod keys;
mod live;
mod read_cache;
mod snapshot;
mod store;

pub use keys::machine_key;
pub(crate) use keys::range_of;
pub(crate) use live::{AnyMachine, Check, applied_on, erase, view_on};
pub use live::{PinnedState, State};
pub(crate) use read_cache::ReadCache;
pub(crate) use snapshot::{Amend, StateSnapshot};
pub use snapshot::{OutgoingSnapshot, SnapshotData, StagedSnapshot};
pub(crate) use store::Pairs;
pub use store::{StateBuilder, StateStore};

#[cfg(test)]
mod tests;
