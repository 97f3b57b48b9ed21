//! Threads that serve users and nothing else, one for each processor (ADR 0071).
//!
//! ```text
//!   home runtime      accepts ──┐          Raft, queue, claims, operators <── at_home: opens, lists, disks
//!   handshakes                 TLS                                               │
//!   users' threads              └── a connection's task, for life ───────────────┘
//! ```
//! A crowd makes a line only here. What an open waits for does not stand in it, nor do the heartbeats of Raft.
//!
//! Invariant: tasks are the same with and without these threads. The simulator has none, and runs them in place.

mod batch;
mod reactor;
mod socket;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::batch::Batcher;
use self::reactor::Reactor;
pub(super) use self::socket::Socket;

/// Turns of which one goes to a task that another thread has woken: an open that is done waits for no shakes.
const HOME_TURN_EVERY: u32 = 2;

thread_local! {
    /// Runtime that has started this thread, if it is one for users.
    static HOME: OnceCell<Handle> = const { OnceCell::new() };
}

/// Threads for users' connections. They end when this is dropped, and their tasks with them.
#[derive(Debug)]
pub struct UserThreads {
    threads: Vec<Thread>,
    turn: AtomicUsize,
    /// A handshake takes as long as dozens of calls: in the same line, a crowd that arrives would hold up those who are
    /// served already. `None` while it is dropped.
    handshakes: Option<Runtime>,
    _alive: watch::Sender<()>,
}

#[derive(Debug)]
struct Thread {
    runtime: Handle,
    wait_us: Arc<AtomicU64>,
}

impl UserThreads {
    /// Descriptors that each thread takes at most.
    pub const DESCRIPTORS_EACH: u64 = 8;

    /// Starts a thread for each processor, `most` at most. The current runtime is their home.
    pub fn start(most: usize) -> io::Result<Arc<UserThreads>> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        UserThreads::with(processors.min(most).max(1), Batcher::new)
    }

    fn with(count: usize, batcher: fn() -> Batcher) -> io::Result<Arc<UserThreads>> {
        let alive = watch::Sender::new(());
        let threads = (0..count).map(|_| Thread::start(batcher(), alive.subscribe()));
        let threads = threads.collect::<io::Result<_>>()?;
        let mut handshakes = Builder::new_multi_thread();
        let handshakes = handshakes.worker_threads(count).thread_name("handshakes").enable_all().build()?;
        Ok(Arc::new(UserThreads { threads, turn: 0.into(), handshakes: Some(handshakes), _alive: alive }))
    }

    /// Returns the thread whose turn it is. A connection that one of its tasks has used must stay on that thread.
    pub fn next(&self) -> &Handle {
        &self.threads[self.turn.fetch_add(1, Ordering::Relaxed) % self.threads.len()].runtime
    }

    pub(super) fn handshakes(&self) -> &Handle {
        self.handshakes.as_ref().expect("they are not dropped").handle()
    }
}

impl Drop for UserThreads {
    fn drop(&mut self) {
        // A task must not wait for threads.
        self.handshakes.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Line in which users' requests wait for a processor.
pub trait Line: std::fmt::Debug + Send + Sync {
    /// Returns the time that the requests have waited which are served now; zero if there are none.
    fn wait(&self) -> Duration;
}

impl Line for UserThreads {
    /// Returns the median of all threads: one with a heavy connection is no reason to refuse the users of the others.
    fn wait(&self) -> Duration {
        let waits_us = self.threads.iter().map(|thread| thread.wait_us.load(Ordering::Relaxed));
        let middle = (self.threads.len() - 1) / 2;
        Duration::from_micros(*waits_us.collect::<Vec<_>>().select_nth_unstable(middle).1)
    }
}

impl Thread {
    fn start(batcher: Batcher, mut alive: watch::Receiver<()>) -> io::Result<Thread> {
        let home = Handle::current();
        let wait_us = Arc::<AtomicU64>::default();
        let told = Arc::clone(&wait_us);
        let (started, start) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("users".to_owned()).spawn(move || {
            let serve = || {
                let mut builder = Builder::new_current_thread();
                builder.on_thread_park(|| Reactor::with(Reactor::rest).unwrap_or_default());
                let runtime = builder.enable_all().global_queue_interval(HOME_TURN_EVERY).build()?;
                HOME.with(|known| drop(known.set(home)));
                runtime.block_on(async {
                    let rounds = tokio::spawn(Reactor::install(batcher, told)?);
                    let _ = started.send(Ok(Handle::current()));
                    tokio::select! {
                        _ = alive.changed() => Ok(()),
                        // Its panic is in the log. Without it the node would take connections, and never answer.
                        _ = rounds => std::process::abort(),
                    }
                })
            };
            if let Err::<_, io::Error>(error) = serve() {
                let _ = started.send(Err(error));
            }
        })?;
        Ok(Thread { runtime: start.recv().map_err(io::Error::other)??, wait_us })
    }
}

/// Expedites the next read of the socket that `write` writes to, through whatever lies above it.
pub(super) fn expedite<T>(write: impl FnOnce() -> T) -> T {
    Reactor::with(|reactor| reactor.expedites = true);
    let written = write();
    Reactor::with(|reactor| reactor.expedites = false);
    written
}

/// Does work that waits for other nodes or for a disk: at home if this is a thread for users, else in place. Either way it
/// ends when this is dropped.
pub async fn at_home<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let Some(home) = HOME.with(|home| home.get().cloned()) else { return work.await };
    let mut task = JoinSet::new();
    task.spawn_on(work, &home);
    match task.join_next().await.expect("one was spawned").map_err(|ended| ended.try_into_panic()) {
        Ok(done) => done,
        Err(Ok(panic)) => resume_unwind(panic),
        // The process ends.
        Err(Err(_)) => std::future::pending().await,
    }
}
