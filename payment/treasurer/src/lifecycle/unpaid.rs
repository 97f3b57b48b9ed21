//! Reads the money of a closed event that has not reached its owner yet, from which the next command follows.

use admin::api::history::{EventSummary, Stage};
use admin::connection::Connected;
use admin::error::{ErrorKind, Result};
use admin::money::balances::due_to_sponsors;
use admin::money::payout::{self, PayoutsReport};
use kvsvr::api::Kv;
use payment::cash::Way;
use payment::cash::by_hand::total;
use payment::payout::settings::Settings;
use payment::{restored, unchecked};
use ticket::id::BuildId;

use super::next::Remains;
use super::wait::{Unpaid, Wait};
use crate::build::BuildDir;
use crate::payout::bank_files::has_unsent_orders;
use crate::payout::overdue::Overdue;
use crate::{by_hand, cash};

/// Reads what an event's payouts wait for, and what is left to do after its refund. `directory` has the entries of
/// the cash book that a restore has lost.
pub async fn open_money(
    connected: &Connected,
    kv: &dyn Kv,
    event: &EventSummary,
    directory: Option<&BuildDir>,
) -> Result<(Option<Wait>, Remains)> {
    if !matches!(event.state, Stage::Closed | Stage::Refunded) {
        return Ok((None, Remains::default()));
    }
    let report = payout::report(connected).await?;
    let wait = read(connected, kv, &report, event.build, directory).await?;
    let Some(directory) = directory.filter(|_| event.state == Stage::Refunded) else {
        return Ok((wait, Remains::unknown(event)));
    };
    Ok((wait, remains(connected, kv, &report, event, directory).await?))
}

/// Reads what a build's payouts wait for; `None` if nothing that was released is unpaid.
pub(super) async fn read(
    connected: &Connected,
    kv: &dyn Kv,
    report: &PayoutsReport,
    build: BuildId,
    directory: Option<&BuildDir>,
) -> Result<Option<Wait>> {
    let Some(payouts) = report.of_build(build) else { return Ok(None) };
    let overdue = match Overdue::read(kv, payouts, connected.cluster.payout.as_ref(), report.now_ms).await {
        // Not every role may read purses.
        Err(error) if error.kind == ErrorKind::Denied => Overdue::default(),
        overdue => overdue?,
    };
    let identity = connected.cluster.payout.as_ref().and_then(Settings::identity);
    // Another wallet or merchant is as good as none.
    let backend = report.backend.filter(|_| {
        identity.is_none() || payouts.mandate.terms().check_identity(identity.as_deref()).is_ok()
    });
    let mut wait = Wait::of_payouts(payouts, overdue, backend, report.now_ms);
    if let Some(Wait::Payouts { cause: cause @ Unpaid::BankAnswer, .. }) = &mut wait {
        match has_unsent_orders(kv, build, directory).await {
            Ok(true) => *cause = Unpaid::Export,
            Err(error) if error.kind != ErrorKind::Denied => return Err(error),
            _ => {}
        }
    }
    if let Some(Wait::Payouts {
        cause: cause @ (Unpaid::Export | Unpaid::Extension(_) | Unpaid::Lapse), ..
    }) = &mut wait
        && restored::read(kv, build).await?.is_some_and(|restored| restored.awaits_back_end())
    {
        *cause = Unpaid::CatchUp;
    }
    if let Some(Wait::Payouts { cause: cause @ (Unpaid::Export | Unpaid::Lapse), .. }) = &mut wait
        && unchecked::read(kv, build).await?.is_some()
    {
        *cause = Unpaid::Check;
    }
    Ok(wait)
}

/// Reads what is left to do for a refunded event.
pub async fn remains(
    connected: &Connected,
    kv: &dyn Kv,
    report: &PayoutsReport,
    event: &EventSummary,
    directory: &BuildDir,
) -> Result<Remains> {
    let book = cash::read(kv, directory).await?;
    let totals = [event.funds.credited_fen, event.funds.refunded_fen, event.paid.lapsed_fen];
    let to_transfer = due_to_sponsors(kv, event.build, totals, &book).await?;
    let unchecked = unchecked::read(kv, event.build).await?;
    let mut remains = Remains { to_transfer, unchecked, ..Remains::default() };
    match report.of_build(event.build) {
        Some(payouts) => {
            remains.unreleased = payout::unreleased(connected, payouts).await?;
            remains.returns_until = Some(book.returns_until(payouts.mandate.terms().deadline_ms));
        }
        None if matches!(book.way(), Some(Way::Through(_))) => remains.unreleased = event.funds.credited_fen,
        None => {
            remains.to_pay_by_hand = book.to_pay_by_hand(event.funds.credited_fen);
            remains.open_list = book.open_hand_list().map(|list| list.number);
            let held = book.holding_list().map(|list| total(&list.held_fen));
            remains.held_by_hand = held.zip(by_hand::deadline(&book));
        }
    }
    Ok(remains)
}
