//! The client's side of a TLS handshake.
//!
//! Invariant: the server has proved its host name with a certificate from a CA that the caller trusts.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig};
use tokio::io::AsyncBufRead;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::net::identity::PeerIdentity;
use crate::net::transport::{CONNECT_TIMEOUT, Connection};

/// Performs the handshake on a new connection to `address`. `identify` returns the member of the cluster that
/// the server's certificates name, if any.
pub(crate) async fn greet(
    config: Arc<ClientConfig>,
    connection: Connection,
    address: &str,
    identify: impl FnOnce(Option<&[CertificateDer<'_>]>) -> io::Result<Option<Arc<PeerIdentity>>>,
) -> io::Result<Connection> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::new(ErrorKind::InvalidInput, format!("{host:?} is not a valid host name")))?;
    let peer = connection.peer();
    let greeting = Box::pin(async {
        let connected = TlsConnector::from(config).connect(host, connection).await;
        let mut stream = connected.map_err(explain_wrong_host)?;
        let (_, session) = stream.get_ref();
        let identity = identify(session.peer_certificates())?;
        if identity.is_some() {
            await_ticket(&mut stream).await?;
        }
        let mut secured = Connection::new(stream, peer);
        secured.identity = identity;
        Ok(secured)
    });
    timeout(CONNECT_TIMEOUT, greeting).await.map_err(|_| io::Error::from(ErrorKind::TimedOut))?
}

/// Replaces rustls's message for a certificate of another host, which lists the names as Rust values.
fn explain_wrong_host(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
        expected, ..
    })) = cause
    else {
        return error;
    };
    let host = expected.to_str();
    let fix = "after changing a node's address, run `hongbao tls issue` and update that node";
    io::Error::new(error.kind(), format!("invalid peer certificate: it was not issued for {host}; {fix}"))
}

/// Waits for the ticket that a node sends once it has accepted this end's certificate. In TLS 1.3 the client's handshake
/// ends before that, so a request could leave that nobody reads, and its outcome would be unknown.
async fn await_ticket(stream: &mut TlsStream<Connection>) -> io::Result<()> {
    poll_fn(|context| {
        match Pin::new(&mut *stream).poll_fill_buf(context)? {
            Poll::Ready([]) => return Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
            // Data shows the same as a ticket, and stays in the buffer.
            Poll::Ready(_) => return Poll::Ready(Ok(())),
            Poll::Pending => {}
        }
        let (_, session) = stream.get_ref();
        if session.tls13_tickets_received() == 0 { Poll::Pending } else { Poll::Ready(Ok(())) }
    })
    .await
}
