//! Reads and changes the active event's record in KvSvr. A past event can only be closed anew, or ended.
//!
//! Invariant: every change is conditional on what was read, names the intended event, and records the id of
//! its command.

use access::lifecycle::Change;
use access::records::{self, Versioned};
use admin::api::{EventOutcome, EventReport, EventRequest, PageFigures, Step};
use admin::error::{ErrorKind, OpError, Result};
use admin::money::restored::{check_checked, check_may_resume};
use admin::security::journal;
use admin::text::title_of;
use kvsvr::api::Kv;
use ticket::control::EventRecord;
use ticket::edition::Edition;
use ticket::manifest::{ConsolationEntry, Roster};
use ticket::rules::Rules;
use world::{Clock, NodeId, UnixMs};

use crate::context::AdminContext;
use crate::event::{slots, steer};
use crate::health::survey::ask_nodes;

/// Commands whose names an event keeps. A sending that is later than that is refused.
const OPERATIONS_KEPT: usize = 8;

pub async fn report(admin: &AdminContext) -> Result<EventReport> {
    let now_ms = admin.clock.now();
    let Some(Versioned { record: event, .. }) = records::event(&*admin.kv).await? else {
        return Ok(EventReport {
            event: None,
            slots: Vec::new(),
            pages: Vec::new(),
            silent: Vec::new(),
            now_ms,
        });
    };
    let roster = admin.roster(event.edition())?;
    let nodes = ask_nodes(admin).await;
    let slots = slots::report((&*admin.kv, &admin.tally), &roster, &slots::answering(&nodes)).await?;
    let pages = exposures(&*admin.kv, &roster, event.steering.rules.at(now_ms)).await?;
    let silent = nodes.iter().filter(|(_, report)| report.is_none()).map(|(node, _)| *node).collect();
    Ok(EventReport { event: Some(event), slots, pages, silent, now_ms })
}

/// Reports on an event after a step. If that fails after the event was `changed`, the error is `Unknown`.
pub(crate) async fn report_after(
    admin: &AdminContext,
    event: EventRecord,
    changed: bool,
) -> Result<EventReport> {
    match report(admin).await {
        Ok(mut report) => {
            // The figures are the active event's.
            if report.event.as_ref().is_some_and(|active| active.build != event.build) {
                report.slots.clear();
                report.pages.clear();
            }
            Ok(EventReport { event: Some(event), ..report })
        }
        Err(error) if changed => Err(error.with_kind(ErrorKind::Unknown)),
        Err(error) => Err(error),
    }
}

pub(crate) async fn exposures(kv: &dyn Kv, roster: &Roster, rules: &Rules) -> Result<Vec<PageFigures>> {
    let totals = access::exposures::totals(kv, roster.build).await?;
    let figures = |entry: &ConsolationEntry| {
        let sponsor = roster.pages.iter().find(|batch| Some(batch.sponsor_id) == entry.sponsor_id);
        let page = entry.page.clone();
        let promised = rules.exposures_max(&entry.page, entry.exposures_max);
        let shown = totals.of(&page);
        PageFigures { page, sponsor: sponsor.map(|batch| batch.sponsor.clone()), promised, shown }
    };
    Ok(roster.consolations.iter().map(figures).collect())
}

/// Applies a step to the active event, and reports on it. Fails as [`take`] does, and with `NotFound` for a
/// quota of an unknown zone or node.
pub async fn change(admin: &AdminContext, request: &EventRequest) -> Result<EventOutcome> {
    if let Step::SetRules { rules, .. } | Step::PlanRules { rules, .. } = &request.step {
        for place in rules.keys().filter_map(|key| key.strip_prefix("quota_per_s.")) {
            place.parse().map_or(Ok(()), |zone| admin.cluster.check_zone(zone))?;
            place.parse().map_or(Ok(()), |node| admin.nodes.cluster().node(node).map(drop))?;
        }
    }
    let (event, changed) =
        take(&*admin.kv, admin.node, request, |build| admin.roster(build), admin.clock.now()).await?;
    let report = report_after(admin, event, changed).await?;
    Ok(EventOutcome { report, changed, warnings: Vec::new() })
}

