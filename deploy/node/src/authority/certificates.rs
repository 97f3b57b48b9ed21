//! A node's certificates: what it says of them, and the list of those that nobody believes any more.
//!
//! Invariant: a certificate that is revoked in KvSvr is worth nothing at a node within two seconds; a node that is cut off
//! keeps the list that it knows.

use std::sync::Arc;
use std::time::Duration;

use admin::api::TlsReport;
use admin::pki;
use kvsvr::api::Kv;
use ticket::digest::Digest;
use world::net::Tls;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Keeps the list of revoked certificates up to date, and has new files read although nobody connects. Does not
/// return.
pub(crate) async fn follow_revoked(kv: Arc<dyn Kv>, tls: Option<Arc<Tls>>) {
    let Some(tls) = tls else { return std::future::pending().await };
    loop {
        match pki::revoked(&*kv).await {
            Ok(list) => tls.revoke(list.certificates.keys().map(|certificate| certificate.0).collect()),
            Err(error) => tracing::debug!(%error, "the list of revoked certificates stays as it is"),
        }
        tls.is_behind();
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(crate) fn report(tls: &Tls) -> TlsReport {
    TlsReport {
        certificate: Digest(tls.certificate().fingerprint),
        expires_ms: tls.expires(),
        takes_plain: tls.takes_plain(),
        is_behind: tls.is_behind(),
    }
}
