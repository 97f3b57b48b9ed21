//! The machine's real network.
//!
//! Invariant: a dial tries every address of its host, and one that is silent does not hide the others.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{LazyLock, Once};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use super::names::{Names, Resolver, SystemResolver};
use super::transport::{CONNECT_TIMEOUT, Connection, Incoming, Net};

/// Length of the accept queue, if `net.core.somaxconn` allows it. A client that finds the queue full repeats
/// its SYN after a second. tokio 1.55's `TcpListener::bind` would allow only 128.
const BACKLOG: u32 = 4_096;
/// Silence after which a host's next address is dialled as well, as RFC 8305 recommends.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

static SYSTEM: LazyLock<ResolvingNet> = LazyLock::new(|| ResolvingNet::new(SystemResolver));

/// The real network with the system's resolver. All values share the addresses that the process has found.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

/// The real network with a given resolver.
pub struct ResolvingNet {
    names: Names,
}

impl ResolvingNet {
    pub fn new(resolver: impl Resolver) -> ResolvingNet {
        ResolvingNet { names: Names::new(resolver) }
    }
}

/// Returns the connections of a listener that is already bound. The listener moves to the runtime that first
/// polls them, so that a new connection wakes no other runtime.
pub fn incoming(listener: TcpListener) -> Incoming {
    let connections = async move {
        let moved = listener.into_std().and_then(TcpListener::from_std);
        let listener = moved.expect("a poller takes the socket that another has just released");
        stream::poll_fn(move |context| {
            let accepted = listener.poll_accept(context);
            accepted.map_ok(|(stream, peer)| Connection::tcp(stream, Some(peer))).map(Some)
        })
    };
    Box::pin(stream::once(connections).flatten())
}

/// Listens at an address. `::` stands for all addresses of IPv6 and IPv4, whatever the machine's settings are.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let is_everywhere = address.ip() == Ipv6Addr::UNSPECIFIED;
    let socket = match if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() } {
        // The kernel has no IPv6.
        Err(_) if is_everywhere => return bind((Ipv4Addr::UNSPECIFIED, address.port()).into()),
        socket => socket?,
    };
    if is_everywhere {
        set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Returns the first connection that one of the addresses accepts, or else the last error. The next address is
/// tried as soon as one fails or stays silent.
async fn dial<T, F>(addresses: &[SocketAddr], connect: impl Fn(SocketAddr) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let turns = u32::try_from(addresses.len() + 1).unwrap_or(u32::MAX);
    let turn = NEXT_ADDRESS_AFTER.min(CONNECT_TIMEOUT / turns);
    let dialling = async {
        let mut attempts = FuturesUnordered::new();
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in addresses {
            attempts.push(connect(*address));
            match timeout(turn, attempts.next()).await {
                Ok(Some(Ok(connected))) => return Ok(connected),
                Ok(Some(Err(error))) => failure = error,
                Ok(None) | Err(_) => {}
            }
        }
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connected) => return Ok(connected),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    };
    timeout(CONNECT_TIMEOUT, dialling).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Returns a note for a refused dial of a name that has no IPv4 address: its server may listen at `0.0.0.0`.
fn ipv6_hint(address: &str, known: &[SocketAddr], error: &io::Error) -> Option<String> {
    let is_name = address.parse::<SocketAddr>().is_err();
    let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
    if !(is_name && is_refused && known.iter().all(SocketAddr::is_ipv6)) {
        return None;
    }
    let hint = r#"the name has only IPv6 addresses: if its node runs, set `listen = "::"` in cluster.toml"#;
    // Nodes do not log each failed dial.
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| tracing::warn!("{address} refuses connections; {hint}"));
    Some(hint.to_owned())
}

