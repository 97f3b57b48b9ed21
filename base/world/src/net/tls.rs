//! TLS through rustls, and the one place where a connection gets its identity. Members of the cluster speak
//! TLS 1.3. Users' ports also accept 1.2, for balancers and for phones before Android 10.
//!
//! ```text
//!   FOLDER/ca.crt               trusted CAs: two while one replaces the other
//!   FOLDER/NAME.crt NAME.key    certificate (followed by its chain) and key of a node or a person
//!   FOLDER/edge.crt edge.key    for users' ports, from a CA that phones trust; default: NAME's
//!   FOLDER/site.crt site.key    for the port that phones call; default: as for users' ports
//!   FOLDER/office.crt .key      for the office, from a CA that the staff's browsers trust; default: NAME's
//!   FOLDER/NAME-office.crt .key the same for NAME alone, such as the treasury, whose key no node may have
//! ```
//! The files may change at any time, and new connections use them within a second. The previous files stay in
//! use while the new ones cannot be read, do not match each other, or hold a key that is not unwrapped yet
//! ([`crate::wrap`]).
//!
//! Invariant: a peer with a [`PeerIdentity`] has proved it with a certificate of this cluster. Once that
//! certificate is revoked, no more bytes pass.
//!
//! Not here: rights ([`crate::rights`]). Session resumption is off, so that every connection presents its
//! certificate.

pub(super) mod dial;
mod files;
mod keys;
mod revocation;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

use self::files::Files;
pub use self::files::PublicCertificate;
pub use self::keys::HttpVersion;
use self::keys::Keys;
pub(super) use self::keys::provider;
use super::certificate::{Certificate, chain};
use super::identity::{Fingerprint, PeerIdentity, Revoked, refused};
use super::transport::Connection;
use crate::UnixMs;
use crate::disk::Disk;

#[cfg(test)]
mod tests;

/// Minimum time between two checks of the files.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// First byte of a connection that begins with a handshake.
const HANDSHAKE_RECORD: u8 = 22;

/// The certificates that a listener presents and requires.
#[derive(Clone, Debug)]
pub enum Security {
    /// Connections are plain.
    Plain,
    /// The listener presents a certificate and requires none.
    Users(Arc<Tls>),
    /// The listener presents the office's certificate and requires none.
    Office(Arc<Tls>),
    /// The listener presents a certificate and requires one of this cluster.
    Members(Arc<Tls>),
}

impl Security {
    /// Performs the server's side of the handshake. Has no deadline.
    pub(super) async fn accept(
        &self,
        mut connection: Connection,
        preferred: HttpVersion,
    ) -> io::Result<Connection> {
        let (tls, members_only) = match self {
            Security::Plain => return Ok(connection),
            Security::Users(tls) | Security::Office(tls) => (tls, false),
            Security::Members(tls) => (tls, true),
        };
        if tls.plain_too {
            let first = connection.read_u8().await?;
            connection.put_back(&[first]);
            if first != HANDSHAKE_RECORD {
                return Ok(connection);
            }
        }
        let keys = tls.keys();
        let acceptors = match self {
            Security::Members(_) => &keys.members,
            Security::Office(_) => &keys.office,
            Security::Users(_) if connection.is_at_site => &keys.site,
            Security::Users(_) | Security::Plain => &keys.users,
        };
        let peer = connection.peer();
        let stream = acceptors.preferring(preferred).accept(connection).await?;
        let (_, session) = stream.get_ref();
        let identity = tls.identify(session.peer_certificates())?;
        if members_only && identity.is_none() {
            return Err(refused(format!(
                "the certificate names no node or person of cluster {}",
                tls.cluster
            )));
        }
        let mut secured = Connection::new(stream, peer);
        secured.identity = identity;
        secured.owes_close_notify = true;
        Ok(secured)
    }
}

/// The certificates and key of a node or a person, the trusted CAs, and the revoked certificates.
pub struct Tls {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    name: String,
    cluster: String,
    /// True while a cluster migrates to TLS. Peers without TLS are then served and called in plain text.
    plain_too: bool,
    loaded: Mutex<Loaded>,
    revoked: Revoked,
    /// Our own certificate, if a peer has called it revoked.
    rejected: Mutex<Option<Fingerprint>>,
}

struct Loaded {
    looked: Instant,
    /// Digest of the files when they were last looked at.
    files: blake3::Hash,
    /// True while the files on disk differ from those in use.
    is_behind: bool,
    keys: Arc<Keys>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("folder", &self.folder).field("name", &self.name).finish_non_exhaustive()
    }
}

