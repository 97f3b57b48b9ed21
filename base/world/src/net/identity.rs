//! The proved identity of a connection's other end, and its revocation.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::subject::Subject;

/// BLAKE3 digest of a certificate.
pub type Fingerprint = [u8; 32];

/// Read with every record, on all processors: a lock would have them write to one place.
pub(super) type Revoked = Arc<ArcSwap<BTreeSet<Fingerprint>>>;

/// Holder of the certificate at the other end of a connection.
pub struct PeerIdentity {
    pub subject: Subject,
    pub(super) certificate: Fingerprint,
    pub(super) revoked: Revoked,
}

impl PeerIdentity {
    /// Names the other end in a network that knows it without a certificate: a simulated one.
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