/// Applies a step to the active event. Returns the event, and whether it changed; a step with no effect
/// succeeds. `Invalid` for an invalid rule or time, `NotFound` if no event is active, `Conflict` if it
/// changed meanwhile, `Refused` if another event is active or the step is not possible now.
pub async fn take(
    kv: &dyn Kv,
    node: NodeId,
    request: &EventRequest,
    roster: impl FnOnce(Edition) -> Result<Roster>,
    now: UnixMs,
) -> Result<(EventRecord, bool)> {
    let Versioned { record, revision } = meant(kv, request).await?;
    ErrorKind::Refused.unless(request.event == record.event, || {
        format!("event {} is active, not event {}; nothing was changed", title_of(&record), request.event)
    })?;
    if let Some(meant) = request.build.filter(|meant| *meant != record.build) {
        let message =
            format!("the active event runs build {}, not {meant}; nothing was changed", record.build);
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    if request.version != record.steering.version {
        if !was_taken(&record, request) {
            return Err(other_version(record.steering.version, request.version));
        }
        return Ok((record, true));
    }
    match request.step {
        Step::Resume => check_may_resume(kv, &record).await?,
        Step::End => check_checked(kv, record.build).await?,
        _ => {}
    }
    let roster = roster(record.edition())?;
    let claimed_ppb = match &request.step {
        Step::MoveSlot { slot, .. } => slots::claimed_ppb(kv, &roster, slot).await?,
        _ => 0,
    };
    let mut next = steer::after(&record, &request.step, &roster, claimed_ppb, now)?;
    let what = steer::differences(&record, &next, now);
    // Sentences have whole seconds.
    let is_same = what.is_empty() && next.slots == record.slots;
    if is_same || request.dry_run {
        return Ok((next, false));
    }
    let steering = &mut next.steering;
    steering.version += 1;
    steering.operations.push(request.operation.clone());
    let surplus = steering.operations.len().saturating_sub(OPERATIONS_KEPT);
    steering.operations.drain(..surplus);
    let change = match request.step {
        Step::Close { .. } => Change::Close,
        Step::End => Change::End,
        _ => Change::Steer,
    };
    if records::change_event(kv, node, (change, now), Some(revision), &next).await? {
        let changes = what.join("; ");
        tracing::warn!(
            event = %next.event,
            version = next.steering.version,
            changes,
            "the event was changed"
        );
        journal::note(
            what.into_iter().chain([format!("version: {} -> {}", request.version, next.steering.version)]),
        );
        return Ok((next, true));
    }
    // Another node may have been a moment faster with the same request.
    match records::event_of(kv, record.build).await? {
        Some(seen) if was_taken(&seen.record, request) => Ok((seen.record, true)),
        _ => Err(changed_meanwhile()),
    }
}

/// Returns the event that a request is judged by. That is the active one, unless the request closes or ends
/// the build of a past one. `NotFound` if no event is active.
pub(crate) async fn meant(kv: &dyn Kv, request: &EventRequest) -> Result<Versioned<EventRecord>> {
    let winds_up = matches!(request.step, Step::Close { .. } | Step::End);
    if let Some(build) = request.build.filter(|_| winds_up)
        && let Some(event) = records::event_of(kv, build).await?
    {
        return Ok(event);
    }
    records::event(kv).await?.ok_or_else(OpError::no_active_event)
}

/// True if the change that followed the version that the request names is the request's own: it was sent to
/// several nodes, and another one was first.
fn was_taken(record: &EventRecord, request: &EventRequest) -> bool {
    let later = record.steering.version.checked_sub(request.version.saturating_add(1));
    let later = later.and_then(|later| usize::try_from(later).ok());
    let taken = later.and_then(|later| record.steering.operations.iter().rev().nth(later));
    !request.operation.is_empty() && taken == Some(&request.operation)
}

fn other_version(has: u64, named: u64) -> OpError {
    let conflict = changed_meanwhile();
    let message = format!("{conflict} (the event has version {has}, not {named})");
    conflict.with_message(message)
}

pub(crate) fn changed_meanwhile() -> OpError {
    let message = "another command changed the event meanwhile: check `hongbao rules history` and try again";
    OpError::contended(message)
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;
    use ticket::control::EventState;

    use super::*;
    use crate::event::steer::tests::{event, roster};

    /// `pause` was sent to a node that stalled and then carried out by another; `resume` followed.
    #[tokio::test]
    async fn a_request_that_arrives_after_later_ones_changes_nothing() {
        let kv = LocalKv::with_system(access::ownership::OWNERSHIP);
        let node = "a1".parse().expect("a node");
        let record = event(EventState::Open, None);
        let written = records::change_event(&kv, node, (Change::Activate, UnixMs(0)), None, &record).await;
        assert_eq!(written, Ok(true));
        let send = async |step, version, operation: &str| {
            let request =
                EventRequest { version, operation: operation.to_owned(), ..EventRequest::new(&record, step) };
            take(&kv, node, &request, |_| Ok(roster()), UnixMs(120)).await.map(|(event, _)| event.state)
        };
        let pause = Step::Pause { ttl_ms: None };
        for _ in 0..2 {
            assert_eq!(
                send(pause.clone(), 0, "one").await.expect("paused, and then told so"),
                EventState::Paused
            );
        }
        assert_eq!(send(pause.clone(), 0, "two").await.expect_err("another's").kind, ErrorKind::Conflict);
        assert_eq!(send(Step::Resume, 1, "three").await.expect("resumed"), EventState::Open);
        assert_eq!(send(pause.clone(), 1, "four").await.expect_err("too late").kind, ErrorKind::Conflict);
        assert_eq!(send(pause, 0, "one").await.expect("told how things stand"), EventState::Open);
    }
}
