//! Builds rustls's configurations from the certificates and keys of a folder.
//!
//! Invariant: every error names the file that is missing or wrong.

use std::io;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, kx_group};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{StoresServerSessions, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;

use super::files::{File, Files, PublicCertificate, content, facts, private_key, unfit, wrong};
use super::revocation::RevocationCheck;
use crate::UnixMs;
use crate::net::certificate::{Certificate, chain};
use crate::net::identity::Revoked;
use crate::subject::Subject;

/// Names of the protocols in a handshake (ALPN).
pub(super) const HTTP_1: &[u8] = b"http/1.1";
pub(super) const HTTP_2: &[u8] = b"h2";

/// Version of HTTP that a port chooses when a client offers both.
///
/// The choice is only advice, because a port goes by the first bytes that the client sends. That serves gRPC
/// clients that offer both versions and then speak HTTP/2 whatever was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpVersion {
    #[serde(rename = "http/1.1")]
    Http1,
    #[serde(rename = "h2")]
    Http2,
}

pub(super) struct Keys {
    pub client: Arc<ClientConfig>,
    pub members: Acceptors,
    pub users: Acceptors,
    pub site: Acceptors,
    pub office: Acceptors,
    pub own: Certificate,
    pub expires: UnixMs,
    pub expires_first: Option<PublicCertificate>,
    pub site_expires: Option<UnixMs>,
    pub edge_is_rsa: bool,
}

/// One server's side of the handshake, in both orders of the versions of HTTP.
pub(super) struct Acceptors {
    http1_first: TlsAcceptor,
    http2_first: TlsAcceptor,
}

impl Acceptors {
    fn new(mut config: ServerConfig, names_member: bool) -> Acceptors {
        // The ticket resumes nothing. It tells a member that its certificate was accepted. Members wait for it
        // only if the server's certificate names a member, so other servers save the packet.
        config.session_storage = Arc::new(NoSessions);
        config.send_tls13_tickets = usize::from(names_member);
        let offering = |protocols: [&[u8]; 2]| {
            let mut config = config.clone();
            config.alpn_protocols = protocols.map(<[u8]>::to_vec).into();
            TlsAcceptor::from(Arc::new(config))
        };
        Acceptors { http1_first: offering([HTTP_1, HTTP_2]), http2_first: offering([HTTP_2, HTTP_1]) }
    }

    pub fn preferring(&self, version: HttpVersion) -> &TlsAcceptor {
        match version {
            HttpVersion::Http1 => &self.http1_first,
            HttpVersion::Http2 => &self.http2_first,
        }
    }
}

/// Has servers send tickets, and resumes nothing.
#[derive(Debug)]
struct NoSessions;

impl StoresServerSessions for NoSessions {
    fn put(&self, _id: Vec<u8>, _session: Vec<u8>) -> bool {
        true
    }

