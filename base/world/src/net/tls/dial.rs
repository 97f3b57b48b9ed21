//! TLS of those who call: members show a certificate, and users' apps have none. One aggregate with `tls.rs`.
//!
//! Invariant: the server has proved its host by an authority that the caller believes.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use tokio::io::AsyncBufRead;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;

/// Shakes hands on a fresh connection to `address`. `identify` says which member has shown these certificates, if any.
pub(super) async fn greet(
    config: Arc<ClientConfig>,
    connection: Connection,
    address: &str,
    identify: impl FnOnce(Option<&[CertificateDer<'_>]>) -> io::Result<Option<Arc<PeerIdentity>>>,
) -> io::Result<Connection> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::new(ErrorKind::InvalidInput, format!("{host:?} is no host's name")))?;
    let peer = connection.peer();
    let greeting = Box::pin(async {
        let mut stream = TlsConnector::from(config).connect(host, connection).await?;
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

/// A network over which this end speaks TLS. Listeners have [`Security`].
pub struct TlsNet {
    net: Arc<dyn Net>,
    tls: Arc<Tls>,
}

impl TlsNet {
    /// Speaks TLS over a network; without certificates it stays as it is.
    pub fn over(net: Arc<dyn Net>, tls: Option<Arc<Tls>>) -> Arc<dyn Net> {
        match tls {
            Some(tls) => Arc::new(TlsNet { net, tls }),
            None => net,
        }
    }
}

#[async_trait]
impl Net for TlsNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let connection = self.net.connect(address).await?;
        match self.tls.connect(connection, address).await {
            Err(_) if self.tls.plain_too => self.net.connect(address).await,
            connected => connected,
        }
    }
}

/// A network over which an app speaks TLS to users' ports.
pub struct AppNet {
    net: Arc<dyn Net>,
    config: Arc<ClientConfig>,
}

impl AppNet {
    /// Speaks TLS over a network, and believes these authorities (PEM): the cluster's `ca.crt`, or the system's bundle.
    pub fn over(net: Arc<dyn Net>, authorities: &[u8]) -> io::Result<Arc<dyn Net>> {
        let mut roots = RootCertStore::empty();
        if roots.add_parsable_certificates(chain(authorities)?).0 == 0 {
            return Err(unreadable(&"none is that of an authority"));
        }
        // A balancer in front of the nodes may know only TLS 1.2.
        let config =
            ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13, &TLS12]);
        let mut config =
            config.map_err(io::Error::other)?.with_root_certificates(roots).with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Arc::new(AppNet { net, config: Arc::new(config) }))
    }
}

#[async_trait]
impl Net for AppNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        self.net.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        greet(Arc::clone(&self.config), self.net.connect(address).await?, address, |_| Ok(None)).await
    }
}
