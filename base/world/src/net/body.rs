//! Deadlines for request bodies and calls, and memory accounting for answers until they are written.
//!
//! A plain body is owed as a whole. The body of a gRPC call is owed message by message, each from its first
//! byte. A stream may be silent for any time before and between messages.
//!
//! Invariant: while something is owed, at least [`BODY_BYTES_MIN`] arrive within each timeout, or the body
//! ends with an error. The received part of a large message counts against the memory budget until the rest
//! arrives. If a short request is answered early, its rest is read in the background.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};
use tonic::Status;
use tonic::codegen::StdError;

use super::fair_share::Reason;
use super::listener::Call;
use super::memory_budget::{MemoryReservation, UNCOUNTED_BYTES};
use super::oversized::correct_oversized;

/// Minimum number of bytes that must arrive within each timeout, unless the body ends first.
const BODY_BYTES_MIN: u64 = 128 << 10;
/// Bytes before each message of a gRPC call: whether it is compressed, and its length.
const PREFIX_BYTES: u8 = 5;

/// Time and size limits for the rest of a request that was answered early.
const REST_WITHIN: Duration = Duration::from_millis(500);
const REST_BYTES_MAX: u64 = 16 << 10;

pub(super) struct TimedBody {
    /// `None` once it is late.
    inner: Option<Incoming>,
    owed: Owed,
    kept: MemoryReservation,
    timeout: Duration,
    /// Runs while bytes are owed and none are there.
    timer: Option<Pin<Box<Sleep>>>,
}

impl TimedBody {
    pub(super) fn new(
        inner: Incoming,
        is_grpc: bool,
        kept: MemoryReservation,
        timeout: Duration,
    ) -> TimedBody {
        TimedBody { inner: Some(inner), owed: Owed::new(is_grpc), kept, timeout, timer: None }
    }
}

/// Nobody reads the body of a call that is refused by its head. HTTP/2 would reset its stream right behind the answer, and
/// curl 7.88.1 then reports error 92 instead of the answer, if it has not sent everything.
impl Drop for TimedBody {
    fn drop(&mut self) {
        let is_short =
            |body: &Incoming| body.size_hint().upper().is_some_and(|bytes| bytes <= REST_BYTES_MAX);
        let rest = self.inner.take().filter(|body| self.owed.all && !body.is_end_stream() && is_short(body));
        if let (Some(mut rest), Ok(runtime)) = (rest, Handle::try_current()) {
            // Nothing is kept of it, so many refused requests fill no memory.
            let passing = async move { while let Some(Ok(_)) = rest.frame().await {} };
            runtime.spawn(timeout(REST_WITHIN, passing));
        }
    }
}

impl Body for TimedBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let this = &mut *self;
        let Some(inner) = &mut this.inner else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(inner).poll_frame(context) {
            if let Some(Ok(frame)) = &frame
                && let Some(bytes) = frame.data_ref()
            {
                this.owed.arrived(bytes);
            }
            if !this.owed.anything() {
                this.timer = None;
                this.kept.change(0);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        if !this.owed.anything() {
            return Poll::Pending;
        }
        let unfinished = this.owed.unfinished;
        if unfinished > UNCOUNTED_BYTES && !this.kept.change(unfinished) {
            let full = Status::resource_exhausted(
                "too many incomplete requests are using memory: try again in a moment",
            );
            return Poll::Ready(Some(Err(full.into())));
        }
        let timeout = this.timeout;
        let timer = this.timer.get_or_insert_with(|| Box::pin(sleep(timeout)));
        while timer.as_mut().poll(context).is_ready() {
            if !this.owed.goes_on() {
                this.inner = None;
                this.kept.refused(Reason::Late);
                let late = Status::deadline_exceeded("the request did not arrive in time");
                return Poll::Ready(Some(Err(late.into())));
            }
            timer.as_mut().reset(Instant::now() + timeout);
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

/// An answer's body, with its call and its memory reservation.
pub(super) struct Answer {
    pub(super) body: tonic::body::Body,
    pub(super) kept: Option<Arc<MemoryReservation>>,
    pub(super) call: Call,
    /// End of the time that the client has given its call.
    pub(super) deadline: Option<Instant>,
    /// Runs from the first time that the answer waits: most never do.
    pub(super) timer: Option<Pin<Box<Sleep>>>,
}

/// Returns the status of a call whose deadline has passed, with etcd's text.
pub(super) fn exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut polled = Pin::new(&mut self.body).poll_frame(context);
        if let (Poll::Pending, Some(deadline)) = (&polled, self.deadline) {
            ready!(self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline))).as_mut().poll(context));
            self.body = tonic::body::Body::empty();
            let mut trailers = HeaderMap::new();
            return Poll::Ready(Some(
                exceeded().add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
            ));
        }
        if let Poll::Ready(Some(Ok(frame))) = &mut polled
            && let Some(trailers) = frame.trailers_mut()
        {
            correct_oversized(trailers);
        }
        let hold = |bytes| self.call.caller.hold(bytes, self.kept.as_ref());
        polled.map_ok(|frame| frame.map_data(hold))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Parses the timeout that a gRPC client gives its call: up to eight digits and a unit.
