//! Reads the money of a closed event that has not reached its owner yet, from which the next command follows.

use kvsvr::api::Kv;
use payment::cash::{CashBook, Way};
use ticket::id::BuildId;

use super::next::Remains;
use super::wait::Wait;
use crate::api::history::EventSummary;
use crate::connection::Connected;
use crate::error::{Context, ErrorKind, Result};
use crate::money::payout::overdue::Overdue;
use crate::money::payout::{self, PayoutsReport};

/// Reads what a build's payouts wait for; `None` if nothing that was released is unpaid.
pub async fn read(
    connected: &Connected,
    kv: &dyn Kv,
    report: &PayoutsReport,
    build: BuildId,
) -> Result<Option<Wait>> {
    let Some(payouts) = report.of_build(build) else { return Ok(None) };
    let overdue = match Overdue::read(kv, payouts, connected.cluster.payout.as_ref(), report.now_ms).await {
        // Not every role may read purses.
        Err(error) if error.kind == ErrorKind::Denied => Overdue::default(),
        overdue => overdue?,
    };
    Ok(Wait::of_payouts(payouts, overdue, report.backend, report.now_ms))
}

/// Reads what is left to do for a refunded event.
pub async fn remains(
    connected: &Connected,
    report: &PayoutsReport,
    event: &EventSummary,
    book: &CashBook,
) -> Result<Remains> {
    let returned = event.funds.refunded_fen.checked_add(event.paid.lapsed_fen);
    let returned = returned.context(ErrorKind::Unverified, "adding up the refunds")?;
    let mut remains = Remains { to_transfer: book.returns(None, returned).due_fen, ..Remains::default() };
    match report.of_build(event.build) {
        Some(payouts) => {
            remains.unreleased = payout::unreleased(connected, payouts).await?;
            remains.returns_until = Some(payouts.mandate.terms().deadline_ms);
        }
        None if book.paid_by_hand().is_some() => {}
        None if matches!(book.way(), Some(Way::Through(_))) => remains.unreleased = event.funds.credited_fen,
        None => remains.to_pay_by_hand = event.funds.credited_fen,
    }
    Ok(remains)
}
