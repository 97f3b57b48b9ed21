//! A stale controller: it decides to fail over or restore a zone, stalls, and commits much later.
//!
//! ```text
//!   remember: read zones and event -> decide (production code)    ... the world goes on ...
//!   act:      commit the old decision (production code) -> refused if any zone has changed since
//! ```
//!
//! Invariant: the commit must be rejected if any zone's record has changed since the decision.

use std::collections::BTreeMap;
use std::sync::Arc;

use access::records;
use admin::api::{Judgement, ZoneRequest};
use admin::clients;
use admin::cluster::failover::{NodeView, Operation, View, decide};
use admin::error::{ErrorKind, OpError};
use node::cluster::zones::{commit, read_zones};
use ticket::control::ZoneState;
use tokio::sync::mpsc;
use world::ZoneId;
use world::subject::NodeRole;

use super::operator::Tools;
use crate::env::net::sim_net_as;
use crate::history::{OperatorCall, OperatorReply, Outcome};
use crate::schedule::{Expect, Order, ZoneVerb};

/// Task of a controller; the number names its decision.
#[derive(Clone, Copy, Debug)]
pub enum ControllerTask {
    Remember(usize, ZoneId, ZoneVerb),
    Act(usize),
}

pub(crate) async fn stand_by(tools: Arc<Tools>, mut tasks: mpsc::UnboundedReceiver<ControllerTask>) {
    let mut decided: BTreeMap<usize, Operation> = BTreeMap::new();
    while let Some(task) = tasks.recv().await {
        match task {
            ControllerTask::Remember(number, zone, verb) => match decide_now(&tools, zone, verb).await {
                Ok(operation) => drop(decided.insert(number, operation)),
                Err(failure) => {
                    tracing::info!(target: "sim::controller", %zone, %failure, "the stale controller could not decide");
                }
            },
            ControllerTask::Act(number) => {
                if let Some(operation) = decided.remove(&number) {
                    act(&tools, &operation).await;
                }
            }
        }
    }
}

async fn decide_now(tools: &Tools, zone: ZoneId, verb: ZoneVerb) -> Result<Operation, OpError> {
    let kv = &*tools.kv;
    let zones = read_zones(kv).await?;
    let event = records::event(kv).await?.map(|event| event.record);
    let known = event.as_ref().and_then(|event| tools.shared.editions.find(event.edition()));
    let roster = known.map(|known| known.dir.roster.clone());
    // It assumes that every node is healthy.
    let verified = roster.iter().flat_map(|roster| &roster.files).map(|file| file.no).collect();
    let well = NodeView { verified, ..NodeView::default() };
    let nodes = tools.connected.cluster.nodes.iter().map(|node| (node.id, well.clone())).collect();
    let now = tools.clock.now();
    let health =
        tools.connected.cluster.zones().into_iter().map(|zone| (zone, Judgement::default())).collect();
    let view = View { zones, event, roster, health, nodes, now };
    let reason = "an old controller".to_owned();
    let request = ZoneRequest { reason, dry_run: false, force: true, operation: None };
    let wanted = match verb {
        ZoneVerb::Failover => ZoneState::Failed,
        ZoneVerb::Restore => ZoneState::Active,
    };
    let mut operation = decide(&view, zone, &request, wanted)?;
    if operation.is_done {
        // Another controller did it just before. This one does not know, and is about to do the same.
        operation.record.epoch = operation.record.epoch.next();
        operation.record.at_ms = now;
    }
    Ok(operation)
}

async fn act(tools: &Tools, operation: &Operation) {
    let shared = &tools.shared;
    let changed = read_zones(&*tools.kv).await.is_ok_and(|zones| {
        zones.iter().any(|(zone, seen)| operation.unchanged.get(zone) != Some(&seen.revision))
    });
    let kv = clients::kv(&tools.connected.cluster, &sim_net_as("a1", NodeRole::Control), None);
    let invoked = shared.moment();
    let outcome = match commit(&kv, operation).await {
        // Two controllers that copied one record share an operation name, so the second finds the work done.
        Ok(standing) if standing != operation.record => {
            Outcome::Refused("another controller had already made this change".to_owned())
        }
        Ok(_) => Outcome::Done(OperatorReply {
            changed: true,

            said: "a stale controller committed its decision".to_owned(),
        }),
        Err(failure) if failure.kind == ErrorKind::Conflict => Outcome::Refused(failure.message),
        Err(_) => Outcome::Unknown,
    };
    shared.happened(match &outcome {
        Outcome::Done(_) => "old-controller-was-not-old",
        Outcome::Refused(_) => "old-controller-turned-down",
        Outcome::Unknown => "old-controller-not-answered",
    });
    // An answer that was lost says nothing about the guard.
    let expect = if changed && outcome != Outcome::Unknown { Expect::Refused } else { Expect::Any };
    let failed = operation.record.state == ZoneState::Failed;
    let order = if failed { Order::Failover(operation.zone) } else { Order::Restore(operation.zone) };
    tracing::info!(target: "sim::controller", %order, changed, ?outcome, "the stale controller tried to commit");
    let commands = &mut shared.evidence().commands;
    let id = commands.invoke(invoked, 1, None, OperatorCall { order, expect });
    commands.finish(shared.moment(), id, outcome);
}