pub(super) fn call_deadline(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    match unit {
        "H" => Some(Duration::from_secs(count * 3_600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// Part of a body that has to arrive before the client may pause.
#[derive(Default)]
struct Owed {
    /// True if the whole body is owed, because it is not a gRPC stream.
    all: bool,
    /// Bytes of a message's prefix that came.
    prefix: u8,
    /// Length of the message, as far as the prefix tells it.
    length: u32,
    /// Bytes of the message still to come.
    left: u32,
    /// Bytes of the message that came.
    unfinished: u64,
    /// Bytes that came since the timer was last set.
    bytes: u64,
}

impl Owed {
    fn new(is_grpc: bool) -> Owed {
        Owed { all: !is_grpc, ..Owed::default() }
    }

    fn anything(&self) -> bool {
        self.all || self.prefix > 0 || self.left > 0
    }

    /// Returns true if enough has come since the last call.
    fn goes_on(&mut self) -> bool {
        std::mem::take(&mut self.bytes) >= BODY_BYTES_MIN
    }

    fn arrived(&mut self, mut bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        if self.all {
            // Its service keeps it, or writes it away.
            return;
        }
        self.unfinished += bytes.len() as u64;
        while !bytes.is_empty() {
            if self.left > 0 {
                let taken = bytes.len().min(self.left as usize);
                self.left -= taken as u32;
                bytes = &bytes[taken..];
            } else {
                // The first byte of a prefix is no part of the length; it has left it by the last one.
                self.length = self.length << 8 | u32::from(bytes[0]);
                self.prefix += 1;
                bytes = &bytes[1..];
                if self.prefix == PREFIX_BYTES {
                    self.left = self.length;
                    self.length = 0;
                    self.prefix = 0;
                }
            }
            if self.prefix == 0 && self.left == 0 {
                self.bytes = 0;
                self.unfinished = bytes.len() as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_body_is_owed_to_its_end() {
        let mut owed = Owed::new(false);
        owed.arrived(b"\0\0\0\0\0");
        assert!(owed.anything());
        assert!(!owed.goes_on());
        owed.arrived(&[0; BODY_BYTES_MIN as usize]);
        assert!(owed.goes_on());
        assert!(!owed.goes_on(), "what came before does not count twice");
    }

    #[test]
    fn a_stream_may_pause_between_messages_and_nowhere_else() {
        let messages = [&b"\0\0\0\0\x03abc"[..], b"\x01\0\0\0\0", b"\0\0\0\x01\x02", &[7; 258]].concat();
        let ends = [8, 13, messages.len()];
        for piece in [1, 2, 5, 7, messages.len()] {
            let mut owed = Owed::new(true);
            assert!(!owed.anything(), "a stream may have nothing to say yet");
            let mut arrived = 0;
            for bytes in messages.chunks(piece) {
                owed.arrived(bytes);
                arrived += bytes.len();
                let last_end = ends.into_iter().filter(|end| *end <= arrived).max().unwrap_or(0);
                assert_eq!(owed.unfinished, (arrived - last_end) as u64);
                assert_eq!(owed.anything(), last_end != arrived, "{arrived} bytes in pieces of {piece}");
            }
        }
    }
}
