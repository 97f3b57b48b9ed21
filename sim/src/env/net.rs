//! Implements `world::net` over turmoil's TCP. Addresses are `host:port`, with the name of a simulated host.
//!
//! ```text
//!   client -> listener   length u8 | URI of its certificate | what it has to say
//! ```
//!
//! This handshake identifies the caller as TLS would, so nodes check permissions as they do in production.
//!
//! Not here: cryptography. Latency, partitions and held messages are set on the simulation itself.

use std::collections::BTreeSet;
use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{sleep, timeout};
use turmoil::net::{TcpListener, TcpStream};
use world::NodeId;
use world::net::{CONNECT_TIMEOUT, Connection, Incoming, Net, PeerIdentity};
use world::subject::{NodeRole, PersonRole, Subject};

use super::wires::{self, Listening, Route, Way};

/// Host of the recording clients and of the hostile one.
pub(crate) const APPS: &str = "apps";
const CLUSTER: &str = "simulated";
/// Time limit of a handshake, and maximum number of concurrent handshakes.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);
const HANDSHAKES_MAX: usize = 4_096;
/// Time that a refusal takes to arrive: a round trip between two zones.
const REFUSED_AFTER: Duration = Duration::from_millis(10);
/// Interval at which a dial over a held link looks whether it is repaired.
const HELD_LOOK_EVERY: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Default)]
pub struct SimNet {
    /// Subject of the certificate that is shown; the host's own if `None`.
    certificate: Option<Subject>,
}

pub(crate) fn sim_net() -> Arc<dyn Net> {
    Arc::new(SimNet::default())
}

/// Returns the network of a caller whose node certificate has only this role.
pub fn sim_net_as(node: &str, role: NodeRole) -> Arc<dyn Net> {
    sim_net_of(node.parse().expect("a node's name"), [role].into())
}

/// Returns the network of a treasurer who is not the operator.
pub(crate) fn sim_net_as_treasurer(name: &str) -> Arc<dyn Net> {
    let treasurer = Subject::Person { name: name.to_owned(), role: PersonRole::Treasurer };
    Arc::new(SimNet { certificate: Some(treasurer) })
}

pub(crate) fn sim_net_of(node: NodeId, roles: BTreeSet<NodeRole>) -> Arc<dyn Net> {
    Arc::new(SimNet { certificate: Some(Subject::Node { zone: node.zone(), node, roles }) })
}

#[async_trait]
impl Net for SimNet {
    fn is_confidential(&self, _address: &str) -> bool {
        true
    }

    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let (_, port) = split(address)?;
        let listener = TcpListener::bind(("0.0.0.0", port)).await?;
        let accepted = stream::unfold((listener, Listening::at(port)), |(listener, port)| async move {
            let accepted = listener.accept().await;
            Some((accepted, (listener, port)))
        });
        let greeted = accepted.map(greet).buffer_unordered(HANDSHAKES_MAX);
        // Connections whose handshake fails are dropped.
        Ok(Box::pin(greeted.filter_map(|greeted| ready(greeted.ok().map(Ok::<_, io::Error>)))))
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let (host, port) = split(address)?;
        let dialled = timeout(CONNECT_TIMEOUT, dial(host, port));
        let mut stream = dialled.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let own = stream.local_addr()?.ip();
        let peer = stream.peer_addr().ok();
        let name = self.certificate.clone().unwrap_or_else(|| holder(own)).uri(CLUSTER);
        let length = u8::try_from(name.len()).expect("hosts have short names");
        stream.write_all(&[&[length][..], name.as_bytes()].concat()).await?;
        Ok(Connection::new(Dialled { stream, route: wires::route_to(host) }, peer))
    }
}

/// The caller's end of a connection. It writes nothing while a firewall blocks its route.
struct Dialled {
    stream: TcpStream,
    route: Option<Route>,
}

impl AsyncRead for Dialled {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Dialled {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(route) = &self.route {
            std::task::ready!(wires::poll_passable(route, context));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Connects as TCP would, and lets turmoil see only a dial that can succeed (see [`wires`]).
async fn dial(host: &str, port: u16) -> io::Result<TcpStream> {
    loop {
        match wires::way_to(host, port) {
            Way::Open => break,
            Way::Held => sleep(HELD_LOOK_EVERY).await,
            // TCP repeats its first segment after a second, when the caller has given up.
            Way::Cut => std::future::pending().await,
            Way::Refused => {
                sleep(REFUSED_AFTER).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
        }
    }
    // As a task, it ends even if its caller gives up. The stream is then dropped, which frees its port.
    tokio::spawn(TcpStream::connect((host.to_owned(), port))).await?
}

/// Reads the caller's identity. Fails with `PermissionDenied` if it does not belong to the cluster.
async fn greet(accepted: io::Result<(TcpStream, SocketAddr)>) -> io::Result<Connection> {
    let (mut stream, peer) = accepted?;
    let name = async {
        let mut name = vec![0; stream.read_u8().await?.into()];
        stream.read_exact(&mut name).await?;
        Ok::<_, io::Error>(name)
    };
    let name = timeout(HANDSHAKE_WITHIN, name).await??;
    let caller = Subject::parse(CLUSTER, &String::from_utf8_lossy(&name));
    let caller = caller.ok_or_else(|| io::Error::from(io::ErrorKind::PermissionDenied))?;
    Ok(Connection::new(stream, Some(peer)).from_peer(PeerIdentity::known(caller)))
}

/// Returns the holder of a host's certificate. The hostile client among the apps has stolen that of a1.
fn holder(address: IpAddr) -> Subject {
    let name = turmoil::reverse_lookup(address).unwrap_or_default();
    let node = if name == APPS { "a1" } else { &name };
    match node.parse::<NodeId>() {
        Ok(node) => Subject::node(node),
        Err(_) => Subject::Person { name, role: PersonRole::Treasurer },
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not host:port")))
}
