//! The position in a claimed range. All cores take indices from it concurrently.
//!
//! Invariant: indices are taken in order, each at most once, and none after the close.
//!
//! `tests/orders.rs` compiles this file once more, over the atomics of a model checker.

use super::{AtomicU64, Ordering};

/// Flag that is set once the cursor is closed.
const CLOSED: u64 = 1 << 63;

/// The next index to take; with [`CLOSED`] set, the first that never will be. It has its own cache lines,
/// because every core writes it and also reads its neighbours.
#[repr(align(128))]
pub(super) struct Cursor(AtomicU64);

impl Cursor {
    pub(super) fn new(from: u32) -> Cursor {
        Cursor(AtomicU64::new(u64::from(from)))
    }

    pub(super) fn position(&self) -> u32 {
        index(self.0.load(Ordering::Acquire))
    }

    /// Takes the next index, if it lies before `to`.
    pub(super) fn take(&self, to: u32) -> Option<u32> {
        let step = |next: u64| (next < u64::from(to)).then_some(next + 1);
        self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, step).ok().map(index)
    }

    /// Closes the cursor, and returns the first index that was not taken.
    pub(super) fn close(&self) -> u32 {
        index(self.0.fetch_or(CLOSED, Ordering::AcqRel))
    }
}

fn index(next: u64) -> u32 {
    u32::try_from(next & !CLOSED).expect("an index within a file")
}
