//! The machine's real network.

use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

use super::transport::{CONNECT_TIMEOUT, Connection, Incoming, Net};

/// Length of the accept queue, if `net.core.somaxconn` allows it. A client that finds the queue full repeats
/// its SYN after a second. tokio 1.55's `TcpListener::bind` would allow only 128.
const BACKLOG: u32 = 4_096;

#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

/// Returns the connections of a listener that is already bound.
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
        let mut bound =
            Err(io::Error::new(io::ErrorKind::InvalidInput, "the host name resolves to no address"));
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

#[cfg(test)]
mod tests {
    use super::*;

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
