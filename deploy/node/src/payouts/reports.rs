//! Reads the state of payouts for viewers, and the facts on which a node decides their steps.
//!
//! Invariant: no report holds the text with which a user confirms a payment.

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::payout::{BuildPayouts, PayoutsReport};
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use payment::keyspace;
use payment::payout::id::OrderId;
use payment::payout::mandate::{self, Mandate, MandateError};
use payment::payout::payer::lease;
use payment::payout::purse::{NoteKind, Purse};
use payment::payout::settings::Backend;
use payment::payout::store::{self, StoreError};
use percent_encoding::percent_decode_str;
use ticket::edition::Edition;
use ticket::id::BuildId;
use ticket::user::Login;
use world::Clock;
use world::blocking::off_the_scheduler;

use super::rules::Build;
use crate::cluster::upgraded::{Answers, PURSES};
use crate::context::AdminContext;
use crate::payouts::mandates::PayoutFacts;

pub(crate) async fn report(admin: &AdminContext) -> Result<PayoutsReport> {
    Ok(PayoutsReport {
        backend: admin.backend(),
        builds: builds(&*admin.kv).await?,
        lease: lease::read(&*admin.kv).await?,
        payer: admin.payer.as_ref().map(|payer| payer.status()),
        now_ms: admin.clock.now(),
    })
}

/// Reads the mandates of all builds with their sums, the newest first.
pub(crate) async fn builds(kv: &dyn Kv) -> Result<Vec<BuildPayouts>> {
    let mut builds = Vec::new();
    for mandate in mandates(kv).await? {
        let sums = store::sums(kv, mandate.terms().build).await.map_err(store_error)?;
        builds.push(BuildPayouts { mandate, sums });
    }
    Ok(builds)
}

pub(crate) async fn mandates(kv: &dyn Kv) -> Result<Vec<Mandate>> {
    mandate::read_all(kv).await.map_err(|error| match error {
        MandateError::Kv(error) => error.into(),
        unreadable => OpError::new(ErrorKind::Other, unreadable.to_string()),
    })
}

/// Reads the purse of the user with this percent-encoded id, or else that of the order with this id.
pub(crate) async fn purse(kv: &dyn Kv, build: BuildId, encoded: &str) -> Result<Option<Purse>> {
    let text = percent_decode_str(encoded).decode_utf8().context(ErrorKind::Invalid, "invalid user id")?;
    let login = text.parse::<Login>().context(ErrorKind::Invalid, "invalid user id")?;
    let mut purse = store::purse(kv, build, &login).await.map_err(store_error)?;
    let order = text.parse::<OrderId>().ok().filter(|order| order.purse.tag == build.tag());
    if let (None, Some(order)) = (&purse, order) {
        purse = store::purses(kv, &[order.purse]).await.map_err(store_error)?.pop().flatten();
    }
    let note = purse.as_mut().and_then(|purse| purse.note.as_mut());
    if let Some(note) = note.filter(|note| note.kind == NoteKind::Confirm) {
        note.text.clear();
    }
    Ok(purse)
}

pub(crate) fn store_error(error: StoreError) -> OpError {
    match error {
        StoreError::Kv(error) => error.into(),
        unreadable => OpError::new(ErrorKind::Unverified, unreadable.to_string()),
    }
}

impl PayoutFacts for AdminContext {
    fn backend(&self) -> Option<Backend> {
        self.cluster.payout.as_ref().map(|payout| payout.backend)
    }

    fn build(&self, edition: Edition) -> Result<Build> {
        let (manifest, _, signer) = off_the_scheduler(|| self.manifest(edition))?;
        Ok(Build { event: manifest.event, timezone: manifest.timezone, budget: manifest.amount_fen, signer })
    }

    fn is_funded(&self, build: BuildId) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let edition = self.edition(build).await?;
            let (manifest, ..) = off_the_scheduler(|| self.manifest(edition))?;
            let batch = manifest.batches.iter().find(|batch| !batch.amount_fen.is_zero());
            let Some(batch) = batch else { return Ok(false) };
            let found = self.kv.read(vec![keyspace::fund(build.tag(), batch.batch)]).await?;
            Ok(found.iter().any(Option::is_some))
        })
    }

    fn ask_voters(&self) -> BoxFuture<'_, Answers> {
        let connected = Connected::without_token(self.cluster.clone(), self.net.clone());
        Box::pin(async move { PURSES.ask(&connected).await })
    }
}