#[async_trait]
impl Net for ResolvingNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let mut bound = Err(io::Error::from(io::ErrorKind::AddrNotAvailable));
        for address in self.names.resolve(address).await? {
            bound = bound.or_else(|_| bind(address));
        }
        bound.map(incoming)
    }

    async fn look_up(&self, address: &str) -> io::Result<()> {
        self.names.resolve(address).await.map(drop)
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let known = self.names.resolve(address).await?;
        let mut dialled = dial(&known, TcpStream::connect::<SocketAddr>).await;
        if dialled.is_err() {
            // The lookup in the background may have found meanwhile that the host has moved.
            let mut new = self.names.resolve(address).await?;
            new.retain(|address| !known.contains(address));
            if !new.is_empty() {
                dialled = dial(&new, TcpStream::connect::<SocketAddr>).await;
            }
        }
        let stream = dialled.map_err(|error| {
            match self.names.doubt(address).or_else(|| ipv6_hint(address, &known, &error)) {
                Some(note) => io::Error::new(error.kind(), format!("{error}; {note}")),
                None => error,
            }
        })?;
        let peer = stream.peer_addr().ok();
        Ok(Connection::tcp(stream, peer))
    }
}

#[async_trait]
impl Net for TcpNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        SYSTEM.listen(address).await
    }

    async fn look_up(&self, address: &str) -> io::Result<()> {
        SYSTEM.look_up(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        SYSTEM.connect(address).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFUSES: u16 = 1;
    const IS_SILENT: u16 = 2;
    const ACCEPTS: u16 = 3;

    /// Dials made-up addresses, whose ports say how they behave.
    async fn dial_ports(ports: &[u16]) -> io::Result<u16> {
        let addresses: Vec<SocketAddr> = ports.iter().map(|port| ([127, 0, 0, 1], *port).into()).collect();
        let connect = |address: SocketAddr| async move {
            match address.port() {
                REFUSES => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                IS_SILENT => std::future::pending().await,
                port => Ok(port),
            }
        };
        dial(&addresses, connect).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_address_is_reached_behind_refusing_and_silent_ones() {
        let ports = [IS_SILENT, REFUSES, IS_SILENT, IS_SILENT, IS_SILENT, IS_SILENT, ACCEPTS];
        assert_eq!(dial_ports(&ports).await.expect("a connection"), ACCEPTS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dial_fails_at_once_if_all_addresses_refuse() {
        let since = tokio::time::Instant::now();
        let error = dial_ports(&[REFUSES, REFUSES]).await.expect_err("nobody listens");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(since.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dial_of_silent_addresses_times_out() {
        let error = dial_ports(&[IS_SILENT, IS_SILENT]).await.expect_err("nobody answers");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    /// A resolver that gives every name this address.
    struct Fixed(std::net::IpAddr);

    impl Resolver for Fixed {
        fn start(&self, lookup: crate::net::Lookup) {
            lookup.finish(Ok(vec![(self.0, 0).into()]));
        }
    }

    /// Listens at an address, and dials it by a name that stands for `ip`.
    async fn dial_by_name(listen: &str, ip: &str) -> io::Result<()> {
        let listener = bind(listen.parse().expect("an address")).expect("a port");
        let port = listener.local_addr().expect("its address").port();
        let net = ResolvingNet::new(Fixed(ip.parse().expect("an IP address")));
        net.connect(&format!("a1.test:{port}")).await.map(drop)
    }

    #[tokio::test]
    async fn a_listener_at_all_addresses_is_reached_over_ipv6_and_ipv4() {
        for ip in ["::1", "127.0.0.1"] {
            dial_by_name("[::]:0", ip).await.expect("loopback has both addresses");
        }
    }

    #[tokio::test]
    async fn a_refused_dial_says_that_its_name_has_only_ipv6_addresses() {
        let error = dial_by_name("0.0.0.0:0", "::1").await.expect_err("it listens for IPv4");
        assert!(error.to_string().contains(r#"set `listen = "::"`"#), "{error}");
    }

    /// tokio 1.55's `TcpListener::bind`, through mio 1.2.5, would let only 128 connections wait.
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
}
