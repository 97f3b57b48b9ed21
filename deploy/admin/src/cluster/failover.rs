//! Decides whether a zone can safely be failed over or restored, and what to write. Pure.
//!
//! The nodes of a failed zone keep what they claimed and claim nothing more. The other zones claim the
//! packets that fall due.
//!
//! Invariant: at most one zone is failed over at a time; nothing here ever moves a claim.

use std::collections::BTreeMap;

use access::records::Versioned;
use ticket::control::{EventRecord, FORMAT, SlotWindow, ZoneRecord, ZoneState};
use ticket::id::FileNo;
use ticket::manifest::Roster;
use world::{NodeId, UnixMs, ZoneId};

use crate::api::ZoneRequest;
use crate::error::{ErrorKind, OpError};

/// Number of operation ids that a zone's record keeps. An older retry is treated as a new command.
const OPERATIONS_KEPT: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    /// True if the node answered and serves, and its disk votes in every group.
    pub serving: bool,
    pub waiting_for: Option<String>,
    pub verified: Vec<FileNo>,
}

#[derive(Clone, Debug)]
pub struct View {
    pub zones: BTreeMap<ZoneId, Versioned<ZoneRecord>>,
    pub event: Option<EventRecord>,
    pub roster: Option<Roster>,
    pub nodes: BTreeMap<NodeId, NodeView>,
    pub now: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub zone: ZoneId,
    pub record: ZoneRecord,
    /// Revisions of all zone records; the write is void if one changed.
    pub unchanged: BTreeMap<ZoneId, i64>,
    /// True if the zone is already in the wanted state; `record` is then its current record.
    pub is_done: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Guard {
    #[error("there is no zone {0}")]
    UnknownZone(ZoneId),
    #[error(
        "zone {0} is serving, so a failover would only keep packets from its users; add --force to do it \
         anyway"
    )]
    Serves(ZoneId),
    #[error("zone {open} is already failed over, and only one zone can be at a time; restore {open} first")]
    AnotherOpen { open: ZoneId },
    /// A delayed retry of a command that ran before other operations on the zone.
    #[error("this command already ran, and another has changed zone {0} since; nothing was changed")]
    Superseded(ZoneId),
    #[error("cannot fail zone {zone} over: both other zones must serve, and only {healthy} of them do{why}")]
    TooFewHealthy { zone: ZoneId, healthy: usize, why: String },
    #[error(
        "{missing} files of slot {slot} are not verified on the nodes that would take them over (first: \
         file {file} on {node}); repeat `hongbao deploy push`"
    )]
    CopiesUnverified { slot: String, missing: usize, file: FileNo, node: NodeId },
    #[error(
        "zone {zone} does not serve yet: start its nodes and wait until `hongbao status` shows them \
         serving{why}"
    )]
    NotServing { zone: ZoneId, why: String },
}

impl From<Guard> for OpError {
    fn from(guard: Guard) -> OpError {
        let kind = match guard {
            Guard::UnknownZone(_) => ErrorKind::NotFound,
            Guard::Superseded(_) => ErrorKind::Conflict,
            _ => ErrorKind::Refused,
        };
        OpError::new(kind, guard.to_string())
    }
}

/// Decides whether a zone may enter the `wanted` state, and returns the record to write.
pub fn decide(
    view: &View,
    zone: ZoneId,
    request: &ZoneRequest,
    wanted: ZoneState,
) -> Result<Operation, Guard> {
    let record = &view.zones.get(&zone).ok_or(Guard::UnknownZone(zone))?.record;
    if let Some(name) = &request.operation {
        let is_last = record.operations.last() == Some(name) && record.state == wanted;
        if record.operations.contains(name) && !is_last {
            return Err(Guard::Superseded(zone));
        }
    }
    let unchanged = view.zones.iter().map(|(zone, seen)| (*zone, seen.revision)).collect();
    if record.state == wanted {
        return Ok(Operation { zone, record: record.clone(), unchanged, is_done: true });
    }
    match wanted {
        ZoneState::Failed => check_failover(view, zone, request.force)?,
        ZoneState::Active if zone_serves(view, zone) => {}
        ZoneState::Active => {
            return Err(Guard::NotServing { zone, why: waits(view, |node| node.zone() == zone) });
        }
    }
    let mut operations = record.operations.clone();
    operations.extend(request.operation.clone());
    let surplus = operations.len().saturating_sub(OPERATIONS_KEPT);
    let record = ZoneRecord {
        format: FORMAT,
        state: wanted,
        epoch: record.epoch.next(),
        reason: request.reason.clone(),
        at_ms: view.now,
        operations: operations.split_off(surplus),
    };
    Ok(Operation { zone, record, unchanged, is_done: false })
}

fn check_failover(view: &View, zone: ZoneId, force: bool) -> Result<(), Guard> {
    if let Some((open, _)) = view.zones.iter().find(|(_, seen)| seen.record.state == ZoneState::Failed) {
        return Err(Guard::AnotherOpen { open: *open });
    }
    if zone_serves(view, zone) && !force {
        return Err(Guard::Serves(zone));
    }
    let healthy = view.zones.keys().filter(|other| **other != zone && zone_serves(view, **other)).count();
    if healthy < 2 {
        let why = waits(view, |node| node.zone() != zone);
        return Err(Guard::TooFewHealthy { zone, healthy, why });
    }
    let slots = view.event.as_ref().map_or(&[][..], |event| &event.slots);
    let next = slots.iter().find(|slot| view.now < slot.start_ms);
    next.map_or(Ok(()), |next| check_copies(view, zone, next))
}

fn zone_serves(view: &View, zone: ZoneId) -> bool {
    let mut nodes = view.nodes.iter().filter(|(node, _)| node.zone() == zone).peekable();
    nodes.peek().is_some() && nodes.all(|(_, seen)| seen.serving)
}

fn waits(view: &View, of: impl Fn(NodeId) -> bool) -> String {
    let waiting = view.nodes.iter().filter(|(node, seen)| of(**node) && !seen.serving);
    let line = |(node, seen): (&NodeId, &NodeView)| match &seen.waiting_for {
        Some(what) => format!("\n{node} waits for {what}"),
        None => format!("\n{node} does not answer"),
    };
    waiting.map(line).collect()
}

/// Every file of the zone in `slot` must be verified on the first holder outside the zone.
fn check_copies(view: &View, zone: ZoneId, slot: &SlotWindow) -> Result<(), Guard> {
    let files = view.roster.as_ref().map_or(&[][..], |roster| &roster.files).iter();
    let files = files.filter(|file| file.slot == slot.slot && file.home.zone() == zone);
    let missing = files.filter_map(|file| {
        // A holder that was removed from the cluster takes nothing over.
        let takes_over = |holder: &&NodeId| holder.zone() != zone && view.nodes.contains_key(holder);
        let taker = file.holders.iter().find(takes_over);
        let holds =
            taker.and_then(|taker| view.nodes.get(taker)).map(|node| node.verified.contains(&file.no));
        (holds != Some(true)).then_some((file.no, *taker.unwrap_or(&file.home)))
    });
    let missing: Vec<(FileNo, NodeId)> = missing.collect();
    let Some((file, node)) = missing.first().copied() else { return Ok(()) };
    Err(Guard::CopiesUnverified { slot: slot.id.clone(), missing: missing.len(), file, node })
}

#[cfg(test)]
pub(crate) mod tests;
