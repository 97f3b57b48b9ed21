//! Connects to a server outside the cluster, given its URL and the authorities that may vouch for it.
//!
//! Invariant: the server has proved its name by TLS, or is on this machine.

use std::error::Error;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http::{StatusCode, Uri};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use super::transport::{Connection, Net};
use crate::blocking::off_the_scheduler;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("it is not a URL like https://login.example/jwks")]
    Malformed,
    #[error("it holds a user name or password, which would be stored in plain text")]
    HasCredentials,
    #[error("http is allowed only on loopback, because others could alter the answer: use https")]
    NotEncrypted,
}

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("cannot connect: {0}")]
    Connect(std::io::Error),
    #[error("the server's name does not resolve to this machine: use https")]
    NotLoopback,
    #[error("the CA file holds no certificate in PEM")]
    BadAuthorities,
    #[error("this machine trusts no certificate authority: install ca-certificates, or name a CA")]
    NoSystemAuthorities,
    #[error("TLS failed: {0}")]
    Tls(Box<dyn Error + Send + Sync>),
    #[error("the answer broke off: {0}")]
    Broken(Box<dyn Error + Send + Sync>),
    #[error("the server redirects to {0:?}: use that URL")]
    Redirected(String),
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the answer has more than {0} bytes")]
    TooLarge(usize),
    #[error("no complete answer came within {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// A URL with `https`, or with `http` and a loopback host.
#[derive(Clone, Debug)]
pub struct WebUrl {
    is_encrypted: bool,
    /// Name or IP address, without brackets.
    host: String,
    /// Host and port, to connect to.
    pub(super) address: String,
    /// Value of the header `host`.
    pub(super) authority: String,
    /// Path and query.
    target: String,
}

impl WebUrl {
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Returns scheme, host and port, in one spelling.
    pub fn origin(&self) -> String {
        let scheme = if self.is_encrypted { "https" } else { "http" };
        format!("{scheme}://{}", self.address.to_ascii_lowercase())
    }

    /// Returns the path and the query.
    pub fn target(&self) -> &str {
        &self.target
    }
}

fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

impl FromStr for WebUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<WebUrl, UrlError> {
        let uri: Uri = text.parse().map_err(|_| UrlError::Malformed)?;
        let authority = uri.authority().ok_or(UrlError::Malformed)?;
        if authority.as_str().contains('@') {
            return Err(UrlError::HasCredentials);
        }
        let host = authority.host().trim_matches(['[', ']']);
        let has_bad_port = authority.port_u16().is_none() && authority.as_str() != authority.host();
        if host.is_empty() || has_bad_port {
            return Err(UrlError::Malformed);
        }
        let is_encrypted = match uri.scheme_str() {
            Some("https") => true,
            Some("http") if host == "localhost" || host.parse().is_ok_and(is_loopback) => false,
            Some("http") => return Err(UrlError::NotEncrypted),
            _ => return Err(UrlError::Malformed),
        };
        let port = authority.port_u16().unwrap_or(if is_encrypted { HTTPS_PORT } else { HTTP_PORT });
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(WebUrl {
            is_encrypted,
            host: host.to_owned(),
            address: format!("{}:{port}", authority.host()),
            authority: authority.to_string(),
            target: format!("{}{query}", uri.path()),
        })
    }
}

/// The certificate authorities (CAs), one of which must have signed the server's certificate.
#[derive(Clone, Debug)]
pub enum Authorities {
    /// Those of the operating system, or of `SSL_CERT_FILE`.
    System,
    Given(Arc<RootCertStore>),
}

impl Authorities {
    pub fn from_pem(pem: &str) -> Result<Authorities, FetchError> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let certificate = certificate.map_err(|_| FetchError::BadAuthorities)?;
            roots.add(certificate).map_err(|_| FetchError::BadAuthorities)?;
        }
        if roots.is_empty() {
            return Err(FetchError::BadAuthorities);
        }
        Ok(Authorities::Given(Arc::new(roots)))
    }

    pub(super) fn roots(&self) -> Result<Arc<RootCertStore>, FetchError> {
        if let Authorities::Given(roots) = self {
            return Ok(Arc::clone(roots));
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(off_the_scheduler(rustls_native_certs::load_native_certs).certs);
        if roots.is_empty() {
            return Err(FetchError::NoSystemAuthorities);
        }
        Ok(Arc::new(roots))
    }
}

/// Returns rustls's default algorithms: unlike on the cluster's ports, the other end is not ours to configure.
pub(super) fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// The means to connect to one server outside the cluster, and to check its name.
pub(super) struct Dialler {
    url: WebUrl,
    /// `None` for a server on this machine that is called without TLS.
    tls: Option<TlsConnector>,
}

impl Dialler {
    pub(super) fn new(url: WebUrl, authorities: &Authorities) -> Result<Dialler, FetchError> {
        if !url.is_encrypted {
            return Ok(Dialler { url, tls: None });
        }
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| FetchError::Tls(error.into()))?
            .with_root_certificates(authorities.roots()?)
            .with_no_client_auth();
        Ok(Dialler { url, tls: Some(TlsConnector::from(Arc::new(config))) })
    }

    pub(super) async fn connect(&self, net: &dyn Net) -> Result<Connection, FetchError> {
        let connection = net.connect(&self.url.address).await.map_err(FetchError::Connect)?;
        let peer = connection.peer();
        let Some(tls) = &self.tls else {
            let is_local = peer.is_some_and(|peer| is_loopback(peer.ip()));
            return if is_local { Ok(connection) } else { Err(FetchError::NotLoopback) };
        };
        let name =
            ServerName::try_from(self.url.host.clone()).map_err(|error| FetchError::Tls(error.into()))?;
        let stream = tls.connect(name, connection).await;
        Ok(Connection::new(stream.map_err(failed_handshake)?, peer))
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the server's certificate is from a CA that is not trusted: name the file of its CA with ca_file in [payout] or \
     with --ca-file; for a login service, with --ca"
)]
pub(super) struct UnknownIssuer;

/// Wraps the error of a handshake. For a certificate from an unknown CA, it adds where to name that CA.
fn failed_handshake(error: std::io::Error) -> FetchError {
    match certificate_error(&error) {
        Some(CertificateError::UnknownIssuer) => FetchError::Tls(UnknownIssuer.into()),
        _ => FetchError::Tls(error.into()),
    }
}

/// Returns what is wrong with the server's certificate, if that has ended the handshake.
pub(super) fn certificate_error(error: &std::io::Error) -> Option<&CertificateError> {
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}
