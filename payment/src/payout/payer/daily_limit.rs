//! Counts orders against the daily limit.
//!
//! Invariant: no purse is postponed while attempts under way may still leave room for it.

use ticket::money::Fen;

use super::budget::Share;
use super::shared::Shared;
use crate::payout::postponement::Postponement;
use crate::payout::settings::{day_of, next_midnight};

/// The reason why an amount was not counted.
#[derive(Debug)]
pub(super) enum NoRoom {
    Today(Postponement),
    /// Orders under way may still leave room, or the store did not answer.
    Yet,
}

/// Counts an amount against today's limit. Returns `None` if there is no limit.
pub(super) async fn count(shared: &Shared, amount: Fen) -> Result<Option<Share>, NoRoom> {
    let parts = &shared.parts;
    let Some(limit) = parts.limits.daily else { return Ok(None) };
    let mut budget = shared.budget.lock().await;
    let now = parts.clock.now();
    budget.turn_to(day_of(now));
    let reserved =
        budget.reserve(&*parts.kv, (parts.node, shared.shard), amount.get(), limit, shared.uptime()).await;
    let lacking = reserved.map_err(|error| {
        tracing::warn!(%error, "the payer cannot count an order against the daily limit; retrying");
        NoRoom::Yet
    })?;
    if lacking == 0 {
        return Ok(Some(budget.take(amount.get())));
    }
    if lacking <= budget.under_way() {
        return Err(NoRoom::Yet);
    }
    let reason = format!("the daily limit of {limit} yuan is reached; payouts go on at midnight in China");
    shared.state.lock().own_limit = Some((day_of(now), reason.clone()));
    Err(NoRoom::Today(Postponement { until: next_midnight(now), reason }))
}

/// Gives back a share that was not used.
pub(super) async fn give_back(shared: &Shared, share: Option<Share>) {
    if let Some(share) = share {
        let mut budget = shared.budget.lock().await;
        budget.refund(share.day, share.fen);
        budget.spend(share);
    }
}
