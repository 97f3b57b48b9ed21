//! The phones' network if one name leads to all nodes, as a DNS record with several addresses does.
//!
//! A phone tries the addresses in an order of its own. It goes on to the next after a refusal, or after the silence that
//! RFC 8305 recommends, as `world::net::TcpNet` does.
//!
//! Invariant: a phone never learns which node it has reached. Only the history does, from the token in the request.
//!
//! Not here: health checks that take an address out of DNS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::io::{AsyncWrite, WriteHalf};
use tokio::time::timeout;
use world::NodeId;
use world::net::{Connection, Incoming, Net};
use world::rng::Stream;

use super::access_recorder::AccessRecorder;

/// The address that phones call.
pub const NAME: &str = "hongbao:443";
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

pub struct OneName {
    pub net: Arc<dyn Net>,
    /// The nodes behind the name, with their addresses.
    pub nodes: Vec<(NodeId, String)>,
    pub chance: Mutex<Stream>,
    pub recorder: Arc<AccessRecorder>,
}

impl OneName {
    async fn dial(&self) -> io::Result<(NodeId, Connection)> {
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut *self.chance.lock());
        let mut attempts = FuturesUnordered::new();
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        let mut nodes = nodes.into_iter();
        loop {
            let attempt = |(node, address): (NodeId, String)| async move {
                self.net.connect(&address).await.map(|connection| (node, connection))
            };
            attempts.extend(nodes.next().map(attempt));
            match timeout(NEXT_ADDRESS_AFTER, attempts.next()).await {
                Ok(Some(Ok(reached))) => return Ok(reached),
                Ok(Some(Err(error))) => failure = error,
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }
}

#[async_trait]
impl Net for OneName {
    fn is_confidential(&self, address: &str) -> bool {
        self.net.is_confidential(address)
    }

    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        assert_eq!(address, NAME, "phones know no other address");
        let (node, connection) = self.dial().await?;
        let peer = connection.peer();
        let (from, to) = tokio::io::split(connection);
        let to = Noted { to, node, recorder: Arc::clone(&self.recorder) };
        Ok(Connection::new(tokio::io::join(from, to), peer))
    }
}

/// The writing half of a connection, which tells the recorder where requests go.
struct Noted {
    to: WriteHalf<Connection>,
    node: NodeId,
    recorder: Arc<AccessRecorder>,
}

impl AsyncWrite for Noted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.recorder.went_to(self.node, bytes);
        Pin::new(&mut self.to).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.to).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.to).poll_shutdown(cx)
    }
}
