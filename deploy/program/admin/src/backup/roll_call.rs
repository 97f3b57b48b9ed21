//! Asks through the store whether its owner still runs, for a machine that cannot reach that cluster's nodes.
//!
//! Invariant: an answer repeats the call's random word, so no clock is compared, and no old answer counts.
//!
//! Limits: only a treasury answers. A cluster without one looks lost.

use std::time::Duration;

use world::poll::Poll;
use world::rng::random_hex;

use super::store::Store;
use crate::error::{Context, ErrorKind, Result};

/// Time between a treasury's looks for a call.
pub const LISTEN_EVERY: Duration = Duration::from_secs(1);
const ANSWERED_WITHIN: Duration = Duration::from_secs(4);
const CALL: &str = "roll-call";
const ANSWER: &str = "roll-call-answer";
const WORD_BYTES: usize = 16;

impl Store {
    /// Returns true if a treasury answers that its cluster has a quorum.
    pub async fn call_owner(&self) -> Result<bool> {
        let vault = &self.site.vault;
        let word = random_hex(WORD_BYTES).context(ErrorKind::Other, "naming a call")?.into_bytes();
        vault.mark(CALL, word.clone()).await?;
        let mut poll = Poll::within(ANSWERED_WITHIN);
        while poll.again().await {
            if vault.find_unsalted(ANSWER).await?.whole().as_ref() == Some(&word) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the word of the last call, which may be answered already.
    pub async fn last_call(&self) -> Result<Option<Vec<u8>>> {
        Ok(self.site.vault.find_unsalted(CALL).await?.whole())
    }

    pub async fn answer_call(&self, word: Vec<u8>) -> Result<()> {
        Ok(self.site.vault.mark(ANSWER, word).await?)
    }
}
