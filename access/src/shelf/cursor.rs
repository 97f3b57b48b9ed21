//! The position in a claimed range. All cores take indices from it concurrently.
//!
//! ```text
//!   bit 63: closed    bits 32 to 62: indices passed over    bits 0 to 31: the next index
//! ```
//! One word holds all three, so a reader never mistakes an index that was passed over for one that was taken.
//!
//! Invariant: indices are taken in order, each at most once, and none after the close.
//!
//! `tests/orders.rs` compiles this file once more, over the atomics of a model checker.

use ticket::limits::FILE_RECORDS_MAX;

use super::{AtomicU64, Ordering};

/// Flag that is set once the cursor is closed.
const CLOSED: u64 = 1 << 63;
/// Unit of the count of indices that were passed over.
const ONE_PASSED: u64 = 1 << 32;
/// Bits of that count.
const PASSED: u64 = CLOSED - ONE_PASSED;
const _: () = assert!(FILE_RECORDS_MAX as u64 * ONE_PASSED <= PASSED);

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

    /// Returns the position, and how many indices before it were passed over.
    pub(super) fn read(&self) -> (u32, u32) {
        let word = self.0.load(Ordering::Acquire);
        (index(word), index((word & PASSED) / ONE_PASSED))
    }

    /// Takes the next index, if it lies before `to`.
    pub(super) fn take(&self, to: u32) -> Option<u32> {
        let step = |word: u64| is_open_before(word, to).then_some(word + 1);
        self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, step).ok().map(index)
    }

    /// Takes the first index before `to` that is wanted, and passes over those before it. If none is wanted,
    /// it passes over all.
    pub(super) fn take_first(&self, to: u32, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        let mut found = None;
        let step = |word: u64| {
            if !is_open_before(word, to) {
                return None;
            }
            let next = index(word);
            found = (next..to).find(|index| is_wanted(*index));
            let passed = u64::from(found.unwrap_or(to) - next);
            let taken = u64::from(found.is_some());
            Some(word + passed * ONE_PASSED + passed + taken)
        };
        self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, step).ok()?;
        found
    }

    /// Closes the cursor, and returns the first index that was neither taken nor passed over.
    pub(super) fn close(&self) -> u32 {
        index(self.0.fetch_or(CLOSED, Ordering::AcqRel))
    }
}

fn is_open_before(word: u64, to: u32) -> bool {
    word & !PASSED < u64::from(to)
}

fn index(word: u64) -> u32 {
    u32::try_from(word % ONE_PASSED).expect("an index within a file")
}
