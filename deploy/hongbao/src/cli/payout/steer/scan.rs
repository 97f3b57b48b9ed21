//! Reads all purses of a build from the books, which needs the certificate of an operator.

use admin::error::{ErrorKind, OpError, Result};
use admin::money::payout::BuildPayouts;
use indicatif::ProgressBar;
use kvsvr::api::Kv;
use payment::payout::purse::Purse;
use payment::payout::store::{Purses, StoreError};

/// Hands every purse to `visit`, and shows the progress on a terminal.
pub(super) async fn each_purse(
    kv: &dyn Kv,
    payouts: &BuildPayouts,
    mut visit: impl FnMut(&Purse),
) -> Result<()> {
    let progress = ProgressBar::new(payouts.sums.purses);
    let mut purses = Purses::new(kv, payouts.mandate.terms().build);
    while let Some(page) = purses.next_page().await.map_err(store_error)? {
        page.iter().for_each(&mut visit);
        progress.inc(page.len() as u64);
    }
    progress.finish_and_clear();
    Ok(())
}

fn store_error(error: StoreError) -> OpError {
    match error {
        StoreError::Kv(error) => OpError::from(error).of_read(),
        unreadable => OpError::new(ErrorKind::Unverified, unreadable.to_string()),
    }
}
