//! Deletes an event for treasurers (docs/design/archives.md).
//!
//! ```text
//!   endpoint                 control nodes                     every node
//!   the deletion record  ->  erase books, queue and records -> delete files, shorten logs, compact
//! ```
//! The endpoint writes one record. All else follows from that record, on every node by itself (`janitor`).
//!
//! Invariant: the record is written once, and only for an event that meets the conditions of `admin::money::deletion`.

pub(crate) mod command;
pub(crate) mod janitor;

use admin::error::Result;
use admin::money::deletion::{BALANCE, DAILY_LIMIT, Deletable, DeleteOutcome, DeleteRequest, RETURNS};
use admin::security::journal;
use kvsvr::api::Kv;
use payment::archive::Summary;
use payment::cash::{CashBook, by_hand};
use payment::deletion::{self, DeletionRecord, Totals};
use ticket::control::FORMAT;
use ticket::id::BuildId;
use world::{NodeId, UnixMs};

use self::command::Step;
use crate::payouts::balances::Bookkeeper;

/// Returns what a second treasurer has to approve; `None` if the event is already deleted.
pub(crate) async fn sentence(
    kv: &dyn Kv,
    build: BuildId,
    request: &DeleteRequest,
    now: UnixMs,
) -> Result<Option<String>> {
    let Some(Deletable { summary, unreleased }) = judge(kv, build, request, now).await? else {
        return Ok(None);
    };
    let Totals { credited, refunded, .. } = summary.totals;
    let mut sentence = format!(
        "delete event {} (build {build}) for good, with {credited} yuan credited and {refunded} yuan refunded; \
         its only record will be archive {}",
        summary.event,
        request.archive.id()
    );
    if !unreleased.is_zero() {
        sentence.push_str(&format!(", although {unreleased} yuan were never released for payment"));
    }
    if !summary.findings.is_empty() {
        sentence.push_str(&format!(", in spite of these findings: {}", summary.findings.join(", ")));
    }
    if request.accept.contains(DAILY_LIMIT) {
        sentence.push_str("; its payments of today will no longer count against users' daily limit");
    }
    if request.accept.contains(BALANCE) {
        sentence.push_str("; what is due to its sponsors stays their balance");
    }
    if request.accept.contains(RETURNS) {
        sentence.push_str("; a payment that comes back can no longer be booked");
    }
    Ok(Some(sentence))
}

/// Checks a request; `None` if the event is already deleted.
pub(crate) async fn judge(
    kv: &dyn Kv,
    build: BuildId,
    request: &DeleteRequest,
    now: UnixMs,
) -> Result<Option<Deletable>> {
    let checked = request.check(kv, build, now).await;
    // Afterwards, because another node may have deleted the event while it was checked.
    if deletion::read(kv, build).await?.is_some() {
        return Ok(None);
    }
    checked.map(Some)
}

/// Writes the deletion record of a build, unless it has one.
pub(crate) async fn delete(
    (books, node): (Bookkeeper<'_>, NodeId),
    build: BuildId,
    request: &DeleteRequest,
    by: &str,
) -> Result<DeleteOutcome> {
    let Bookkeeper { kv, now, .. } = books;
    let Some(Deletable { summary, .. }) = judge(kv, build, request, now).await? else {
        return Ok(DeleteOutcome { changed: false });
    };
    // The balances outlast the books from which they follow.
    if request.accept.contains(BALANCE) {
        books.follow(build).await?;
    }
    let Summary { event, mut totals, settled, .. } = summary;
    let cash = CashBook::read(kv, build).await?;
    if let Some(paid) = cash.paid_by_hand() {
        totals = Totals { paid, lapsed: by_hand::total(cash.lapsed_by_hand()), ..totals };
    }
    let archive = request.archive.id();
    let change = format!("event {event} (build {build}): ended -> deleted, with archive {archive}");
    let by = by.to_owned();
    let record = DeletionRecord { format: FORMAT, build, event, archive, by, at_ms: now, totals, settled };
    let record = serde_json::to_string(&record).expect("a record is always valid JSON");
    command::send(kv, node, build, Step::Begin { record }).await?;
    tracing::warn!(%build, %archive, "the event is deleted");
    journal::note([change]);
    Ok(DeleteOutcome { changed: true })
}
