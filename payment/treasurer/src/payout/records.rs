//! The records beside the books that a treasurer's step reads or writes: of a restore, and the payout log.
//!
//! Invariant: a step succeeds only after the payout log has what it changed, so a restore loses none.

use admin::error::{OpError, Result};
use admin::money::restored;
use payment::payout::purse::Purse;

use super::session::PayoutSession;

impl PayoutSession<'_> {
    /// Copies the purses that a step has touched to the payout log.
    pub(super) async fn keep_images(&self, is_touched: &(dyn Fn(&Purse) -> bool + Sync)) -> Result<()> {
        let log = self.build.payout_log();
        let kept = self.purses.keep_images(&log, is_touched).await.map_err(|error| self.failure(error))?;
        let gap = "the books have this step, but the payout log lacks it; repeat the command";
        kept.map_err(|error| OpError::from(error).prefixed(gap))
    }

    /// Refuses to dispose of money that a bank may have paid before a restore.
    pub(crate) async fn check_bank_files(&self) -> Result<()> {
        restored::check_checked(&*self.treasurer.money().sources().kv, self.build.manifest.build).await
    }
}