    fn get(&self, _id: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn take(&self, _id: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn can_cache(&self) -> bool {
        true
    }
}

impl Keys {
    /// Builds the TLS configurations from the files. The error names the file that is missing or wrong.
    pub fn from_files(files: &Files, name: &str, cluster: &str, revoked: &Revoked) -> io::Result<Keys> {
        let [authorities, own, own_key, edge, edge_key, office, office_key, site, site_key] = &files.0;
        // A person serves no port, so the nodes' files in the same folder must not stop a command.
        let is_node = matches!(holder(own, name, cluster)?, Subject::Node { .. });
        let (for_users, key_for_users) =
            if is_node && edge.bytes.is_ok() { (edge, edge_key) } else { (own, own_key) };
        let serves_office = is_node || !office.path.ends_with(PublicCertificate::Office.file_name());
        let (for_office, key_for_office) =
            if serves_office && office.bytes.is_ok() { (office, office_key) } else { (own, own_key) };
        let has_site = is_node && site.bytes.is_ok() && site_key.bytes.is_ok();
        let (for_phones, key_for_phones) =
            if has_site { (site, site_key) } else { (for_users, key_for_users) };
        let site_ends = facts(for_phones)?.into_iter().map(|certificate| certificate.expires);
        let (expires, expires_first) = first_expiry(authorities, own, for_users, for_office)?;

        let mut roots = RootCertStore::empty();
        let provider = provider();
        for authority in chain(content(authorities)?)? {
            roots.add(authority).map_err(|error| wrong(&authorities.path, &error))?;
        }
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let verifier = verifier.build().map_err(|error| wrong(&authorities.path, &error))?;
        let verifier: Arc<dyn ClientCertVerifier> =
            Arc::new(RevocationCheck { inner: verifier, revoked: Arc::clone(revoked) });
        let known = "the provider speaks TLS 1.2 and 1.3";
        let server = |versions: &[&'static SupportedProtocolVersion],
                      callers: Arc<dyn ClientCertVerifier>,
                      (certificate, key): (&File, &File)| {
            let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
            let builder = builder.with_protocol_versions(versions).expect(known);
            let config = builder.with_client_cert_verifier(callers);
            let config = config.with_single_cert(chain(content(certificate)?)?, private_key(key)?);
            let config = config.map_err(|error| unfit(certificate, key, &error))?;
            let names_member = facts(certificate)?[0].subject(cluster).is_some();
            io::Result::Ok(Acceptors::new(config, names_member))
        };
        let members = server(&[&TLS13], verifier, (own, own_key))?;
        let public = |pair| server(&[&TLS13, &TLS12], WebPkiClientVerifier::no_client_auth(), pair);
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let client = client.with_protocol_versions(&[&TLS13]).expect(known).with_root_certificates(roots);
        let client = client.with_client_auth_cert(chain(content(own)?)?, private_key(own_key)?);
        let mut client = client.map_err(|error| wrong(&own_key.path, &error))?;
        client.resumption = Resumption::disabled();
        Ok(Keys {
            client: Arc::new(client),
            members,
            users: public((for_users, key_for_users))?,
            site: public((for_phones, key_for_phones))?,
            office: public((for_office, key_for_office))?,
            own: facts(own)?.remove(0),
            expires,
            expires_first,
            site_expires: site_ends.min().filter(|_| has_site),
            edge_is_rsa: facts(for_phones)?[0].is_rsa,
        })
    }
}

/// Returns the person, or the node `name`, whom a certificate of this cluster names.
fn holder(file: &File, name: &str, cluster: &str) -> io::Result<Subject> {
    let own = facts(file)?.remove(0);
    match own.subject(cluster) {
        None => {
            let names = if own.names.is_empty() { "none".to_owned() } else { own.names.join(", ") };
            let named = format!("it names no node or person of cluster {cluster}; its URIs are: {names}");
            Err(wrong(&file.path, &named))
        }
        Some(Subject::Node { node, .. }) if node.to_string() != name => {
            Err(wrong(&file.path, &format!("it is the certificate of {node}, not of {name}")))
        }
        Some(subject) => Ok(subject),
    }
}

/// Returns the earliest expiry, and its certificate unless one of the cluster's expires as early.
fn first_expiry(
    authorities: &File,
    own: &File,
    for_users: &File,
    for_office: &File,
) -> io::Result<(UnixMs, Option<PublicCertificate>)> {
    // One valid CA is enough, so the CA that expires last counts.
    let last = facts(authorities)?.iter().map(|authority| authority.expires).max();
    let mut ends = Vec::from_iter(last.map(|expires| (expires, None)));
    let chains = [
        (own, None),
        (for_users, Some(PublicCertificate::Edge)),
        (for_office, Some(PublicCertificate::Office)),
    ];
    for (file, public) in chains {
        ends.extend(facts(file)?.iter().map(|certificate| (certificate.expires, public)));
    }
    Ok(ends.into_iter().min_by_key(|(expires, _)| *expires).expect("there is a certificate"))
}

pub fn provider() -> Arc<CryptoProvider> {
    // P-384 is left out. A server of rustls 0.23.49 would prefer it to the X25519 share that the client has
    // already sent, which costs another round trip and 3 ms of processor time.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    // In the order of browsers. X25519 is no stronger than AES-128, which has ten rounds instead of fourteen.
    let cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ];
    Arc::new(CryptoProvider { kx_groups, cipher_suites, ..rustls::crypto::aws_lc_rs::default_provider() })
}
