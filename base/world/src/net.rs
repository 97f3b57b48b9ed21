//! The network: listening, dialling, and the one way to build a gRPC channel, to call by HTTP or to serve a port.
//!
//! Invariant: every channel keeps its connection alive with HTTP/2 pings and gives up on a dead
//! one. Without that a partition that heals leaves a stream hanging for ever.

mod auth_throttle;
mod authority;
mod body;
pub mod buffers;
mod connections;
mod fair_share;
mod fast_path;
mod fetch;
mod frames;
mod http_client;
pub mod leader;
mod listener;
mod memory_budget;
mod oversized;
mod pages;
mod proxies;
mod serve;
mod threads;
mod tls;

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, Stream};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::task::coop::unconstrained;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint};

pub use auth_throttle::AuthThrottle;
pub use connections::{IDLE_TIMEOUT_MS, Limits, Source};
pub use fair_share::RefusalCounters;
pub use fast_path::{FastPath, Taken};
pub use fetch::{Authorities, Fetch, FetchError, UrlError, WebUrl};
pub use http_client::{Answer, HttpClient, HttpError};
pub use listener::{Call, ConnectionPermit};
pub use memory_budget::{Caller, MemoryReservation, UNCOUNTED_BYTES};
pub use oversized::{correct_oversized, is_oversized};
pub use pages::{Pages, SEND_BUFFER_BYTES};
pub use proxies::{FORWARDED_FOR, Network, NetworkError, Proxies};
pub use serve::{Port, serve, serve_streams};
pub use threads::{Line, UserThreads, at_home};
pub use tls::{AppNet, Certificate, Fingerprint, HttpVersion, PeerIdentity, Security, Tls, TlsNet};

/// Silence of an HTTP/2 connection after which it is pinged.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Time within which a ping has to be answered, or the connection is given up.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Connections that may wait to be accepted, if `net.core.somaxconn` allows as many. One more has to repeat its SYN
/// after a second.
const BACKLOG: u32 = 4_096;
/// Time that dialling may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// One connection, whatever network it crosses.
pub struct Connection {
    inner: Box<dyn Duplex>,
    peer: Option<SocketAddr>,
    identity: Option<Arc<PeerIdentity>>,
    /// Hears what is read, for the listener that serves this connection.
    observer: Option<listener::ReadObserver>,
    /// Bytes that were read and not used: they are read again first.
    unread: Bytes,
    /// Bytes left of the one request for which the connection is lent to general HTTP. Reading ends with it.
    lent: Option<usize>,
    /// True until the write that [`Connection::expedite`] has announced.
    expedites: bool,
    /// True if this is a server's end of TLS, which announces its close (RFC 8446, 6.1).
    owes_close_notify: bool,
}

/// Every way in which a served connection ends leads here. It never waits: a client that has stopped reading goes without.
impl Drop for Connection {
    fn drop(&mut self) {
        if self.owes_close_notify {
            let _ = unconstrained(self.inner.shutdown()).now_or_never();
        }
    }
}

impl Connection {
    /// Wraps a stream; `peer` is told to servers.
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
        }
    }

    /// Wraps a socket of this machine.
    pub fn tcp(stream: TcpStream, peer: Option<SocketAddr>) -> Connection {
        // Latency matters more than packet count; failing to set it harms nothing.
        let _ = stream.set_nodelay(true);
        Connection::new(threads::Socket::new(stream), peer)
    }

    /// Names the other end, in a network that knows it.
    #[must_use]
    pub fn from_peer(mut self, identity: Arc<PeerIdentity>) -> Connection {
        self.identity = Some(identity);
        self
    }

    fn check_peer(&self) -> io::Result<()> {
        self.identity.as_ref().map_or(Ok(()), |identity| identity.check())
    }

    /// Returns the address of the other end, if the network has one.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    /// Lets the request that follows the next answer pass the line of a crowded thread for users. What a request is
    /// shows only when it is read, after its wait; but the answer before may tell.
    pub fn expedite(&mut self) {
        self.expedites = true;
    }

    /// Has these bytes read again, before all others.
    fn put_back(&mut self, bytes: &[u8]) {
        self.unread = [bytes, &self.unread].concat().into();
    }
}

