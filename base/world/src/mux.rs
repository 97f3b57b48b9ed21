//! Multiplexes many small calls over one gRPC stream, and batches them into messages.
//!
//! ```text
//!   call --\                        +-- id 1: ... --+
//!   call ---+--> queue --> gather --|   id 2: ...   |--> stream --> server
//!   call --/       ^                +---------------+                 |
//!                  |   fills up while a message is on its way         v
//!   answers <------+------------------- by id, in any order ------ answers
//! ```
//! A gRPC call costs headers, tasks and stream state on both sides. That is more than the work of a heartbeat
//! or a forwarded write. Here the cost is paid once for each stream.
//!
//! Invariant: a call is answered exactly once, and nothing is sent twice. When a stream breaks, its calls
//! fail with [`CallError::Broken`], and their outcome is unknown. A server that stops announces it first and
//! answers the calls already sent, so an orderly stop loses nothing.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, FuturesUnordered, Stream, StreamExt};
use prost::Message;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Maximum number of calls that wait to be sent. Further calls are rejected at once.
pub const CALLS_QUEUED_MAX: usize = 4_096;
/// Maximum number of unanswered calls on one stream. Further calls wait. A single message with more calls
/// ends the stream.
pub const CALLS_IN_FLIGHT_MAX: usize = 4_096;
/// Size of bodies at which a message is full.
pub const MESSAGE_BYTES: usize = 256 * 1024;
const MESSAGES_QUEUED_MAX: usize = 4;
/// Time that a client has to end its stream after the server announces that it stops.
const CLOSING_PATIENCE: Duration = Duration::from_millis(500);

/// A message of calls; see `mux.proto`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Calls {
    #[prost(message, repeated, tag = "1")]
    pub calls: Vec<Call>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Call {
    /// Unique within the stream.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub body: Bytes,
}

/// A message of answers; see `mux.proto`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Answers {
    #[prost(message, repeated, tag = "1")]
    pub answers: Vec<Answer>,
    /// True if the server is stopping. It answers the calls already sent, and the client must send no more.
    #[prost(bool, tag = "2")]
    pub closing: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Answer {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(oneof = "Outcome", tags = "2, 3")]
    pub outcome: Option<Outcome>,
}

/// Result of a call at the server.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Outcome {
    #[prost(bytes = "bytes", tag = "2")]
    Body(Bytes),
    #[prost(message, tag = "3")]
    Refusal(Refusal),
}

/// The reason why a server rejected a call.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Refusal {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    /// True if the call had no effect and never will.
    #[prost(bool, tag = "3")]
    pub not_done: bool,
}

/// The reason why a call has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// Too many calls are queued. Nothing was sent.
    #[error("too many calls are waiting to be sent")]
    Full,
    /// The caller's timeout passed. The call may have been sent.
    #[error("the server did not answer in time")]
    Late,
    /// The stream could not be opened. It is certain that nothing was sent only if the status comes from a
    /// failed attempt to connect.
    #[error("the stream could not be opened: {}", .0.message())]
    Unopened(Status),
    /// The stream ended before the answer came.
    #[error("the stream broke: {0}")]
    Broken(String),
    #[error("{}", .0.message)]
    Refused(Refusal),
}

type Outbound = ReceiverStream<Calls>;
type Opening = BoxFuture<'static, Result<Streaming<Answers>, Status>>;

struct Waiting {
    body: Bytes,
    caller: oneshot::Sender<Result<Bytes, CallError>>,
}

/// The client's end. Clones share it; its stream ends with the last of them.
#[derive(Clone)]
pub struct Mux {
    queue: mpsc::Sender<Waiting>,
}

impl Mux {
    /// Starts a client that opens its stream with `open` whenever it has something to send. Needs a runtime.
    pub fn start(open: impl Fn(Outbound) -> Opening + Send + Sync + 'static) -> Mux {
        let (queue, waiting) = mpsc::channel(CALLS_QUEUED_MAX);
        tokio::spawn(keep_open(open, waiting));
        Mux { queue }
    }

