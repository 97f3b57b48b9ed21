//! Switches the active event to an amendment, or back, on any node.
//!
//! ```text
//!   check: the edition follows, its slots have not begun, carried ranges are free, two copies    changes nothing
//!     |
//!     v
//!   add its keys to the key list -> the event's record -> book the deposits                      each repeatable
//! ```
//! Invariant: the record is the only switch. It is written only if nothing that it replaces has been claimed.

pub mod switch;

use std::collections::BTreeMap;

use std::collections::BTreeSet;

use access::lifecycle::Change;
use access::records::{self, Versioned};
use admin::api::EventOutcome;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event::amendment::{AmendRequest, ReinstateRequest, can_carry, check_open, free_ranges, words};
use admin::event::copies;
use admin::security::{journal, keys};
use admin::text::title_of;
use kvsvr::api::Kv;
use payment::restored;
use ticket::amendment::Edition;
use ticket::control::{ClaimPlace, EventRecord, EventState};
use ticket::manifest::Manifest;
use ticket::succession;
use world::blocking::off_the_scheduler;
use world::{Clock, UnixMs};

use crate::context::AdminContext;
use crate::event::{format, record, steer};
use crate::payments::deposits;
use crate::payouts::balances::Switch;

/// Deposits that the journal's entry lists one by one.
const NOTED_DEPOSITS_MAX: usize = 10;

/// Carries out a request, unless the event is already as it asks. `Conflict` if the event changed meanwhile or
/// runs another edition, `Refused` if a check fails, `Unverified` if this node holds another manifest.
pub async fn amend(admin: &AdminContext, request: &AmendRequest) -> Result<EventOutcome> {
    let kv = &*admin.kv;
    let event = records::event(kv).await?.ok_or_else(OpError::no_active_event)?;
    let Versioned { record, revision } = event;
    if request.is_done(&record) {
        let warnings = if request.dry_run { Vec::new() } else { book(admin, &record).await };
        let report = record::report(admin).await?;
        return Ok(EventOutcome { report, changed: false, warnings });
    }
    check_not_held(kv, &record).await?;
    let (earlier, amended) = editions(admin, &record, request)?;
    if request.version != record.steering.version {
        return Err(record::changed_meanwhile());
    }
    let (from, to) = if request.undo { (&amended, &earlier) } else { (&earlier, &amended) };
    let decide = |now| match request.undo {
        true => switch::undone(&record, &earlier, &amended, now),
        false => switch::applied(&record, &earlier, (&amended, request.manifest), now),
    };
    let mut unclaimed = switch::replaced_places(from, to);
    decide(admin.clock.now())?;
    let reason = switch::justification(from, to, &request.reason)?;
    if !request.undo {
        unclaimed.extend(carried_places(kv, &record, &earlier, &amended, admin.clock.now()).await?);
    }
    let books = admin.bookkeeper();
    Box::pin(books.check(to, if request.undo { Switch::Undo } else { Switch::Forward })).await?;
    let roster = to.roster();
    let mut warnings = copies::judge(&copies::ask(&admin.connected(), &roster).await, &roster)?;
    if !request.dry_run {
        // Otherwise the deposits of the plan that goes might never be booked.
        Box::pin(books.follow(record.build)).await?;
        keys::extend(kv, record.build, to.key_count).await?;
    }
    // Asking the nodes takes time, in which a slot may have begun.
    let mut next = decide(admin.clock.now())?;
    if let Some(newest) = next.steering.amendments.last_mut().filter(|_| !request.undo) {
        newest.reason = reason;
    }
    let next = format::fit(next);
    if !request.dry_run {
        if !records::amend_event(kv, admin.node, revision, &next, unclaimed).await? {
            check_done_meanwhile(kv, request, revision).await?;
        }
        note(&record, &next, &amended);
        warnings.extend(book(admin, &next).await);
    }
    let report = record::report_after(admin, next, !request.dry_run).await?;
    Ok(EventOutcome { report, changed: !request.dry_run, warnings })
}

