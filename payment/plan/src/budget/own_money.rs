//! The defaults of a budget without sponsors' ids, in which a company spends its own money.
//!
//! Invariant: the clean form spells every default out, so a build never depends on this module.

use ticket::money::Fen;

use super::Budget;
use crate::limits::AMOUNT_FEN_MAX;

pub(super) const SPONSOR_ID: u32 = 1;
pub(super) const ACCOUNT: &str = ticket::deposit::OWN_FUNDS;
pub(super) const UNDATED: &str = "undated";
/// The smallest packet that every back end pays by default.
const PAYABLE_FEN_MIN: u64 = 10;
/// The largest packet, as a multiple of the mean.
const MEANS_MAX: u64 = 5;

/// Returns the smallest and the largest packet of a random split.
pub(super) fn bounds(count: u64, total: Fen) -> (Fen, Fen) {
    let total = total.get();
    let min = if total / count >= PAYABLE_FEN_MIN { PAYABLE_FEN_MIN } else { 1 };
    let max = total.div_ceil(count).saturating_mul(MEANS_MAX).min(total).clamp(min, AMOUNT_FEN_MAX);
    (Fen::new(min), Fen::new(max))
}

impl Budget {
    /// Sets the name that winners see on packets without a sponsor.
    pub(crate) fn name_company(&mut self, name: &str) {
        for batch in self.batches.iter_mut().filter(|batch| batch.sponsor_name.is_empty()) {
            name.trim().clone_into(&mut batch.sponsor_name);
        }
    }
}
