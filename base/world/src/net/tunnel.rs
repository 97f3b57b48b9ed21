//! Reaches servers outside the cluster through an HTTP proxy, by `CONNECT`.
//!
//! Invariant: the proxy sees only TLS. A tunnel has no peer address, so the dialler sends no plain text into it.
//!
//! Not here: the proxies in front of our own ports (`proxies.rs`).

use std::io;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use tower::{ServiceExt, service_fn};

use super::transport::{Connection, Incoming, Net};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    #[error("it is not a URL with a port, like http://proxy.example:3128")]
    Malformed,
    #[error("it holds a user name or password: let the proxy admit callers by their addresses instead")]
    HasCredentials,
}

/// An HTTP proxy for outgoing connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// Host and port.
    address: String,
}

impl FromStr for Proxy {
    type Err = ProxyError;

    fn from_str(text: &str) -> Result<Proxy, ProxyError> {
        if text.contains('@') {
            return Err(ProxyError::HasCredentials);
        }
        let uri: Uri = text.parse().map_err(|_| ProxyError::Malformed)?;
        match (uri.scheme_str(), uri.host(), uri.port_u16(), uri.path(), uri.query()) {
            (Some("http"), Some(host), Some(port), "/", None) if !host.is_empty() => {
                Ok(Proxy { address: format!("{host}:{port}") })
            }
            _ => Err(ProxyError::Malformed),
        }
    }
}

impl Proxy {
    /// Returns a network whose connections pass through this proxy, which also resolves their names.
    pub fn over(self, net: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(TunnelNet { net, proxy: self.address })
    }
}

struct TunnelNet {
    net: Arc<dyn Net>,
    proxy: String,
}

#[async_trait]
impl Net for TunnelNet {
    async fn listen(&self, _address: &str) -> io::Result<Incoming> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn look_up(&self, _address: &str) -> io::Result<()> {
        self.net.look_up(&self.proxy).await
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let failed = |why: String| io::Error::other(format!("the proxy {}: {why}", self.proxy));
        let server: Uri = address.parse().map_err(io::Error::other)?;
        let connection = self.net.connect(&self.proxy).await.map_err(|error| failed(error.to_string()))?;
        let tunnel = open(connection, server).await.map_err(failed)?;
        Ok(Connection::new(tunnel, None))
    }
}

/// Asks the proxy at the other end of a connection to join it to `server`.
fn open(connection: Connection, server: Uri) -> BoxFuture<'static, Result<Connection, String>> {
    let mut unused = Some(TokioIo::new(connection));
    let connector = service_fn(move |_: Uri| {
        std::future::ready(unused.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    });
    let opened = Tunnel::new(Uri::default(), connector).oneshot(server);
    Box::pin(opened.map_ok(TokioIo::into_inner).map_err(|error| error.to_string()))
}
