//! All cores take and one closes, in every order that can be, with every value that they can see.

use std::cell::Cell;

use loom::sync::Arc;
use loom::sync::atomic::{self, Ordering};
use loom::{model, thread};

// The product's code, over these atomics.
#[allow(clippy::duplicate_mod)]
#[path = "../cursor.rs"]
mod cursor;

use cursor::Cursor;

thread_local! {
    /// True: an update reads and writes in two steps, as if nothing was reserved.
    static IS_TORN: Cell<bool> = const { Cell::new(false) };
}

struct AtomicU64(atomic::AtomicU64);

impl AtomicU64 {
    fn new(value: u64) -> AtomicU64 {
        AtomicU64(atomic::AtomicU64::new(value))
    }

    fn load(&self, order: Ordering) -> u64 {
        self.0.load(order)
    }

    fn fetch_or(&self, bits: u64, order: Ordering) -> u64 {
        self.0.fetch_or(bits, order)
    }

    fn fetch_update(
        &self,
        set: Ordering,
        fetch: Ordering,
        mut step: impl FnMut(u64) -> Option<u64>,
    ) -> Result<u64, u64> {
        if !IS_TORN.get() {
            return self.0.fetch_update(set, fetch, step);
        }
        let now = self.0.load(fetch);
        self.0.store(step(now).ok_or(now)?, Ordering::Release);
        Ok(now)
    }
}

const FROM: u32 = 7;

/// Checks that what two cores take until a third closes are the indices before the close, each once.
fn check(is_torn: bool) {
    IS_TORN.set(is_torn);
    model(|| {
        let cursor = Arc::new(Cursor::new(FROM));
        let takers = [1, 2].map(|times| {
            let cursor = Arc::clone(&cursor);
            thread::spawn(move || (0..times).filter_map(|_| cursor.take(FROM + 2)).collect::<Vec<u32>>())
        });
        let first = cursor.close();
        let mut taken: Vec<u32> = Vec::new();
        for taker in takers {
            taken.extend(taker.join().expect("a taker"));
        }
        taken.sort_unstable();
        assert_eq!(taken, (FROM..first).collect::<Vec<u32>>(), "these left before the close");
        assert_eq!((cursor.take(u32::MAX), cursor.position()), (None, first), "it is closed");
    });
}

#[test]
fn no_index_leaves_twice_and_none_is_skipped() {
    check(false);
}

#[test]
fn every_index_before_the_close_was_either_taken_once_or_counted_as_passed_over() {
    model(|| {
        let cursor = Arc::new(Cursor::new(FROM));
        let is_wanted = |index| index == FROM + 1;
        // The first core has not heard yet that a sponsor is stopped.
        let takers = [false, true].map(|has_heard| {
            let cursor = Arc::clone(&cursor);
            let take = move || match has_heard {
                true => cursor.take_first(FROM + 3, is_wanted),
                false => cursor.take(FROM + 3),
            };
            thread::spawn(take)
        });
        let first = cursor.close();
        let (position, passed) = cursor.read();
        let [any, wanted] = takers.map(|taker| taker.join().expect("a taker"));
        assert!(wanted.is_none_or(is_wanted), "{wanted:?} is not wanted");
        assert!(any.is_none() || any != wanted, "{any:?} left twice");
        assert_eq!(position, first);
        assert_eq!(u32::from(any.is_some()) + u32::from(wanted.is_some()) + passed, first - FROM);
    });
}

#[test]
#[should_panic(expected = "these left before the close")]
fn an_update_in_two_steps_is_noticed() {
    check(true);
}
