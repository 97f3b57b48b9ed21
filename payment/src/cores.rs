//! Spreads signing, verifying and decrypting over the machine's cores.
//!
//! Invariant: results come in the order of their items, so nothing depends on the number of cores. In the simulator,
//! all work stays on its one thread.

use std::sync::LazyLock;

use rayon::iter::{IntoParallelIterator, ParallelIterator};
use rayon::{ThreadPool, ThreadPoolBuilder};
use world::blocking::{has_threads, off_the_scheduler};
use world::mutant::{Mutant, armed};

/// Name of the threads, by which benchmarks tell parallel work from serial work.
pub const THREAD_NAME: &str = "cores";

static POOL: LazyLock<ThreadPool> = LazyLock::new(|| {
    ThreadPoolBuilder::new().thread_name(|_| THREAD_NAME.to_owned()).build().expect("threads can be started")
});

/// Returns the number of items that [`map`] works on at once.
pub(crate) fn count() -> usize {
    if has_threads() { POOL.current_num_threads() } else { 1 }
}

/// Applies `work` to each item, and waits for all.
pub(crate) fn map<T: Send, R: Send>(mut items: Vec<T>, work: impl Fn(T) -> R + Send + Sync) -> Vec<R> {
    if armed(Mutant::CoresUnordered) {
        items.reverse();
    }
    if items.is_empty() || !has_threads() {
        return items.into_iter().map(work).collect();
    }
    off_the_scheduler(|| POOL.install(|| items.into_par_iter().map(work).collect()))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn on_which_threads() -> Vec<(u32, thread::ThreadId)> {
        map((0..1_000).collect(), |item| (item, thread::current().id()))
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn work_leaves_the_callers_thread_and_keeps_its_order() {
        let done = on_which_threads();
        assert!(done.iter().map(|(item, _)| *item).eq(0..1_000));
        assert!(done.iter().all(|(_, worker)| *worker != thread::current().id()));
    }

    #[tokio::test]
    async fn a_runtime_of_one_thread_keeps_all_work() {
        assert!(on_which_threads().iter().all(|(_, worker)| *worker == thread::current().id()));
    }
}