    /// Sends `body` and returns the server's answer. `patience` is the timeout.
    pub async fn call(&self, body: Bytes, patience: Duration) -> Result<Bytes, CallError> {
        let (caller, answer) = oneshot::channel();
        self.queue.try_send(Waiting { body, caller }).map_err(|_| CallError::Full)?;
        match tokio::time::timeout(patience, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(CallError::Broken("the process is shutting down".to_owned())),
            Err(_) => Err(CallError::Late),
        }
    }
}

async fn keep_open(
    open: impl Fn(Outbound) -> Opening + Send + Sync + 'static,
    mut waiting: mpsc::Receiver<Waiting>,
) {
    while let Some(first) = waiting.recv().await {
        let (requests, outbound) = mpsc::channel(MESSAGES_QUEUED_MAX);
        let mut line = Line { requests: Some(requests.clone()), in_flight: BTreeMap::new(), id_last: 0 };
        let queued = requests.try_send(line.gather(first, &mut waiting));
        drop(requests);
        assert!(queued.is_ok(), "a new stream has room for one message");
        match open(ReceiverStream::new(outbound)).await {
            Ok(answers) => line.run(answers, &mut waiting).await,
            Err(status) => line.give_up(&CallError::Unopened(status)),
        }
    }
}

struct Line {
    /// `None` once nothing more is to be sent on this stream.
    requests: Option<mpsc::Sender<Calls>>,
    // Ordered, so that a simulated run wakes callers in the same order every time.
    in_flight: BTreeMap<u64, oneshot::Sender<Result<Bytes, CallError>>>,
    id_last: u64,
}

impl Line {
    async fn run(mut self, mut answers: Streaming<Answers>, waiting: &mut mpsc::Receiver<Waiting>) {
        while self.requests.is_some() || !self.in_flight.is_empty() {
            let room = self.in_flight.len() < CALLS_IN_FLIGHT_MAX;
            let requests = self.requests.clone();
            tokio::select! {
                biased;
                message = answers.message() => match message {
                    Ok(Some(message)) => self.settle(message),
                    Ok(None) => return self.give_up(&CallError::Broken("the server ended it".to_owned())),
                    Err(status) => {
                        return self.give_up(&CallError::Broken(status.message().to_owned()));
                    }
                },
                next = next(requests, waiting), if room && self.requests.is_some() => match next {
                    Some((place, first)) => drop(place.send(self.gather(first, waiting))),
                    // Nobody will call any more, or the stream is dead and will soon say so.
                    None => self.requests = None,
                },
            }
        }
    }

    fn gather(&mut self, first: Waiting, waiting: &mut mpsc::Receiver<Waiting>) -> Calls {
        let mut calls = Vec::new();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(Waiting { body, caller }) = next {
            // Calls that timed out in the queue are dropped, so a stream that was stuck carries no stale
            // backlog.
            if !caller.is_closed() {
                self.id_last += 1;
                bytes += body.len();
                calls.push(Call { id: self.id_last, body });
                self.in_flight.insert(self.id_last, caller);
            }
            let full = bytes >= MESSAGE_BYTES || self.in_flight.len() >= CALLS_IN_FLIGHT_MAX;
            next = if full { None } else { waiting.try_recv().ok() };
        }
        Calls { calls }
    }

    fn settle(&mut self, message: Answers) {
        for Answer { id, outcome } in message.answers {
            let answer = match outcome {
                Some(Outcome::Body(body)) => Ok(body),
                Some(Outcome::Refusal(refusal)) => Err(CallError::Refused(refusal)),
                None => Err(CallError::Broken("the server sent an answer without an outcome".to_owned())),
            };
            if let Some(caller) = self.in_flight.remove(&id) {
                let _ = caller.send(answer); // Its patience may have run out.
            }
        }
        if message.closing {
            self.requests = None;
        }
    }

    fn give_up(self, error: &CallError) {
        for caller in self.in_flight.into_values() {
            let _ = caller.send(Err(error.clone()));
        }
    }
}