impl From<SocketAddr> for Source {
    fn from(peer: SocketAddr) -> Source {
        Source::from(peer.ip())
    }
}

impl From<IpAddr> for Source {
    fn from(address: IpAddr) -> Source {
        match address.to_canonical() {
            // Below ::/8, where no IPv6 network is.
            IpAddr::V4(address) => Source(0xffff << 32 | u64::from(u32::from(address))),
            IpAddr::V6(address) => Source((u128::from(address) >> 64) as u64),
        }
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

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 >> 32 {
            _ if self.is_proxy() => f.write_str("a proxy"),
            0xffff => write!(f, "{}", Ipv4Addr::from(self.0 as u32)),
            _ => write!(f, "{}/64", Ipv6Addr::from(u128::from(self.0) << 64)),
        }
    }
}

/// Connections as they arrive at a listener.
pub type Incoming = Pin<Box<dyn Stream<Item = io::Result<Connection>> + Send>>;

/// The only way to the network. Addresses are `host:port` texts; a simulator resolves them itself.
#[async_trait]
pub trait Net: Send + Sync + 'static {
    async fn listen(&self, address: &str) -> io::Result<Incoming>;

    /// Opens a connection to `address`. Gives up after [`CONNECT_TIMEOUT`].
    async fn connect(&self, address: &str) -> io::Result<Connection>;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

/// The connections of a listener that is there already.
pub fn incoming(listener: TcpListener) -> Incoming {
    Box::pin(futures_util::stream::unfold(listener, |listener| async move {
        let accepted = listener.accept().await.map(|(stream, peer)| Connection::tcp(stream, Some(peer)));
        Some((accepted, listener))
    }))
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[async_trait]
impl Net for TcpNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let mut bound = Err(io::Error::new(io::ErrorKind::InvalidInput, "the name has no address"));
        for address in lookup_host(address).await? {
            bound = bound.or_else(|_| bind(address));
        }
        bound.map(incoming)
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let dialled = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address));
        let stream = dialled.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let peer = stream.peer_addr().ok();
        Ok(Connection::tcp(stream, peer))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{address:?} is not a host:port address")]
pub struct AddressError {
    address: String,
}

/// A gRPC channel that connects when first used and reconnects by itself. Calls need their own deadlines.
pub fn channel(net: &Arc<dyn Net>, address: &str) -> Result<Channel, AddressError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| AddressError { address: address.to_owned() })?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(Some(1 << 20))
        .initial_connection_window_size(Some(16 << 20));
    Ok(endpoint.connect_with_connector_lazy(connector(net)))
}

/// Has a channel dial through `net`.
pub fn connector(
    net: &Arc<dyn Net>,
) -> impl Service<http::Uri, Response = TokioIo<Connection>, Error = io::Error, Future: Send>
+ Send
+ 'static
+ use<> {
    let net = Arc::clone(net);
    tower::service_fn(move |uri: http::Uri| {
        let net = Arc::clone(&net);
        async move {
            let address = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
            net.connect(address).await.map(TokioIo::new)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `TcpListener::bind` of tokio 1.55 lets 128 wait, by mio 1.2.5, whose changelog has the change at 1.1.0.
    #[tokio::test]
    async fn a_crowd_connects_while_the_node_accepts_nobody() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|taken| taken.local_addr());
        let address = free.expect("a port").to_string();
        let mut crowd = Vec::new();
        let _listener = TcpNet.listen(&address).await.expect("it is free");
        for _ in 0..500 {
            crowd.push(TcpNet.connect(&address).await.expect("it waits to be accepted"));
        }
    }

    #[test]
    fn a_source_is_an_ipv4_address_or_a_network_of_ipv6() {
        let check = |peer: &str, want: &str| {
            let peer: SocketAddr = peer.parse().expect("an address");
            assert_eq!(Source::from(peer).to_string(), want);
        };
        check("192.0.2.7:1", "192.0.2.7");
        check("[::ffff:192.0.2.7]:2", "192.0.2.7");
        check("[2001:db8:1:2:3:4:5:6]:1", "2001:db8:1:2::/64");
    }
}
