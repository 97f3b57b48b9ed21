//! Long work inside a task.
//!
//! A task that does not yield keeps its worker thread, and with it the task that this thread woke last: no
//! other worker takes that one over. If it is Raft's own, the group's heartbeats stop.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Time after which a spare thread ends. They take turns, so as many stay as there are calls within this time; each becomes
/// a worker in its turn, and keeps a heap of its own. With tokio's ten seconds a node kept 80 after a `deploy push`.
const SPARE_THREAD_LIFE: Duration = Duration::from_millis(300);

/// Makes a runtime with a worker thread for each processor.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread().thread_keep_alive(SPARE_THREAD_LIFE).enable_all().build()
}

/// Does `work`, which may take long or wait for the disk. A worker thread of a multi-threaded runtime hands
/// its other tasks away first; elsewhere (plain threads, the simulator) the work is simply done in place.
pub fn off_the_scheduler<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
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