/// Refuses a new switch while the plan that it would change may be outdated.
async fn check_not_held(kv: &dyn Kv, event: &EventRecord) -> Result<()> {
    let is_restored = event.steering.restored_ms.is_some();
    if is_restored && restored::read(kv, event.build).await?.is_some_and(|restore| restore.holds_event()) {
        let message = "the cluster was restored, and may not know which slots and amendments have run: first run \
                       `hongbao money catch-up` with the newest build directory";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    Ok(())
}

/// Gives a restored event the plan that the lost cluster ran last. `Refused` once it has caught up, because it may
/// have issued packets since.
pub async fn reinstate(admin: &AdminContext, request: &ReinstateRequest) -> Result<EventOutcome> {
    let kv = &*admin.kv;
    let lost = &request.lost;
    let seen = records::event(kv).await?.ok_or_else(OpError::no_active_event)?;
    if request.is_done(&seen.record) {
        let warnings = book(admin, &seen.record).await;
        return Ok(EventOutcome { report: record::report(admin).await?, changed: false, warnings });
    }
    if request.version != seen.record.steering.version || lost.build != seen.record.build {
        return Err(record::changed_meanwhile());
    }
    let restore = restored::read(kv, lost.build).await?.filter(|restore| restore.holds_event());
    let restore = restore
        .context(ErrorKind::Refused, "only a restored event that has not caught up takes a lost plan")?;
    let (manifest, digest, _) = admin.manifest(lost.edition())?;
    if digest != lost.manifest {
        let message =
            format!("{} holds another manifest of that plan: repeat `hongbao deploy keys`", admin.node);
        return Err(OpError::new(ErrorKind::Unverified, message));
    }
    let decide = |event: &EventRecord| {
        switch::reinstated(event, lost, &manifest, restore.saved_ms, restore.restored_ms)
    };
    decide(&seen.record)?;
    let roster = manifest.roster();
    let mut warnings = copies::judge(&copies::ask(&admin.connected(), &roster).await, &roster)?;
    keys::extend(kv, lost.build, manifest.key_count).await?;
    if seen.record.state == EventState::Closed {
        warnings.push("the closed event is paused now: repeat `hongbao deploy close`".to_owned());
    }
    let Versioned { record: before, revision } = pause_if_closed(admin, seen).await?;
    let next = format::fit(decide(&before)?);
    if !records::amend_event(kv, admin.node, revision, &next, Vec::new()).await? {
        // Another node may have been a moment faster with the same request.
        let found = records::event(kv).await?.filter(|found| request.is_done(&found.record));
        found.ok_or_else(record::changed_meanwhile)?;
    }
    let plan = format!("plan: {} -> {}", before.edition(), next.edition());
    journal::note([plan].into_iter().chain(steer::differences(&before, &next, admin.clock.now())));
    if switch::is_steered(&before) {
        let check = "check `hongbao rules show` and `hongbao slot list`";
        warnings.push(format!("the event keeps its rules, but later slots have their lost times: {check}"));
    }
    warnings.extend(book(admin, &next).await);
    Ok(EventOutcome { report: record::report_after(admin, next, true).await?, changed: true, warnings })
}

/// Turns a closed event into a paused one, because the store switches no other.
async fn pause_if_closed(
    admin: &AdminContext,
    seen: Versioned<EventRecord>,
) -> Result<Versioned<EventRecord>> {
    if seen.record.state != EventState::Closed {
        return Ok(seen);
    }
    let kv = &*admin.kv;
    let mut paused = EventRecord { state: EventState::Paused, opens_until_ms: None, ..seen.record.clone() };
    paused.steering.version += 1;
    paused.steering.operations.push("reinstatement".to_owned());
    records::change_event(kv, admin.node, (Change::Steer, admin.clock.now()), Some(seen.revision), &paused)
        .await?;
    records::event(kv).await?.filter(|found| found.record == paused).ok_or_else(record::changed_meanwhile)
}

/// Loads the edition before the amendment and the amendment, and checks that the event runs the right one.
fn editions(
    admin: &AdminContext,
    record: &EventRecord,
    request: &AmendRequest,
) -> Result<(Manifest, Manifest)> {
    let event = title_of(record);
    let id = request.amendment;
    ErrorKind::Refused.unless(record.build == request.build, || {
        format!("the active event {event} runs build {}, not {}", record.build, request.build)
    })?;
    check_open(record)?;
    let (amended, digest, _) = off_the_scheduler(|| admin.manifest(request.edition()))?;
    ErrorKind::Unverified.unless(digest == request.manifest, || {
        format!("{} holds another manifest of amendment {id}: repeat `hongbao deploy keys`", admin.node)
    })?;
    let previous = amended.amendments.iter().rev().nth(1).map(|previous| previous.id);
    let earlier = Edition { build: record.build, amendment: previous };
    let expected = if request.undo { request.edition() } else { earlier };
    ErrorKind::Conflict.unless(record.edition() == expected, || match request.undo {
        true => format!("amendment {id} is not the newest one in force, and only that can be taken back"),
        false => format!(
            "amendment {id} does not follow the plan that event {event} runs now: repeat `hongbao plan amend` \
             with the directory in force"
        ),
    })?;
    let (earlier, earlier_digest, _) = off_the_scheduler(|| admin.manifest(earlier))?;
    let in_force = if request.undo { digest } else { earlier_digest };
    let follows = succession::check(&earlier, earlier_digest, &amended);
    follows.context(ErrorKind::Unverified, format_args!("amendment {id} is invalid"))?;
    if !request.undo {
        let funded: BTreeMap<_, _> =
            earlier.batches.iter().map(|batch| (batch.batch, batch.amount_fen)).collect();
        let grown = amended.batches.iter().filter(|batch| funded.get(&batch.batch) < Some(&batch.amount_fen));
        super::samples::check_none(&admin.cluster, grown)?;
    }
    ErrorKind::Unverified.unless(in_force == record.manifest, || {
        format!(
            "{} holds another manifest than event {event} names: repeat `hongbao deploy keys`",
            admin.node
        )
    })?;
    Ok((earlier, amended))
}

/// Checks that the ranges which an amendment carries over are free, and returns their places.
async fn carried_places(
    kv: &dyn Kv,
    record: &EventRecord,
    earlier: &Manifest,
    amended: &Manifest,
    now: UnixMs,
) -> Result<Vec<ClaimPlace>> {
    let roster = earlier.roster();
    let carried = amended.amendment().map_or(&[][..], |amendment| &amendment.carried);
    let mut places = Vec::new();
    for slot in switch::spent_slots(amended) {
        let free = free_ranges(kv, &roster, slot).await?;
        let files = carried.iter().filter(|it| roster.file(it.file).is_some_and(|file| file.slot == slot));
        for (file, range) in files.flat_map(|it| it.ranges.iter().map(|range| (it.file, range))) {
            let is_free = free.get(&file).is_some_and(|ranges| ranges.contains(range));
            ErrorKind::Refused.unless(is_free && can_carry(record, slot, now), || {
                let id = roster.slot(slot).map_or("", |slot| &slot.id);
                format!("slot {id} has run again since its rest was counted: repeat `hongbao plan amend`")
            })?;
            places.push(ClaimPlace { slot, file, from: range.from, generation: range.generation });
        }
    }
    Ok(places)
}

/// Explains why the store did not switch, unless another node was a moment faster with the same request.
async fn check_done_meanwhile(kv: &dyn Kv, request: &AmendRequest, revision: i64) -> Result<()> {
    match records::event(kv).await? {
        Some(seen) if request.is_done(&seen.record) => Ok(()),
        Some(seen) if seen.revision == revision => Err(OpError::new(
            ErrorKind::Refused,
            "a node has begun to issue packets that this would replace; nothing was changed. Plan a new \
             amendment with `hongbao plan amend`",
        )),
        _ => Err(record::changed_meanwhile()),
    }
}

fn note(before: &EventRecord, after: &EventRecord, amended: &Manifest) {
    let [was, is] = [before, after].map(EventRecord::edition);
    tracing::warn!(event = %after.event, %was, %is, "the event's plan was switched");
    let mut lines = vec![format!("plan: {was} -> {is}")];
    if let Some(amendment) = amended.amendment().filter(|_| is == amended.edition()) {
        let deposits = &amendment.changes.deposits;
        let sponsors: BTreeSet<u32> = amendment.changes.packets.iter().map(|it| it.sponsor_id).collect();
        lines.extend(deposits.iter().take(NOTED_DEPOSITS_MAX).map(words::deposit));
        lines.push(format!(
            "{} deposits in all; the packets of {} sponsors change",
            deposits.len(),
            sponsors.len()
        ));
    }
    lines.push(format!("version: {} -> {}", before.steering.version, after.steering.version));
    journal::note(lines);
}

/// Books the deposits. A failure is only a warning, because the control nodes keep trying.
pub(super) async fn book(admin: &AdminContext, event: &EventRecord) -> Vec<String> {
    let booked = Box::pin(deposits::book_all(&*admin.kv, &admin.store, event, admin.clock.now())).await;
    let warning = |error| format!("the deposits are not booked yet, and the nodes keep trying: {error}");
    booked.err().map(warning).into_iter().collect()
}
