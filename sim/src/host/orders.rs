//! Runs the schedule's operator commands over the network, through the `admin` library.
//!
//! Invariant: a command counts as done only if the library says so, and its outcome is recorded unchanged.

use std::sync::Arc;
use std::time::Duration;

use admin::api::{ZoneRequest, ZonesReport};
use admin::cluster::health::Advice;
use admin::cluster::{membership, zone};
use admin::error::{ErrorKind, OpError, Reason};
use admin::event;
use ticket::rules::{STOPPED, UNSET};
use tokio::sync::mpsc;
use world::ZoneId;
use world::background::spawn;

use super::operator::{Tools, because};
use crate::history::{OPERATOR_CLIENT, OperatorCall, OperatorReply, Outcome};
use crate::schedule::{Order, list};

/// Time limit for replacing a member. A retry resumes after the steps that have finished.
const REPLACED_WITHIN: Duration = Duration::from_secs(5);
const AGAIN_AFTER: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Given {
    pub call: OperatorCall,
    /// True: repeated until it is carried out.
    pub until_done: bool,
}

/// Runs commands one at a time. Commands that are retried until they succeed run concurrently, and
/// amendments wait only for each other.
pub(crate) async fn obey(tools: Arc<Tools>, mut orders: mpsc::UnboundedReceiver<Given>) {
    while let Some(Given { call, until_done }) = orders.recv().await {
        let is_for_finance = matches!(call.order, Order::Amend(_) | Order::Undo);
        if !until_done && !is_for_finance {
            carry_out(&tools, call).await;
            continue;
        }
        let tools = Arc::clone(&tools);
        spawn(Box::pin(async move {
            while !carry_out(&tools, call).await && until_done {
                tokio::time::sleep(AGAIN_AFTER).await;
            }
        }));
    }
}

/// Carries out an order and records its outcome; returns true if it succeeded.
async fn carry_out(tools: &Tools, call: OperatorCall) -> bool {
    use ErrorKind::{Conflict, Denied, Invalid, NotFound, Refused, Unverified};
    let shared = &tools.shared;
    let chosen = match call.order {
        Order::Advised(zone) => advised(tools, zone).await,
        order => Ok(order),
    };
    let order = *chosen.as_ref().unwrap_or(&call.order);
    let call = OperatorCall { order, ..call };
    let id = shared.evidence().commands.invoke(shared.moment(), OPERATOR_CLIENT, None, call);
    let answer = match chosen {
        Ok(order) => send(tools, order).await,
        Err(failure) => Err(failure),
    };
    let outcome = match answer {
        Ok(reply) => Outcome::Done(reply),
        Err(OpError {
            kind: Conflict | Denied | Invalid | NotFound | Refused | Unverified, message, ..
        }) => Outcome::Refused(message),
        Err(_) => Outcome::Unknown,
    };
    tracing::info!(target: "sim::operator", %order, ?outcome, "command finished");
    let done = matches!(outcome, Outcome::Done(_));
    shared.evidence().commands.finish(shared.moment(), id, outcome);
    done
}

/// Returns the order that `zone list` suggests for a zone. `Refused` if it suggests none.
async fn advised(tools: &Tools, zone: ZoneId) -> Result<Order, OpError> {
    let report: ZonesReport = tools.connected.get("/v1/zones").await?;
    let (order, effect) = match report.advice(zone) {
        Some(Advice::Failover) => (Order::Failover(zone), "failover-advised"),
        Some(Advice::Restore) => (Order::Restore(zone), "restore-advised"),
        None => {
            let zones = report.judgements().unwrap_or_default();
            let zones: Vec<String> =
                zones.iter().map(|(zone, judged)| format!("{zone} is {judged}")).collect();
            let message = format!("it suggests no command for zone {zone}: {}", zones.join("; "));
            return Err(OpError::new(ErrorKind::Refused, message));
        }
    };
    tools.shared.happened(effect);
    Ok(order)
}

async fn send(tools: &Tools, order: Order) -> Result<OperatorReply, OpError> {
    let connected = &*tools.connected;
    let (changed, said) = match order {
        Order::Failover(zone) | Order::Restore(zone) => {
            let verb = if order == Order::Failover(zone) { "failover" } else { "restore" };
            let ask =
                |force| zone::request(connected, zone, verb, ZoneRequest { force, ..because("simulated") });
            let outcome = match ask(false).await {
                // A zone that is half alive still serves. For a healthy one, force is the worst case.
                Err(refusal) if refusal.reason() == Some(&Reason::ZoneServing { zone }) => {
                    tools.shared.happened("failover-refused-without-force");
                    ask(true).await?
                }
                answer => answer?,
            };
            let part = if order == Order::Failover(zone) { "failed over" } else { "restored" };
            let mut said = format!("zone {zone} is {part}");
            if order == Order::Restore(zone) && !outcome.nodes_down.is_empty() {
                tools.shared.happened("restored-with-nodes-down");
                said += &format!(", without {}", list(&outcome.nodes_down));
            }
            (outcome.changed, said)
        }
        Order::Advised(_) => unreachable!("the advice has taken its place"),
        Order::Revoke(key) => {
            let (active, _) = event::active(connected).await?;
            let report = tools.revoke(active.build, key).await?;
            (true, format!("revoked keys: {}", list(&Vec::from_iter(report.revoked))))
        }
        Order::Replace(node) => {
            let (disk, changed) = membership::replace(connected, node, "simulated", REPLACED_WITHIN).await?;
            // Count it even if nothing changed: an earlier attempt that timed out may have done the work.
            tools.shared.happened("disk-replaced");
            (changed, format!("{node} votes with disk {disk}"))
        }
        Order::Push(build) => {
            let pushed = tools.push(build).await?;
            let said = pushed
                .iter()
                .map(|node| format!("{} has {} of {} files", node.node, node.verified, node.expected));
            (true, said.collect::<Vec<_>>().join(", "))
        }
        Order::Activate(build) => {
            let report = tools.activate(build).await?;
            let active = report.event.map(|event| format!("build {} is active", event.build));
            (true, active.unwrap_or_else(|| "no build is active".to_owned()))
        }
        Order::Amend(changes) => (true, tools.amend(changes).await?),
        Order::Undo => (true, tools.undo().await?),
        Order::Stop(sponsor) => {
            (tools.set_sponsor(sponsor, STOPPED).await?, format!("sponsor {sponsor} is stopped"))
        }
        Order::Resume(sponsor) => {
            (tools.set_sponsor(sponsor, UNSET).await?, format!("sponsor {sponsor} takes part"))
        }
    };
    Ok(OperatorReply { changed, said })
}
