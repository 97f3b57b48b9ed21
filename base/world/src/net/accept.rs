//! Accepts a port's connections, performs their handshakes, and starts the task that serves each.
//!
//! Accepting and handshakes share one runtime, so a socket changes its poller only once, when it is ready for calls.
//! For users' ports that is neither Raft's runtime nor a thread of connected users (docs/design/edge.md).
//!
//! Invariant: errors of `accept`, including a lack of file descriptors, neither end the listener nor keep a
//! processor busy.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};

use super::listener::{ConnectionPermit, Listener};
use super::threads::run_on;
use super::transport::{Connection, Incoming};

/// Pause after an error that more connections would only repeat.
pub(super) const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);
/// Time that calls under way have to finish when their connection or listener ends.
pub(super) const FINISH_WITHIN: Duration = Duration::from_millis(1_500);
/// Maximum number of users' connections that are accepted before handshakes get a turn.
const ACCEPTS_AT_ONCE: usize = 4_096;

/// Accepts connections until `stopped`, and then ends them. `drive` returns the future that serves one.
pub(super) async fn accept<F: Future<Output = ()> + Send + 'static>(
    incoming: Incoming,
    drive: impl Fn(Connection, ConnectionPermit) -> F + Clone + Send + 'static,
    listener: Arc<Listener>,
    stopped: impl Future<Output = ()>,
) {
    let threads = listener.threads.clone();
    let acceptor = Acceptor { listener, drive, handshakes: JoinSet::new(), connections: JoinSet::new() };
    let (stop, told) = oneshot::channel();
    let mut accepting = match &threads {
        Some(threads) => run_on(threads.handshakes(), acceptor.run(eagerly(incoming), told)).boxed(),
        None => acceptor.run(incoming, told).boxed(),
    };
    tokio::select! {
        biased;
        () = stopped => drop(stop),
        () = &mut accepting => return,
    }
    accepting.await;
}

/// Empties the kernel's queue ahead of the handshakes that are ready to run. At tokio's usual pace a storm would
/// wait in that queue, where one source can take every place.
fn eagerly(mut incoming: Incoming) -> Incoming {
    let mut in_a_row = 0;
    Box::pin(stream::poll_fn(move |context| {
        let polled = if in_a_row < ACCEPTS_AT_ONCE {
            pin!(unconstrained(incoming.next())).poll(context)
        } else {
            context.waker().wake_by_ref();
            Poll::Pending
        };
        in_a_row = if polled.is_ready() { in_a_row + 1 } else { 0 };
        polled
    }))
}

/// The tasks of one listener. Dropping it aborts them.
struct Acceptor<D> {
    listener: Arc<Listener>,
    drive: D,
    handshakes: JoinSet<Option<(Connection, ConnectionPermit)>>,
    connections: JoinSet<()>,
}

impl<D, F> Acceptor<D>
where
    D: Fn(Connection, ConnectionPermit) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    async fn run(mut self, mut incoming: Incoming, mut stopped: oneshot::Receiver<()>) {
        loop {
            let accepted = tokio::select! {
                biased;
                _ = &mut stopped => break,
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some((connection, permit))) = ended {
                        self.serve(connection, permit);
                    }
                    continue;
                }
                accepted = incoming.next() => accepted,
            };
            match accepted {
                Some(Ok(connection)) => self.admit(connection),
                Some(Err(error)) if is_callers(&error) => {}
                Some(Err(error)) => {
                    // The usual cause is a lack of file descriptors, and closing an idle connection frees one.
                    self.listener.close_idle();
                    self.listener.warn(&format_args!("cannot accept connections: {error}"));
                    sleep(PAUSE_AFTER_ERROR).await;
                }
                None => break,
            }
        }
        drop(incoming);
        self.finish().await;
    }

    fn admit(&mut self, connection: Connection) {
        let Some(permit) = self.listener.admit(&connection) else { return };
        if self.listener.is_plain() {
            self.serve(connection, permit);
        } else if let Some(handshake) = permit.admit_handshake(self.handshakes.len()) {
            self.handshakes.spawn(handshake.perform(connection).boxed());
        }
    }

    fn serve(&mut self, connection: Connection, permit: ConnectionPermit) {
        while self.connections.try_join_next().is_some() {}
        permit.identify(&connection);
        let drive = self.drive.clone();
        let task = async move {
            let driving = drive(connection, permit);
            driving.await;
        };
        match &self.listener.threads {
            Some(threads) => self.connections.spawn_on(task, threads.next()),
            None => self.connections.spawn(task),
        };
    }

    async fn finish(self) {
        let Acceptor { listener, mut handshakes, mut connections, .. } = self;
        listener.stop();
        let ended = async {
            handshakes.shutdown().await;
            while connections.join_next().await.is_some() {}
        };
        if timeout(FINISH_WITHIN, ended).await.is_err() {
            tracing::debug!(
                listener = listener.limits.name,
                "cut off calls that were still running at shutdown"
            );
        }
    }
}

/// Returns true if an error concerns only the connection that was to be accepted.
fn is_callers(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}
