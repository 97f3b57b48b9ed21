//! The only writer of the log engine. Each round writes all waiting requests as one batch, makes the batch
//! durable, and runs the callbacks.
//!
//! Rounds run on their own thread, because fsync blocks. In the simulator, where nothing may block, they run
//! in a task.
//!
//! Invariant: a completion is reported only after its round is durable. After a failed round, every
//! completion reports that failure. A round starts only after the previous one is durable, so a power cut can
//! tear only the last round (`engine::rocks::wal` relies on this).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use world::mutant::{Mutant, armed};

use crate::engine::{Batch, Engine, EngineError};
use crate::watermark::DurableNext;

/// Bytes gathered into one round at most, so that a backlog does not become one giant batch.
const ROUND_BYTES_MAX: usize = 16 << 20;

/// Bytes of lazy requests that wait for the next round; more make a round of their own.
const LAZY_BYTES_MAX: usize = 1 << 20;

/// A delay that stands for one sync. The simulated writer awaits it once per durable point.
pub type Pause = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

pub(super) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

enum Message {
    /// Without a `Done` no caller waits; the request needs no durable point of its own.
    Write(Batch, Option<Done>),
    Stop,
}

/// A handle to the writer; clones share it. The writer stops on request, or when the last handle is dropped.
#[derive(Clone)]
pub struct LogWriter {
    queue: UnboundedSender<Message>,
    thread: Arc<Mutex<Option<std::thread::JoinHandle<()>>>>,
}

impl LogWriter {
    pub fn start_thread(engine: Arc<dyn Engine>) -> Result<LogWriter, EngineError> {
        let (writer, queue) = LogWriter::unstarted();
        let rounds = drive(engine, queue, None);
        let thread = std::thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || rounds.now_or_never().expect("without a pause it waits by blocking"))
            .map_err(|error| EngineError::Failed(format!("cannot start the log writer's thread: {error}")))?;
        *writer.thread.lock() = Some(thread);
        Ok(writer)
    }

    /// Starts a writer as a task. It awaits `pause` between a write and its durable point, where crashes hit.
    pub fn start_task(engine: Arc<dyn Engine>, pause: Pause) -> LogWriter {
        let (writer, queue) = LogWriter::unstarted();
        tokio::spawn(drive(engine, queue, Some(pause)));
        writer
    }

    #[cfg(test)]
    pub(crate) fn start_at_once(engine: Arc<dyn Engine>) -> LogWriter {
        LogWriter::start_task(engine, Arc::new(|| Box::pin(std::future::ready(()))))
    }

    /// Finishes what is queued, refuses what comes after, and waits for the thread to end.
    pub fn stop(&self) {
        // The writer may have stopped before: then the channel is closed, and that is fine.
        let _ = self.queue.send(Message::Stop);
        if let Some(thread) = self.thread.lock().take() {
            assert!(thread.join().is_ok(), "the log writer panicked");
        }
    }

    /// Returns when everything that was queued before is durable.
    pub(crate) async fn settled(&self) -> io::Result<()> {
        // Not an empty batch: its record would have no sequence number of its own.
        self.write(Batch::with(|batch| batch.delete(Vec::new())), None).await
    }

    pub(super) fn submit(&self, batch: Batch, done: Option<Done>) -> io::Result<()> {
        self.queue.send(Message::Write(batch, done)).map_err(|_| stopped())
    }

    /// Queues a batch and returns when it is durable. Entries from the number in `cut` on are gone then.
    pub(super) async fn write(&self, batch: Batch, cut: Option<(DurableNext, u64)>) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        let done = move |outcome: io::Result<()>| {
            if let (Ok(()), Some((durable_next, next))) = (&outcome, cut) {
                durable_next.store(next, Ordering::Release);
            }
            // The group may have been shut down meanwhile; the write stands all the same.
            let _ = sender.send(outcome);
        };
        self.submit(batch, Some(Box::new(done)))?;
        receiver.await.map_err(|_| stopped())?
    }

    fn unstarted() -> (LogWriter, UnboundedReceiver<Message>) {
        // Bounded all the same: openraft limits what it has in flight per group, and all else is awaited.
        let (queue, receiver) = unbounded_channel();
        (LogWriter { queue, thread: Arc::default() }, receiver)
    }
}

fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

/// Writes rounds until nothing will come any more. Blocks its thread when there is no `pause`.
async fn drive(engine: Arc<dyn Engine>, mut queue: UnboundedReceiver<Message>, pause: Option<Pause>) {
    let mut round = Round::default();
    loop {
        let first = if pause.is_some() { queue.recv().await } else { queue.blocking_recv() };
        let ended = round.gather(first, &mut queue);
        if round.is_due(ended) {
            std::mem::take(&mut round).write(&*engine, pause.as_ref()).await;
        }
        if ended {
            return;
        }
    }
}

#[derive(Default)]
struct Round {
    batch: Batch,
    dones: Vec<Done>,
}

impl Round {
    /// Takes `first` and whatever else is queued by now. Returns true if nothing will come any more.
    fn gather(&mut self, first: Option<Message>, queue: &mut UnboundedReceiver<Message>) -> bool {
        let ended = first.is_none();
        let mut next = first;
        while let Some(message) = next {
            match message {
                Message::Write(batch, done) => {
                    self.batch.append(batch);
                    self.dones.extend(done);
                }
                // Later sends fail; what was sent before is still in the queue and is taken below.
                Message::Stop => queue.close(),
            }
            if self.batch.size_bytes() >= ROUND_BYTES_MAX {
                break;
            }
            next = queue.try_recv().ok();
        }
        ended
    }

    /// Returns true if the round must be written now. Lazy requests wait for others, or for the end.
    fn is_due(&self, ended: bool) -> bool {
        let alone = ended || self.batch.size_bytes() >= LAZY_BYTES_MAX;
        !self.dones.is_empty() || (alone && !self.batch.is_empty())
    }

    async fn write(self, engine: &dyn Engine, pause: Option<&Pause>) {
        let Round { batch, dones } = self;
        let finish = |result: Result<(), EngineError>| {
            if let Err(error) = &result {
                tracing::error!(%error, "the log cannot be written; this node must stop");
            }
            for done in dones {
                done(result.clone().map_err(io::Error::from));
            }
        };
        let Some(pause) = pause else { return finish(engine.write_durable(batch)) };
        let mut result = engine.write(batch);
        if armed(Mutant::AckBeforeFsync) {
            finish(result);
            pause().await;
            let _ = engine.flush();
            return;
        }
        if result.is_ok() {
            pause().await;
            result = engine.flush();
        }
        finish(result);
    }
}
