//! Runs long work inside a task without stalling other tasks.
//!
//! A task that does not yield blocks its worker thread. It also blocks the task that this thread woke last,
//! because no other worker steals that one. If that is Raft's task, the group's heartbeats stop.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Idle time after which a spare thread exits. tokio 1.55 gives jobs to its spare threads in turn, so as many
/// threads stay as there are jobs within this time. Each becomes a worker in its turn and keeps a heap of its
/// own. With tokio's default of ten seconds, a node keeps 80 threads after a `deploy push`.
const SPARE_THREAD_LIFE: Duration = Duration::from_millis(300);

/// Creates a runtime with a worker thread for each processor.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread().thread_keep_alive(SPARE_THREAD_LIFE).enable_all().build()
}

/// Runs `work`, which may take long or wait for the disk. A worker of a multi-threaded runtime hands its
/// other tasks over first. On plain threads and in the simulator the work simply runs in place.
pub fn off_the_scheduler<T>(work: impl FnOnce() -> T) -> T {
    if has_threads() { tokio::task::block_in_place(work) } else { work() }
}

/// Returns true within a multi-threaded runtime. In the simulator, no work may leave its one thread.
pub fn has_threads() -> bool {
    Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use tokio::task::spawn_blocking;

    use super::*;

    /// tokio 1.55 wakes the spare thread that has waited longest, so with its defaults all of these would stay.
    #[test]
    fn threads_of_a_burst_end_although_a_little_work_goes_on() {
        runtime().expect("a runtime").block_on(async {
            let all = Arc::new(Barrier::new(60));
            let meet = |all: Arc<Barrier>| spawn_blocking(move || all.wait());
            futures_util::future::join_all(std::iter::repeat_n(all, 60).map(meet)).await;
            for _ in 0..40 {
                spawn_blocking(|| ()).await.expect("no panic");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            let left = Handle::current().metrics().num_blocking_threads();
            assert!(left < 20, "{left} threads");
        });
    }
}
