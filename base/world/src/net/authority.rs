//! Serves HTTP/2 clients whose `:authority` is not a valid URI authority.
//!
//! gRPC clients send whatever they dialled: a list of addresses, a socket path, `::1`, nothing at all, or
//! `#initially=[http://host:port]` (etcd's Go client 3.5.0). No service reads the value, and etcd serves such
//! calls. The crate `h2`, below hyper, rejects them and has no setting for it (hyperium/h2#487).
//!
//! So a filter lies between a connection and hyper, and decodes the first request. If its `:authority` is
//! valid, the filter frees its state and passes all bytes on unread. Otherwise it rewrites every header block
//! of that connection. The filter never waits for a request before it passes on the frames that precede it,
//! and never touches what the server writes, so a client may wait for the server's SETTINGS.
//!
//! Limit: the first request decides. If its `:authority` is valid or absent, `h2` rejects a later invalid
//! one. A gRPC client sends the same value with every call of a connection.

mod rewriter;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::rewriter::Rewriter;

/// A server's end of a connection, on which an invalid `:authority` reads as a valid one.
pub(super) struct AuthorityFilter<T> {
    inner: T,
    /// `None` once it is known that the connection needs no rewriting.
    state: Option<Box<State>>,
}

struct State {
    rewriter: Rewriter,
    /// Bytes that were read from the connection and that the rewriter has not seen.
    input: Bytes,
    /// Bytes that the rewriter has released and that hyper has not read.
    output: Bytes,
}

impl<T> AuthorityFilter<T> {
    /// Wraps a connection. `is_http2` says that the next bytes to be read are the preface of HTTP/2.
    pub fn new(inner: T, is_http2: bool) -> AuthorityFilter<T> {
        let state = || State { rewriter: Rewriter::new(), input: Bytes::new(), output: Bytes::new() };
        AuthorityFilter { inner, state: is_http2.then(state).map(Box::new) }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AuthorityFilter<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(state) = &mut this.state {
            if !state.output.is_empty() {
                let count = state.output.len().min(buf.remaining());
                buf.put_slice(&state.output.split_to(count));
                return Poll::Ready(Ok(()));
            }
            if !state.input.is_empty() {
                let output = state.rewriter.advance(&mut state.input);
                state.output = output.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            } else if state.rewriter.is_needless() {
                this.state = None;
            } else {
                // The caller's buffer serves for the read, so that an idle connection holds none here.
                let before = buf.filled().len();
                ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
                state.input = Bytes::copy_from_slice(&buf.filled()[before..]);
                buf.set_filled(before);
                if state.input.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
        }
        Pin::new(&mut this.inner).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AuthorityFilter<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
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
