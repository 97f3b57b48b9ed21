//! The proved identity of a connection's other end, and its revocation.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::subject::Subject;

/// BLAKE3 digest of a certificate.
pub type Fingerprint = [u8; 32];

/// The revoked certificates. All processors read them for every TLS record, so a lock would be contended.
pub(super) type Revoked = Arc<ArcSwap<BTreeSet<Fingerprint>>>;

/// Holder of the certificate at the other end of a connection.
pub struct PeerIdentity {
    pub subject: Subject,
    pub(super) certificate: Fingerprint,
    pub(super) revoked: Revoked,
}

impl PeerIdentity {
    /// Creates an identity without a certificate, for the simulated network.
    pub fn known(subject: Subject) -> Arc<PeerIdentity> {
        Arc::new(PeerIdentity { subject, certificate: Fingerprint::default(), revoked: Revoked::default() })
    }

    pub(super) fn check(&self) -> io::Result<()> {
        match self.revoked.load().contains(&self.certificate) {
            false => Ok(()),
            true => Err(refused(format!("the certificate of {} is revoked", self.subject))),
        }
    }
}

pub(super) fn refused(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why.into())
}
