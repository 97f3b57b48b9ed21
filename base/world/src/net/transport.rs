//! A connection, and the trait through which all code listens and dials. The simulator has its own network.
//!
//! Invariant: no byte passes on a connection whose peer's certificate is revoked.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, Stream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;

use super::identity::PeerIdentity;
use super::threads;

/// Time that dialling may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Receiver of every byte that is read from a connection.
pub(super) trait Observer: Send {
    fn observe(&mut self, bytes: &[u8]);
}

/// One connection, whatever network it crosses.
pub struct Connection {
    inner: Box<dyn Duplex>,
    peer: Option<SocketAddr>,
    pub(super) identity: Option<Arc<PeerIdentity>>,
    /// Receives what is read, on behalf of the listener that serves this connection.
    pub(super) observer: Option<Box<dyn Observer>>,
    /// Bytes that were read and not used: they are read again first.
    pub(super) unread: Bytes,
    /// Bytes left of the one request for which the fast path lent the connection to hyper. Reading ends after
    /// them.
    pub(super) lent: Option<usize>,
    /// True until the write that [`Connection::expedite`] has announced.
    expedites: bool,
    /// True if this is a server's end of TLS, which announces its close (RFC 8446, 6.1).
    pub(super) owes_close_notify: bool,
    /// True if it arrived at the port that phones call.
    pub(super) is_at_site: bool,
}

/// Every served connection ends here. Dropping never waits, so a client that has stopped reading gets no
/// `close_notify`.
impl Drop for Connection {
    fn drop(&mut self) {
        if self.owes_close_notify {
            let _ = unconstrained(self.inner.shutdown()).now_or_never();
        }
    }
}

impl Connection {
    /// Wraps a stream. Servers see `peer` as the address of the other end.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        peer: Option<SocketAddr>,
    ) -> Connection {
        let inner = Box::new(stream);
        Connection {
            inner,
            peer,
            identity: None,
            observer: None,
            unread: Bytes::new(),
            lent: None,
            expedites: false,
            owes_close_notify: false,
            is_at_site: false,
        }
    }

    /// Wraps a socket of this machine.
    pub fn tcp(stream: TcpStream, peer: Option<SocketAddr>) -> Connection {
        // Latency matters more than packet count; failing to set it harms nothing.
        let _ = stream.set_nodelay(true);
        Connection::new(threads::Socket::new(stream), peer)
    }

    /// Sets the identity of the other end, in a network that knows it without TLS.
    #[must_use]
    pub fn from_peer(mut self, identity: Arc<PeerIdentity>) -> Connection {
        self.identity = Some(identity);
        self
    }

    /// Marks a connection that arrived at the port for phones. A users' listener shows it the site's certificate.
    #[must_use]
    pub fn at_site(mut self) -> Connection {
        self.is_at_site = true;
        self
    }

    fn check_peer(&self) -> io::Result<()> {
        self.identity.as_ref().map_or(Ok(()), |identity| identity.check())
    }

    /// Returns the address of the other end, if the network has one.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    /// Lets the request that follows the next answer skip the queue of a busy users' thread. A request's kind
    /// is known only once it is read, after its wait, but the previous answer may predict it.
    pub fn expedite(&mut self) {
        self.expedites = true;
    }

    /// Makes the next reads return these bytes first.
    pub(super) fn put_back(&mut self, bytes: &[u8]) {
        self.unread = [bytes, &self.unread].concat().into();
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(left) = self.lent.take() {
            let mut part = ReadBuf::new(buf.initialize_unfilled_to(left.min(buf.remaining())));
            let polled = if left == 0 { Poll::Ready(Ok(())) } else { self.as_mut().poll_read(cx, &mut part) };
            let count = part.filled().len();
            buf.advance(count);
            self.lent = Some(left - count);
            return polled;
        }
        if !self.unread.is_empty() {
            let count = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread.split_to(count));
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut *self.inner).poll_read(cx, buf))?;
        self.check_peer()?;
        if let Some(observer) = &mut self.observer {
            observer.observe(&buf.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_peer()?;
        if std::mem::take(&mut self.expedites) {
            return threads::expedite(|| Pin::new(&mut *self.inner).poll_write(cx, bytes));
        }
        Pin::new(&mut *self.inner).poll_write(cx, bytes)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // `send` is a cheaper system call than `writev`.
        if let [only] = slices {
            return self.poll_write(cx, only);
        }
        self.check_peer()?;
        Pin::new(&mut *self.inner).poll_write_vectored(cx, slices)
    }
    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.inner).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lent.is_some() {
            return self.poll_flush(cx);
        }
        Pin::new(&mut *self.inner).poll_shutdown(cx)
    }
}

/// Connections as they arrive at a listener.
pub type Incoming = Pin<Box<dyn Stream<Item = io::Result<Connection>> + Send>>;

/// The only access to the network. Addresses have the form `host:port`, and the simulator resolves them
/// itself.
#[async_trait]
pub trait Net: Send + Sync + 'static {
    async fn listen(&self, address: &str) -> io::Result<Incoming>;

    /// Waits until the host of `address` has an IP address. That may take seconds, but only the first time. Call
    /// it before a deadline starts, so that a slow name server does not count against the host.
    async fn look_up(&self, _address: &str) -> io::Result<()> {
        Ok(())
    }

    /// Returns true if no other machine can read what is sent to `address`.
    fn is_confidential(&self, address: &str) -> bool {
        let is_loopback =
            address.parse::<std::net::SocketAddr>().is_ok_and(|socket| socket.ip().is_loopback());
        is_loopback || address.starts_with("localhost:")
    }

    /// Opens a connection to `address`. Looks the host up if necessary, and then dials for at most
    /// [`CONNECT_TIMEOUT`].
    async fn connect(&self, address: &str) -> io::Result<Connection>;
}
