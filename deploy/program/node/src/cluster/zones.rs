//! Runs a zone operation on any node: gathers a view, lets [`admin::cluster::failover`] decide, and commits.
//!
//! Invariant: the write is conditional on the revision of every zone record that the decision used. If one
//! has changed, nothing is written and the operator must look again. The conditions hold only once, so the
//! write can be retried while its outcome is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use access::records::{self, RecordError, Versioned, unchanged};
use admin::api::{NodeReport, ZoneHealth, ZoneOutcome, ZoneReport, ZoneRequest, ZonesReport};
use admin::cluster::failover::{Guard, NodeView, Operation, View, decide};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::journal;
use kvsvr::api::{Kv, TxnOutcome};
use ticket::control::{self, ZoneRecord, ZoneState};
use tokio::time::Instant;
use world::{Clock, NodeId, ZoneId};

use crate::context::AdminContext;
use crate::event::slots::{self, Answering};
use crate::health::survey::{ask_nodes, judge_zones};

/// Timeout for one read. The KV client spends up to a second of it on a stalled node.
const READ_WITHIN: Duration = Duration::from_millis(2_500);
/// Time for the other zones to elect leaders after a loss. Meanwhile they say that they do not serve.
const HEALTHY_WITHIN: Duration = Duration::from_millis(2_500);
/// Time in which the store answers a node that hears the quorum.
const HEARS_WITHIN: Duration = Duration::from_millis(300);
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(150);

pub async fn zones(admin: &AdminContext) -> Result<ZonesReport> {
    let (found, nodes) = tokio::join!(read_zones(&*admin.kv), ask_nodes(admin));
    let health = judge_zones(admin, &nodes);
    let found = found?;
    let answering = nodes.iter().filter(|(_, report)| report.is_some()).map(|(node, _)| node);
    check_hears_others(admin.node, answering)?;
    let zones = found.into_iter().map(|(zone, Versioned { record, .. })| {
        let here: Vec<NodeId> = nodes.keys().copied().filter(|node| node.zone() == zone).collect();
        let answers: Vec<&NodeReport> = here.iter().filter_map(|node| nodes[node].as_ref()).collect();
        let drained = !answers.is_empty() && answers.iter().all(|report| report.drained);
        let judgement = health.get(&zone).cloned();
        let serving = judgement.as_ref().is_some_and(|judgement| judgement.health == ZoneHealth::Serving);
        ZoneReport {
            zone,
            state: state_name(&record).to_owned(),
            steps_in: record.steps_in,
            epoch: record.epoch,
            reason: record.reason,
            at_ms: record.at_ms,
            serving,
            drained,
            nodes: here,
            judgement,
        }
    });
    Ok(ZonesReport { zones: zones.collect() })
}

/// Leaves the judgement to another node if no other zone has reported in time. The quorum has answered, so the
/// trouble lies with this node's zone.
fn check_hears_others<'a>(own: NodeId, answering: impl IntoIterator<Item = &'a NodeId>) -> Result<()> {
    ErrorKind::Unavailable.unless(answering.into_iter().any(|node| node.zone() != own.zone()), || {
        format!("{own} gets no report from another zone in time, so it cannot judge the zones")
    })
}

/// Fails a zone over or restores it. `Refused` if a safety check fails, `Conflict` if a zone record changed
/// meanwhile, `Unavailable` without a quorum.
pub async fn operate(
    admin: &AdminContext,
    zone: ZoneId,
    wanted: ZoneState,
    request: &ZoneRequest,
) -> Result<ZoneOutcome> {
    let started = Instant::now();
    let (view, answering, operation) = loop {
        let (view, answering) = gather(admin, zone).await?;
        match decide(&view, zone, request, wanted) {
            Ok(operation) => break (view, answering, operation),
            // The others may be electing leaders.
            Err(Guard::TooFewHealthy { .. }) if started.elapsed() < HEALTHY_WITHIN => {
                tokio::time::sleep(LOOK_AGAIN_AFTER).await;
            }
            Err(guard) => {
                check_hears_others(admin.node, view.nodes.keys())?;
                return Err(guard.into());
            }
        }
    };
    let record = if request.dry_run || operation.is_done {
        operation.record.clone()
    } else {
        let record = commit(&*admin.kv, &operation).await?;
        tracing::warn!(
            %zone,
            state = state_name(&record),
            epoch = %record.epoch,
            reason = %request.reason,
            "an operator changed the state of a zone"
        );
        let before = view.zones.get(&zone).map_or("none", |seen| state_name(&seen.record));
        let after = state_name(&record);
        journal::note([format!("zone {zone}: {before} -> {after}, epoch {}", record.epoch)]);
        record
    };
    let ours = request.operation.is_some() && request.operation.as_ref() == record.operations.last();
    Ok(ZoneOutcome {
        zone,
        state: state_name(&record).to_owned(),
        epoch: record.epoch,
        changed: !request.dry_run && (!operation.is_done || ours),
        frozen_packets: frozen(admin, &view, &answering, zone).await,
        nodes_down: view.health.get(&zone).map(|own| own.nodes_down.clone()).unwrap_or_default(),
        warnings: operation.warnings,
        record: (!request.dry_run).then_some(record),
        not_told: Vec::new(),
    })
}