/// Waits for room on the stream and for the next call. Cancelling it loses neither.
async fn next(
    requests: Option<mpsc::Sender<Calls>>,
    waiting: &mut mpsc::Receiver<Waiting>,
) -> Option<(mpsc::OwnedPermit<Calls>, Waiting)> {
    let place = requests?.reserve_owned().await.ok()?;
    let first = waiting.recv().await?;
    Some((place, first))
}

/// A server's stream of answers.
pub type AnswerStream = Pin<Box<dyn Stream<Item = Result<Answers, Status>> + Send + 'static>>;

/// Serves one stream. Passes every call of `requests` to `handle`, and sends the answers as they become
/// ready, until the client ends the stream. When `stopping` turns true, it asks the client to end the stream.
pub fn serve<F>(
    requests: Streaming<Calls>,
    stopping: watch::Receiver<bool>,
    handle: impl Fn(Bytes) -> F + Send + 'static,
) -> AnswerStream
where
    F: Future<Output = Result<Bytes, Refusal>> + Send + 'static,
{
    let arrivals = Arrivals {
        requests,
        stopping,
        handle,
        open: true,
        closing: None,
        in_flight: FuturesUnordered::new(),
    };
    Box::pin(stream::unfold(arrivals, |mut arrivals| async move {
        let message = arrivals.next().await?;
        Some((message, arrivals))
    }))
}

struct Arrivals<H> {
    requests: Streaming<Calls>,
    stopping: watch::Receiver<bool>,
    handle: H,
    open: bool,
    /// End of the stream, whatever the client does; set once the client was asked to end it.
    closing: Option<Instant>,
    in_flight: FuturesUnordered<BoxFuture<'static, Answer>>,
}

impl<H, F> Arrivals<H>
where
    H: Fn(Bytes) -> F,
    F: Future<Output = Result<Bytes, Refusal>> + Send + 'static,
{
    async fn next(&mut self) -> Option<Result<Answers, Status>> {
        let mut stopping = self.stopping.clone();
        loop {
            let room = self.in_flight.len() < CALLS_IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some(first) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    return Some(Ok(Answers { answers: self.gather(first), closing: false }));
                }
                message = self.requests.message(), if self.open && room => match message {
                    Ok(Some(message)) if CALLS_IN_FLIGHT_MAX < message.calls.len() => {
                        let limit = format!("a message has at most {CALLS_IN_FLIGHT_MAX} calls");
                        return Some(Err(Status::resource_exhausted(limit)));
                    }
                    Ok(Some(message)) => self.take(message),
                    Err(status) if crate::net::is_oversized(&status) => return Some(Err(status)),
                    // The stream broke or ended. Calls in progress continue, even if nobody receives their
                    // answers.
                    Ok(None) | Err(_) => self.open = false,
                },
                // An error means that the server is gone.
                _ = stopping.wait_for(|stop| *stop), if self.open && self.closing.is_none() => {
                    self.closing = Some(Instant::now() + CLOSING_PATIENCE);
                    return Some(Ok(Answers { answers: Vec::new(), closing: true }));
                }
                () = sleep_until(self.closing.unwrap_or_else(Instant::now)),
                    if self.open && self.closing.is_some() => self.open = false,
                else => return None,
            }
        }
    }

    fn take(&mut self, message: Calls) {
        for Call { id, body } in message.calls {
            let handled = (self.handle)(body);
            let answer = handled.map(move |outcome| {
                let outcome = outcome.map_or_else(Outcome::Refusal, Outcome::Body);
                Answer { id, outcome: Some(outcome) }
            });
            self.in_flight.push(answer.boxed());
        }
    }

    // Returns `first` and the other answers that are ready, up to the size of a message.
    fn gather(&mut self, first: Answer) -> Vec<Answer> {
        let mut bytes = first.encoded_len();
        let mut answers = vec![first];
        while bytes < MESSAGE_BYTES {
            let Some(Some(answer)) = self.in_flight.next().now_or_never() else { break };
            bytes += answer.encoded_len();
            answers.push(answer);
        }
        answers
    }
}
