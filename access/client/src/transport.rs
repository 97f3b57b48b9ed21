//! The means by which a client's requests reach the nodes, and the transport over HTTP.
//!
//! Invariant: a node keeps its index for as long as the transport lives.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::Method;
use ticket::id::UserId;
use world::net::{Answer, HttpClient, HttpError, Net};

/// Time that a node has for one answer.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// One request to one node.
pub struct Request<'a> {
    pub user: UserId,
    /// Index of the node: the configured edges, and then those of [`Transport::add`].
    pub node: usize,
    pub path: &'a str,
    /// JSON; empty for a `GET`.
    pub body: Bytes,
    /// Empty for a call that needs no session.
    pub token: &'a str,
    /// Part of a file, for the header `range`.
    pub range: Option<Range<u64>>,
}

/// The means by which requests reach the nodes. Implement it to observe or alter every request.
#[async_trait]
pub trait Transport: Send {
    /// Sends a request. The client drops the future if another node has answered first.
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError>;

    /// Returns the index of the node at an address (`host:port`), and adds it if it is new. Returns `None` if this
    /// transport cannot use the event's addresses.
    fn add(&mut self, _address: &str) -> Option<usize> {
        None
    }

    /// Returns a transport to the same nodes that shares no connection with this one. Without it, the client sends no
    /// second request while the first is under way.
    fn spare(&mut self) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Takes over a spare's connection to the node that has answered over it.
    fn adopt(&mut self, _spare: Self, _node: usize)
    where
        Self: Sized,
    {
    }
}

/// One connection to each node, opened when needed.
pub struct Connections {
    net: Arc<dyn Net>,
    addresses: Vec<String>,
    clients: Vec<HttpClient>,
}

impl Connections {
    pub fn new(net: &Arc<dyn Net>, edges: &[String]) -> Connections {
        let clients = edges.iter().map(|edge| HttpClient::new(Arc::clone(net), edge)).collect();
        Connections { net: Arc::clone(net), addresses: edges.to_vec(), clients }
    }
}

#[async_trait]
impl Transport for Connections {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError> {
        let client = &mut self.clients[request.node];
        client.set_bearer((!request.token.is_empty()).then(|| request.token.to_owned()));
        client.range.clone_from(&request.range);
        let method = if request.body.is_empty() { Method::GET } else { Method::POST };
        client.send(method, request.path, request.body.clone(), ANSWER_WITHIN).await
    }

    fn add(&mut self, address: &str) -> Option<usize> {
        if !self.addresses.iter().any(|known| known == address) {
            self.addresses.push(address.to_owned());
            self.clients.push(HttpClient::new(Arc::clone(&self.net), address));
        }
        self.addresses.iter().position(|known| known == address)
    }

    fn spare(&mut self) -> Option<Connections> {
        Some(Connections::new(&self.net, &self.addresses))
    }

    fn adopt(&mut self, mut spare: Connections, node: usize) {
        self.clients[node] = spare.clients.swap_remove(node);
    }
}