/// Takes the record of this node's zone from a command. A node that hears the quorum takes the stored one instead.
pub(crate) async fn take_record(admin: &AdminContext, zone: ZoneId, carried: ZoneRecord) -> Result<bool> {
    if zone != admin.node.zone() {
        return Err(OpError::new(ErrorKind::Invalid, format!("{} is not in zone {zone}", admin.node)));
    }
    let asked = admin.clock.uptime();
    let key = control::zone_key(zone);
    match tokio::time::timeout(HEARS_WITHIN, records::get::<ZoneRecord>(&*admin.kv, &key)).await {
        Ok(Ok(Some(stored))) => admin.own_zone.stored(stored.record, asked),
        _ => admin.own_zone.carried(carried, asked),
    }
    Ok(true)
}

/// Packets of the running slot that only the zone's silent nodes could issue; `None` if unknown.
async fn frozen(admin: &AdminContext, view: &View, answering: &Answering, zone: ZoneId) -> Option<u64> {
    let Some(event) = &view.event else { return Some(0) };
    let Some(running) = event.running(admin.clock.now()) else { return Some(0) };
    let read = slots::report((&*admin.kv, &admin.tally), view.roster.as_ref()?, answering);
    let slots = tokio::time::timeout(READ_WITHIN, read).await.ok()?.ok()?;
    let figures = slots.iter().find(|slot| slot.slot == running.slot).and_then(|slot| slot.zones.get(&zone));
    Some(figures.map_or(0, |figures| figures.frozen))
}

async fn gather(admin: &AdminContext, zone: ZoneId) -> Result<(View, Answering)> {
    let kv = &*admin.kv;
    let (zones, event, nodes) = tokio::join!(read_zones(kv), in_time(records::event(kv)), ask_nodes(admin));
    let zones = zones?;
    let event = event?.map(|event| event.record);
    let answering = slots::answering(&nodes);
    let health = judge_zones(admin, &nodes);
    // Without an event no file is at stake.
    let roster = match event.as_ref().map(|event| admin.roster(event.edition())).transpose() {
        // This node may have missed a push. That must not hold up the failover of a lost zone.
        Err(_) if health.get(&zone).is_some_and(|own| own.health == ZoneHealth::Lost) => None,
        roster => roster?,
    };
    let view = |NodeReport { waiting_for, verified, .. }| NodeView { waiting_for, verified };
    let nodes = nodes.into_iter().filter_map(|(node, report)| Some((node, view(report?))));
    Ok((View { zones, event, roster, health, nodes: nodes.collect(), now: admin.clock.now() }, answering))
}

async fn in_time<T>(read: impl Future<Output = Result<T, RecordError>>) -> Result<T> {
    let late = |_| {
        let message = format!("KvSvr did not answer within {} ms", READ_WITHIN.as_millis());
        OpError::new(ErrorKind::Unavailable, message)
    };
    Ok(tokio::time::timeout(READ_WITHIN, read).await.map_err(late)??)
}

pub async fn read_zones(kv: &dyn Kv) -> Result<BTreeMap<ZoneId, Versioned<ZoneRecord>>> {
    in_time(records::range(kv, control::ZONE_PREFIX)).await
}

/// Writes the zone's record, unless any zone's record has changed since the decision. Returns the stored
/// record, which another node may have written for the same command. `Conflict` if a record has changed,
/// `Unavailable` without a quorum.
pub async fn commit(kv: &dyn Kv, operation: &Operation) -> Result<ZoneRecord> {
    let zones = operation.unchanged.iter();
    let compares = zones.map(|(zone, revision)| unchanged(control::zone_key(*zone), Some(*revision)));
    let put = records::put(control::zone_key(operation.zone), &operation.record);
    let outcome = records::write(kv, compares.collect(), vec![put]).await?;
    if outcome.succeeded { Ok(operation.record.clone()) } else { standing(&outcome, operation) }
}

/// The zone's record as an unsuccessful write found it, when it is the one that was to be written.
fn standing(outcome: &TxnOutcome, operation: &Operation) -> Result<ZoneRecord> {
    let at = operation.unchanged.keys().position(|zone| *zone == operation.zone);
    let pair = at.and_then(|at| outcome.found.get(at)).and_then(Option::as_ref);
    let key = control::zone_key(operation.zone);
    let found = pair.and_then(|pair| control::decode::<ZoneRecord>(&key, &pair.value).ok());
    let ours = |found: &ZoneRecord| {
        let name = found.operations.last();
        let same = (found.state, found.epoch) == (operation.record.state, operation.record.epoch);
        *found == operation.record || (same && name.is_some() && name == operation.record.operations.last())
    };
    let late = "another zone operation ran at the same time: check `hongbao zone list` and try again";
    found.filter(ours).context(ErrorKind::Conflict, late)
}

fn state_name(record: &ZoneRecord) -> &'static str {
    if record.is_failed_over() { "failed" } else { "active" }
}