impl Tls {
    /// Loads the certificates of `name` from a folder. With `plain_too`, connections without TLS are also
    /// made and accepted. The error names the file that is missing or wrong.
    pub fn load(
        disk: Arc<dyn Disk>,
        folder: &Path,
        name: &str,
        cluster: &str,
        plain_too: bool,
    ) -> io::Result<Arc<Tls>> {
        let files = Files::read(&*disk, folder, name);
        let revoked = Revoked::default();
        let keys = Arc::new(Keys::from_files(&files, name, cluster, &revoked)?);
        let loaded =
            Mutex::new(Loaded { looked: Instant::now(), files: files.digest(), is_behind: false, keys });
        let folder = folder.to_owned();
        let name = name.to_owned();
        let cluster = cluster.to_owned();
        Ok(Arc::new(Tls {
            disk,
            folder,
            name,
            cluster,
            plain_too,
            loaded,
            revoked,
            rejected: Mutex::new(None),
        }))
    }

    /// Returns the certificate that is currently presented.
    pub fn certificate(&self) -> Certificate {
        self.keys().own.clone()
    }

    /// Returns the earliest expiry among the certificates here that peers must trust.
    pub fn expires(&self) -> UnixMs {
        self.keys().expires
    }

    /// Returns the certificate that [`Tls::expires`] is about; `None` if it is one of the cluster's.
    pub fn expires_first(&self) -> Option<PublicCertificate> {
        self.keys().expires_first
    }

    /// Returns the earliest expiry in the chain of `site.crt`, if that is in use. [`Tls::expires`] leaves it out.
    pub fn site_expires(&self) -> Option<UnixMs> {
        self.keys().site_expires
    }

    /// Returns true if users' ports present a certificate with an RSA key.
    pub fn edge_is_rsa(&self) -> bool {
        self.keys().edge_is_rsa
    }

    /// Checks the files, and returns true if they differ from those in use.
    pub fn is_behind(&self) -> bool {
        self.keys();
        self.loaded.lock().is_behind
    }

    /// Returns true if connections without TLS are also accepted and made.
    pub fn takes_plain(&self) -> bool {
        self.plain_too
    }

    /// Sets the revoked certificates. Their connections close.
    pub fn revoke(&self, certificates: BTreeSet<Fingerprint>) {
        self.revoked.store(Arc::new(certificates));
    }

    /// Returns true if the current certificate is among the revoked ones.
    pub fn is_revoked(&self) -> bool {
        self.revoked.load().contains(&self.keys().own.fingerprint)
    }

    /// Returns true if a peer has rejected the current certificate as revoked. One peer may be wrong.
    pub fn is_called_revoked(&self) -> bool {
        let own = self.keys().own.fingerprint;
        *self.rejected.lock() == Some(own)
    }

    fn keys(&self) -> Arc<Keys> {
        let mut loaded = self.loaded.lock();
        if LOOK_EVERY <= loaded.looked.elapsed() {
            loaded.looked = Instant::now();
            let files = Files::read(&*self.disk, &self.folder, &self.name);
            let digest = files.digest();
            if loaded.files != digest {
                // Every handshake waits for this lock. Until the keys are unwrapped the files count as new.
                loaded.files = blake3::Hash::from_bytes([0; 32]);
                loaded.is_behind = true;
                if !files.are_at_hand() {
                    return Arc::clone(&loaded.keys);
                }
                loaded.files = digest;
                match Keys::from_files(&files, &self.name, &self.cluster, &self.revoked) {
                    Ok(keys) => {
                        loaded.keys = Arc::new(keys);
                        loaded.is_behind = false;
                        tracing::info!(name = %self.name, "loaded new certificates");
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot load the new certificates; the previous ones stay in use")
                    }
                }
            }
        }
        Arc::clone(&loaded.keys)
    }

    /// Reads the identity of the other end from the certificates that it has shown and proved.
    fn identify(&self, shown: Option<&[CertificateDer<'_>]>) -> io::Result<Option<Arc<PeerIdentity>>> {
        let Some(der) = shown.and_then(<[_]>::first) else { return Ok(None) };
        let certificate = Certificate::read(der)?;
        let Some(subject) = certificate.subject(&self.cluster) else { return Ok(None) };
        let certificate = certificate.fingerprint;
        let revoked = Arc::clone(&self.revoked);
        let identity = PeerIdentity { subject, certificate, revoked };
        identity.check()?;
        Ok(Some(Arc::new(identity)))
    }

    /// Starts TLS on a new connection to `address`, and verifies the server's certificate for that address.
    pub async fn connect(&self, connection: Connection, address: &str) -> io::Result<Connection> {
        let keys = self.keys();
        match dial::greet(Arc::clone(&keys.client), connection, address, |shown| self.identify(shown)).await {
            Err(error) if revocation::is_alert(&error) => {
                *self.rejected.lock() = Some(keys.own.fingerprint);
                let file = self.folder.join(format!("{}.crt", self.name));
                Err(refused(format!("the certificate {} is revoked", file.display())))
            }
            greeted => greeted,
        }
    }
}

/// Checks that a port could present this certificate chain with this key, both in PEM.
pub fn check_key_pair(certificates: &[u8], key: &[u8]) -> io::Result<()> {
    let key = PrivateKeyDer::from_pem_slice(key).map_err(io::Error::other)?;
    CertifiedKey::from_der(chain(certificates)?, key, &provider()).map(drop).map_err(io::Error::other)
}
