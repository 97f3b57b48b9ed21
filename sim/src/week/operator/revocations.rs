//! A treasurer leaves, and keeps her laptop with the store's key.

use admin::api::RevokeRequest;
use admin::backup::{SaltSource, Store};
use admin::connection::Connected;
use admin::error::{ErrorKind, Result};
use admin::http::json_body;
use futures_util::FutureExt;
use http::Method;
use payment::payout::log::PayoutLog;
use payment::payout::settings::DAY;
use payment::reconcile::recover::LoggedReleases;
use rand::RngExt;
use ticket::control::{Revocation, RevokedRecord};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Fen;

use super::users::HALF_PERCENT;
use super::{Done, Operator, Phase, REASON, broken, not_yet};
use crate::env::disk::SimDisk;
use crate::week::outside::now;

const CERTIFICATE_DAYS: u32 = 365;

/// Returns the money that a build's log shows as released, as far as this machine can read it.
async fn readable(store: &Store, build: BuildId) -> Result<Fen> {
    match store.read_build(build).await {
        Err(error) if error.kind != ErrorKind::Denied => Err(error),
        _ => Ok(LoggedReleases::read(PayoutLog::of(store.records(build)))?.fen()),
    }
}

impl Operator {
    /// Revokes a certificate, and lets users win and be released. Fails if the laptop can read that.
    pub(super) async fn revoke(&mut self, number: usize) -> Done {
        if self.events[number].phase == Phase::Deleted {
            return Ok(None);
        }
        let laptop = SimDisk::new();
        self.command(async |_| self.shared.store.open(&laptop, &self.cluster).salts().await).await?;
        let revocation = Revocation {
            name: "cy".to_owned(),
            reason: REASON.to_owned(),
            by: String::new(),
            at_ms: now(),
            expires_ms: now().plus(DAY * CERTIFICATE_DAYS),
        };
        let body =
            json_body(&RevokeRequest { certificates: [(Digest(self.chance.random()), revocation)].into() })?;
        let revoke = async |connected: &Connected| {
            let revoked: RevokedRecord =
                connected.call_any(|_| false, Method::POST, "/v1/certificates/revoked", body.clone()).await?;
            Ok(revoked)
        };
        let revoked = self.command(revoke).await?;
        self.command(async |connected| match connected.store()?.salts().await?.exclude(&revoked) {
            true => Ok(()),
            false => not_yet("the store's key is not replaced"),
        })
        .await?;

        let build = self.dir(number).manifest.build;
        let look = async |operator: &Operator| {
            let open = || operator.shared.store.open_with(&laptop, &operator.cluster, SaltSource::Copy);
            operator.command(async |_| readable(&open(), build).await).await
        };
        let before = look(self).await?;
        self.win(HALF_PERCENT).boxed_local().await?;
        self.release(number, None).boxed_local().await?;
        match look(self).await? {
            after if after > before => {
                broken(format!("a revoked treasurer reads of {after} released yuan, and knew of {before}"))
            }
            _ => Ok(Some(format!("the laptop knows of {before} released yuan, as before"))),
        }
    }
}
