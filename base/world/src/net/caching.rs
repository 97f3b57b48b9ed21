//! Keeps answers out of caches, unless their service says how they may be cached.
//!
//! Without `cache-control`, a cache decides by itself, and many keep errors. One caller would then get another's
//! answer, or be locked out by the error that another's malformed request has caused.
//!
//! Not here: a fast path, which writes its own headers.

mod oversized;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderValue};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::oversized::{Outbound, Rejection};

/// The value of `cache-control` that forbids every cache to keep an answer.
pub const NO_STORE: &str = "no-store";

/// First lines of the answers that hyper 1.13 writes by itself, when it cannot parse a request. It has no hook for them.
const REJECTIONS: [&str; 3] = [
    "HTTP/1.1 400 Bad Request\r\n",
    "HTTP/1.1 414 URI Too Long\r\n",
    "HTTP/1.1 431 Request Header Fields Too Large\r\n",
];
/// The lines that follow, up to the date. A service's answer never matches, because its own headers come first.
const REJECTION_HEADERS: &str = "connection: close\r\ncontent-length: 0\r\ndate: ";
const REJECTION_END_BYTES: usize = "Mon, 16 Feb 2026 12:00:00 GMT\r\n\r\n".len();

/// Forbids caches to keep an answer that does not say how it may be cached.
pub(super) fn default_to_no_store(headers: &mut HeaderMap) {
    headers.entry(CACHE_CONTROL).or_insert(const { HeaderValue::from_static(NO_STORE) });
}

/// Returns `bytes` with `cache-control`, if they are exactly one of hyper's own answers.
fn marked_rejection(bytes: &[u8]) -> Option<Vec<u8>> {
    let line = REJECTIONS.into_iter().find(|line| bytes.starts_with(line.as_bytes()))?;
    let headers = &bytes[line.len()..];
    let end = headers.strip_prefix(REJECTION_HEADERS.as_bytes())?;
    let marked = || [format!("{line}{CACHE_CONTROL}: {NO_STORE}\r\n").as_bytes(), headers].concat();
    (end.len() == REJECTION_END_BYTES).then(marked)
}

/// A server's end of a connection, on which hyper's own answers leave with `cache-control`.
pub(super) struct RejectionMarker<T> {
    inner: T,
    /// Bytes of the marked answer that are written. hyper repeats its write until all are.
    written: usize,
    /// `None` unless the connection speaks HTTP/2.
    outbound: Option<Outbound>,
}

impl<T: AsyncWrite + Unpin> RejectionMarker<T> {
    pub fn new(inner: T, is_http2: bool) -> RejectionMarker<T> {
        RejectionMarker { inner, written: 0, outbound: is_http2.then(Outbound::default) }
    }

    pub fn into_inner(self) -> T {
        self.inner
    }

    fn poll_write_all(&mut self, cx: &mut Context<'_>, marked: &[u8]) -> Poll<io::Result<()>> {
        while self.written < marked.len() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, &marked[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Writes frames of HTTP/2. A write ends before a rejection, so that the next one begins with it.
    fn poll_write_frames(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        outbound: Outbound,
    ) -> Poll<io::Result<usize>> {
        let written = match outbound.find(slices) {
            None => ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, slices))?,
            Some(Rejection { offset: 0, length, marked }) => {
                ready!(self.poll_write_all(cx, &marked))?;
                self.outbound = Some(Outbound::after_rejection());
                return Poll::Ready(Ok(length));
            }
            Some(Rejection { offset, .. }) => {
                let first = slices.iter().find(|slice| !slice.is_empty()).expect("one has the rejection");
                ready!(Pin::new(&mut self.inner).poll_write(cx, &first[..offset.min(first.len())]))?
            }
        };
        self.outbound = outbound.after(slices, written);
        Poll::Ready(Ok(written))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for RejectionMarker<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for RejectionMarker<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(outbound) = self.outbound {
            return self.poll_write_frames(cx, &[IoSlice::new(bytes)], outbound);
        }
        match marked_rejection(bytes) {
            Some(marked) => self.poll_write_all(cx, &marked).map_ok(|()| bytes.len()),
            None => Pin::new(&mut self.inner).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(outbound) = self.outbound {
            return self.poll_write_frames(cx, slices, outbound);
        }
        match slices {
            [only] if marked_rejection(only).is_some() => self.poll_write(cx, only),
            _ => Pin::new(&mut self.inner).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
