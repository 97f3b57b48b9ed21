//! How far a group's log and its applied state are durable. Each of the two stores reads the other's mark.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::LogId;

/// Indexes below this are durable. Set in queue order: a truncation lowers it before appends raise it.
pub(crate) type DurableNext = Arc<AtomicU64>;

/// The first index that is not durably applied. Entries below it stay applied after a power cut.
#[derive(Clone, Debug, Default)]
pub struct FlushedNext(Arc<AtomicU64>);

impl FlushedNext {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    pub(crate) fn raise(&self, applied: Option<LogId>) {
        self.0.fetch_max(applied.map_or(0, |id| id.index + 1), Ordering::AcqRel);
    }
}
