//! Zone operations: fail a zone over, restore it, or drain it for maintenance.
//!
//! Invariant: a zone is drained only if all nodes of the other zones serve, vote and are not drained, so that
//! stopping the zone cannot lose the quorum.

use bytes::Bytes;
use http::Method;
use serde::Serialize;
use world::{NodeId, ZoneId};

use crate::api::{DrainReport, DrainRequest, GroupMove, NodeReport, ZoneOutcome, ZoneRequest};
use crate::config::Node;
use crate::connection::{Connected, operation_name};
use crate::error::{ErrorKind, OpError, Result};
use crate::http::json_body;

/// Sends `failover` or `restore`. `Refused` if a safety check fails; see also [`Connected::command`].
pub async fn request(
    connected: &Connected,
    zone: ZoneId,
    verb: &str,
    request: ZoneRequest,
) -> Result<ZoneOutcome> {
    connected.cluster.check_zone(zone)?;
    let request = ZoneRequest { operation: Some(operation_name()?), ..request };
    let hint = format!("check `hongbao zone list`, or repeat `hongbao zone {verb} {zone}`");
    let last = |node: NodeId| node.zone() == zone;
    connected.command(last, &format!("/v1/zones/{zone}/{verb}"), (&request, request.dry_run), &hint).await
}

#[derive(Debug, Serialize)]
pub struct Drained {
    pub zone: ZoneId,
    /// True for a drain, false for an undrain.
    pub drained: bool,
    pub dry_run: bool,
    pub moved: Vec<GroupMove>,
    /// Groups that the zone still leads or, in a dry run, would hand over.
    pub left: Vec<String>,
}

/// Drains a zone's nodes, or undrains them and asks the other nodes to hand leaderships back. `NotFound` if
/// there is no such zone, `Refused` if the other zones are unhealthy, `Unavailable` or `Unknown` if one of
/// the zone's nodes does not answer. A group that cannot move is reported, and is not an error.
pub async fn drain(connected: &Connected, zone: ZoneId, request: &DrainRequest) -> Result<Drained> {
    connected.cluster.check_zone(zone)?;
    let (here, elsewhere): (Vec<Node>, Vec<Node>) =
        connected.cluster.nodes.iter().cloned().partition(|node| node.id.zone() == zone);
    let DrainRequest { drain, dry_run, .. } = *request;
    if drain {
        check_well(connected, &elsewhere).await?;
    }
    let body = json_body(request)?;
    let mut outcome = Drained { zone, drained: drain, dry_run, moved: Vec::new(), left: Vec::new() };
    for node in &here {
        let report = connected.call(node, Method::POST, "/v1/drain", body.clone()).await;
        let hint = "check `hongbao zone list`, or repeat the command";
        let report: DrainReport = report.map_err(|error: OpError| error.of_command(dry_run, hint))?;
        outcome.moved.extend(report.moved);
        outcome.left.extend(report.left);
    }
    if !drain && !dry_run {
        for node in &elsewhere {
            // A node that does not answer leads nothing that could come back.
            let moved = connected.call::<Vec<GroupMove>>(node, Method::POST, "/v1/rebalance", Bytes::new());
            outcome.moved.extend(moved.await.unwrap_or_default());
        }
    }
    Ok(outcome)
}

async fn check_well(connected: &Connected, nodes: &[Node]) -> Result<()> {
    let wrong = connected.reports(nodes).await.into_iter().filter_map(|(node, answer)| match answer {
        Ok(NodeReport { drained: true, .. }) => {
            Some(format!("{node} is already drained: undrain its zone first"))
        }
        Ok(report) if report.serving => None,
        Ok(report) => {
            Some(format!("{node} does not serve: it waits for {}", report.waiting_for.unwrap_or_default()))
        }
        Err(error) => Some(error.of(node).message),
    });
    let wrong: Vec<String> = wrong.collect();
    ErrorKind::Refused.unless(wrong.is_empty(), || {
        let why = "A zone can be drained only while all nodes of the other zones serve.";
        format!("{}\n{why}", wrong.join("\n"))
    })
}
