//! A network inside one process, so that a whole cluster can run there under the addresses of its real machines.
//!
//! Invariant: no socket is opened and no name is looked up. A dial reaches only the listener of the same
//! `host:port`, so nodes must listen at their advertised addresses, not at `0.0.0.0` or at other ports.
//!
//! Not here: delays and faults, which the simulator's network has.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::transport::{CONNECT_TIMEOUT, Connection, Incoming, Net};

/// Connections that may wait for a listener to accept them.
const BACKLOG: usize = 4_096;
/// Unread bytes, in each direction, at which a writer waits.
const PIPE_BYTES: usize = 256 << 10;
/// The address that each end sees of the other: both are on this machine.
const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A network of pipes. Clones share their listeners.
#[derive(Clone, Default)]
pub struct MemoryNet {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::Sender<Connection>>>>,
}

impl MemoryNet {
    pub fn new() -> MemoryNet {
        MemoryNet::default()
    }
}

/// Returns an address in one spelling.
fn canonical(address: &str) -> io::Result<String> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidInput, format!("{address} is not host:port"));
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    let port: u16 = port.parse().map_err(|_| malformed())?;
    Ok(format!("{}:{port}", host.to_ascii_lowercase()))
}

#[async_trait]
impl Net for MemoryNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let address = canonical(address)?;
        let mut listeners = self.listeners.lock();
        listeners.retain(|_, listener| !listener.is_closed());
        if listeners.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (listener, connections) = mpsc::channel(BACKLOG);
        listeners.insert(address, listener);
        Ok(Box::pin(ReceiverStream::new(connections).map(Ok)))
    }

    fn is_confidential(&self, _address: &str) -> bool {
        true
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let listener = self.listeners.lock().get(&canonical(address)?).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let queued = timeout(CONNECT_TIMEOUT, listener.send(Connection::new(far, Some(PEER)))).await?;
        queued.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Connection::new(near, Some(PEER)))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const ADDRESS: &str = "a1.example:7001";

    fn failure<T>(result: io::Result<T>) -> Option<io::ErrorKind> {
        result.err().map(|error| error.kind())
    }

    #[tokio::test]
    async fn bytes_pass_in_both_directions() {
        let net = MemoryNet::new();
        let mut incoming = net.listen(ADDRESS).await.expect("a free address");
        let mut client = net.clone().connect("A1.example:7001").await.expect("a listener");
        let mut server = incoming.next().await.expect("a connection").expect("no error");
        client.write_u8(1).await.expect("sent");
        server.write_u8(2).await.expect("sent");
        assert_eq!(server.read_u8().await.expect("received"), 1);
        assert_eq!(client.read_u8().await.expect("received"), 2);
    }

    #[tokio::test]
    async fn another_host_port_or_network_refuses() {
        let net = MemoryNet::new();
        let _incoming = net.listen(ADDRESS).await.expect("a free address");
        let refused = Some(io::ErrorKind::ConnectionRefused);
        assert_eq!(failure(net.connect("b1.example:7001").await), refused);
        assert_eq!(failure(net.connect("a1.example:7002").await), refused);
        assert_eq!(failure(MemoryNet::new().connect(ADDRESS).await), refused);
    }

    #[tokio::test]
    async fn an_address_is_taken_until_its_listener_is_dropped() {
        let net = MemoryNet::new();
        let incoming = net.listen(ADDRESS).await.expect("a free address");
        assert_eq!(failure(net.listen(ADDRESS).await), Some(io::ErrorKind::AddrInUse));
        drop(incoming);
        assert_eq!(failure(net.connect(ADDRESS).await), Some(io::ErrorKind::ConnectionRefused));
        assert_eq!(failure(net.listen(ADDRESS).await), None);
    }

    #[tokio::test]
    async fn a_dropped_listener_closes_the_connections_that_wait() {
        let net = MemoryNet::new();
        let incoming = net.listen(ADDRESS).await.expect("a free address");
        let mut client = net.connect(ADDRESS).await.expect("a listener");
        drop(incoming);
        assert_eq!(failure(client.read_u8().await), Some(io::ErrorKind::UnexpectedEof));
    }
}
