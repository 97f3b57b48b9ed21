//! Calls a public server at one of its IP addresses, as a browser would, and says at which step the call failed.
//!
//! Invariants: those of [`WebClient`]. Every lookup and every handshake is new, so no cache hides a fault.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method};
use http_body_util::{BodyExt, Limited};
use rustls::{CertificateError, RootCertStore};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::dialler::{Authorities, FetchError, UnknownIssuer, WebUrl, certificate_error};
use super::http_client::Answer;
use super::names::{Names, SystemResolver};
use super::transport::{Connection, Incoming, Net};
use super::web_client::{WebClient, WebRequest};

const ANSWER_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    #[error("its name cannot be looked up")]
    Lookup,
    /// Such as an IPv6 address on a machine without IPv6.
    #[error("this machine has no route to it")]
    NoRoute,
    #[error("it does not answer")]
    Silent,
    #[error("it refuses connections")]
    Refused,
    /// The name and the answer stay unchecked.
    #[error("its certificate lacks an intermediate, or is from a CA that this machine does not trust")]
    UnknownIssuer,
    /// The chain is valid.
    #[error("its certificate is for another name")]
    WrongName,
    #[error("its certificate has expired")]
    Expired,
    #[error("{0}")]
    Broken(String),
}

pub struct Prober {
    authorities: Authorities,
    /// Time for a lookup, and again for a call.
    deadline: Duration,
}

impl Prober {
    /// Reads the authorities once for all calls. On a machine without any, every issuer is unknown.
    pub fn new(authorities: &Authorities, deadline: Duration) -> Prober {
        let roots = authorities.roots().unwrap_or_else(|_| Arc::new(RootCertStore::empty()));
        Prober { authorities: Authorities::Given(roots), deadline }
    }

    /// Returns every IP address of `host:port`, in order.
    pub async fn look_up(&self, address: &str) -> Result<Vec<SocketAddr>, ProbeError> {
        let names = Names::new(SystemResolver);
        let found = timeout(self.deadline, names.resolve(address)).await;
        let mut sockets = found.ok().and_then(Result::ok).ok_or(ProbeError::Lookup)?;
        sockets.sort_unstable();
        sockets.dedup();
        Ok(sockets)
    }

    /// Sends a `GET` of `url` to `socket`. An answer with any status is not an error.
    pub fn get<'a>(
        &'a self,
        url: &'a WebUrl,
        socket: SocketAddr,
    ) -> BoxFuture<'a, Result<Answer, ProbeError>> {
        Box::pin(async move {
            let answer = timeout(self.deadline, self.exchange(url, socket)).await;
            answer.map_err(|_| ProbeError::Silent)?.map_err(ProbeError::from)
        })
    }

    async fn exchange(&self, url: &WebUrl, socket: SocketAddr) -> Result<Answer, FetchError> {
        let client = WebClient::new(Arc::new(OneSocket(socket)), url, &self.authorities, self.deadline)?;
        let target = url.target().to_owned();
        let request =
            WebRequest { method: Method::GET, target, headers: HeaderMap::new(), body: Bytes::new() };
        let (head, body) = client.begin(request).await?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(FetchError::Broken)?;
        Ok(Answer { status: head.status, headers: head.headers, body: body.to_bytes() })
    }
}

impl From<FetchError> for ProbeError {
    fn from(error: FetchError) -> ProbeError {
        let known = match &error {
            FetchError::Connect(cause) => match cause.kind() {
                ErrorKind::ConnectionRefused => Some(ProbeError::Refused),
                ErrorKind::NetworkUnreachable | ErrorKind::AddrNotAvailable => Some(ProbeError::NoRoute),
                ErrorKind::HostUnreachable | ErrorKind::TimedOut => Some(ProbeError::Silent),
                _ => None,
            },
            FetchError::Tls(cause) if cause.is::<UnknownIssuer>() => Some(ProbeError::UnknownIssuer),
            FetchError::Tls(cause) => match cause.downcast_ref().and_then(certificate_error) {
                Some(CertificateError::NotValidForNameContext { .. }) => Some(ProbeError::WrongName),
                Some(CertificateError::ExpiredContext { .. }) => Some(ProbeError::Expired),
                _ => None,
            },
            _ => None,
        };
        known.unwrap_or_else(|| ProbeError::Broken(error.to_string()))
    }
}

/// A network on which every name leads to one socket. It waits longer than a node does, so that a lost SYN is repeated.
struct OneSocket(SocketAddr);

#[async_trait]
impl Net for OneSocket {
    async fn listen(&self, _address: &str) -> io::Result<Incoming> {
        Err(ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _address: &str) -> io::Result<Connection> {
        Ok(Connection::tcp(TcpStream::connect(self.0).await?, Some(self.0)))
    }
}
