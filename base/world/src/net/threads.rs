//! Threads that serve only users, one for each processor (docs/design/edge.md).
//!
//! ```text
//!   home runtime                           Raft, queue, claims, operators <── at_home: late opens, lists, disks
//!   handshakes    accept, TLS ──┐                                                │
//!   users' threads              └── a connection's task, for life ───────────────┘
//! ```
//! Under load, requests queue only on these threads. The work that an open waits for, and Raft's heartbeats,
//! run on the home runtime and do not wait in that queue.
//!
//! Invariant: tasks are the same with and without these threads. The simulator has none, and runs the tasks
//! in place.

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

/// One turn in this many goes to a task that another thread has woken, so that a finished open does not wait
/// behind shakes.
const HOME_TURN_EVERY: u32 = 2;

thread_local! {
    /// Runtime that has started this thread, if it is one for users.
    static HOME: OnceCell<Handle> = const { OnceCell::new() };
}

/// Threads for users' connections. Dropping this ends the threads and their tasks.
#[derive(Debug)]
pub struct UserThreads {
    threads: Vec<Thread>,
    turn: AtomicUsize,
    /// Runtime for accepting and for TLS handshakes. A handshake takes as long as dozens of calls, so on the same
    /// threads an arriving crowd would delay the connected users. It is `None` only during drop.
    handshakes: Option<Runtime>,
    _alive: watch::Sender<()>,
}

#[derive(Debug)]
struct Thread {
    runtime: Handle,
    wait_us: Arc<AtomicU64>,
}

impl UserThreads {
    /// Maximum number of file descriptors that each thread uses.
    pub const DESCRIPTORS_EACH: u64 = 8;

    /// Starts a thread for each processor, up to `most`. The current runtime becomes their home runtime.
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

    /// Returns the next thread in round-robin order. Once a task has used a connection there, the connection
    /// must stay on that thread.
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

/// The queue in which users' requests wait for a processor.
pub trait Line: std::fmt::Debug + Send + Sync {
    /// Returns how long the requests now being served have waited, or zero if there are none.
    fn wait(&self) -> Duration;
}

impl Line for UserThreads {
    /// Returns the median of all threads. One thread with a heavy connection is no reason to reject the users
    /// of the others.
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

/// Runs work that waits for other nodes or for a disk. On a users' thread the work moves to the home runtime;
/// elsewhere it runs in place. Dropping the future cancels the work in both cases.
pub async fn at_home<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let Some(home) = HOME.with(|home| home.get().cloned()) else { return work.await };
    run_on(&home, work).await
}

/// Starts work as a task of `runtime`, and passes on its result or its panic. Dropping the future cancels it.
pub(super) fn run_on<W>(runtime: &Handle, work: W) -> impl Future<Output = W::Output> + use<W>
where
    W: Future<Output: Send + 'static> + Send + 'static,
{
    let mut task = JoinSet::new();
    task.spawn_on(work, runtime);
    async move {
        match task.join_next().await.expect("one was spawned").map_err(|ended| ended.try_into_panic()) {
            Ok(done) => done,
            Err(Ok(panic)) => resume_unwind(panic),
            // The process ends.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}
