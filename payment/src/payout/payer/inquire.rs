//! Asks the back end about orders on behalf of a treasurer, who lacks its keys.
//!
//! Invariant: nothing is sent, so neither a pause nor a deadline, a halt or the lease applies. The rate does.

use super::observe::RETRY_AFTER_MAX;
use super::shared::Shared;
use crate::payout::mandate::Terms;
use crate::payout::provider::{Answer, Transfer};

pub(super) async fn ask(shared: &Shared, terms: &Terms, transfer: &Transfer) -> Answer {
    if let Err(reason) = shared.check_back_end(terms) {
        return Answer::Paused(reason);
    }
    let wait = shared.state.lock().asks.take_turn(shared.uptime());
    tokio::time::sleep(wait).await;
    let quiet_for = shared.state.lock().quiet_until.saturating_sub(shared.uptime());
    if !quiet_for.is_zero() {
        return Answer::Throttled(Some(quiet_for));
    }
    let answer = shared.parts.provider.ask(transfer).await;
    if let Answer::Throttled(wait) = answer {
        let now = shared.uptime();
        shared.state.lock().slow_down(now + wait.unwrap_or_default().min(RETRY_AFTER_MAX), now);
    }
    answer
}
