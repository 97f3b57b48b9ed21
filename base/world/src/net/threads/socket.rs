//! A TCP socket that belongs to tokio until a users' thread reads or writes it, and to that thread's reactor
//! afterwards.
//!
//! So a socket moves with its task, even beneath TLS, and the layers above it need not know.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::reactor::{Key, Reactor};

/// A socket. One of the fields is set, or neither if the move to a reactor failed.
pub(crate) struct Socket {
    stream: Option<TcpStream>,
    key: Option<Key>,
}

impl Socket {
    pub fn new(stream: TcpStream) -> Socket {
        Socket { stream: Some(stream), key: None }
    }

    /// Polls the socket at this thread's reactor; `None` if there is none.
    fn poll<T>(
        &mut self,
        poll: impl FnOnce(&mut Reactor, Key) -> Poll<io::Result<T>>,
    ) -> Option<Poll<io::Result<T>>> {
        Reactor::with(|reactor| {
            if let Some(stream) = self.stream.take() {
                self.key = Some(reactor.add(stream.into_std()?)?);
            }
            poll(reactor, self.key.ok_or(io::ErrorKind::NotConnected)?)
        })
    }

    fn stream(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(self.stream.as_mut().expect("a connection stays on its thread for users"))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            Reactor::with(|reactor| reactor.remove(key));
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = self.poll(|reactor, key| reactor.poll_read(key, cx, into));
        polled.unwrap_or_else(|| self.stream().poll_read(cx, into))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = self.poll(|reactor, key| reactor.poll_write(key, cx, &[IoSlice::new(bytes)]));
        polled.unwrap_or_else(|| self.stream().poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = self.poll(|reactor, key| reactor.poll_write(key, cx, slices));
        polled.unwrap_or_else(|| self.stream().poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|reactor, key| reactor.poll_flush(key, cx)).unwrap_or(Poll::Ready(Ok(())))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.poll(|reactor, key| reactor.poll_shutdown(key, cx));
        polled.unwrap_or_else(|| self.stream().poll_shutdown(cx))
    }
}
