//! Gathers the facts from which a plan follows.
//!
//! Invariant: it changes nothing, here or on any machine.

use std::collections::{BTreeMap, BTreeSet};

use admin::api::program::Program;
use admin::cluster::nodes::{NODES_PATH, NodesReport};
use admin::config::{Node, edit};
use admin::connection::{Connected, REPORT_WITHIN};
use admin::error::Result;
use world::blocking::off_the_scheduler;
use world::clock::SystemClock;
use world::net::Network;
use world::{Clock, NodeId};

use crate::certificates::{self, Holder};
use crate::part::Part;
use crate::plan::Situation;
use crate::platform::{Inspection, Platform};
use crate::record::{Record, Stage};
use crate::wanted::Wanted;

/// Looks at the machines and the nodes. It gives `wanted` the balancers' addresses that it finds.
pub(super) async fn survey(
    wanted: &mut Wanted<'_>,
    platform: &mut dyn Platform,
    connected: &Connected,
    program: &Program,
) -> Result<Situation> {
    let dir = wanted.dir;
    let parts = wanted.parts(platform)?;
    let Inspection { installed, balancer_addresses } =
        off_the_scheduler(|| platform.inspect(&wanted.cluster, &parts))?;
    let new_addresses = list_balancers(wanted, balancer_addresses)?;
    let cluster = &wanted.cluster;

    // The nodes of a cluster that was restored since have the same certificates.
    let is_ours = |node: &&Node| {
        let installed = &installed[&Part::Node(node.id)];
        installed.is_running && installed.disk.as_deref().is_none_or(|disk| disk == cluster.disk_mark())
    };
    let ours: Vec<Node> = cluster.nodes.iter().filter(is_ours).cloned().collect();
    let reports = answered(connected.reports(&ours).await);
    let lists = answered(connected.ask_all::<NodesReport>(&ours, NODES_PATH, REPORT_WITHIN).await);

    let restored = cluster.nodes.iter().filter(|node| dir.has_restored_data(node));
    let restored: BTreeSet<NodeId> = restored.map(|node| node.id).collect();
    let mut record = Record::load(dir, cluster)?;
    // `node remove` deletes the certificate last.
    record.leaving.retain(|node| Holder::Node(node.id).certificate(dir).is_some());
    if record.stage == Stage::Unknown && restored.is_empty() && has_backups(connected).await? {
        record.stage = Stage::Running;
    }
    Ok(Situation {
        cluster: cluster.clone(),
        program: program.clone(),
        wanted: wanted.parts(platform)?,
        installed,
        reports,
        lists,
        record,
        outdated: certificates::outdated(dir, cluster, SystemClock::new().now()),
        has_own_authority: certificates::has_own_authority(dir),
        restored,
        new_addresses,
    })
}

fn answered<T>(answers: Vec<(NodeId, Result<T>)>) -> BTreeMap<NodeId, T> {
    answers.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?))).collect()
}

/// Puts these addresses into the description in memory. Returns them if it had others.
fn list_balancers(wanted: &mut Wanted<'_>, addresses: Vec<Network>) -> Result<Option<Vec<Network>>> {
    let Some(install) = wanted.cluster.install.as_mut().filter(|it| it.balancer_addresses != addresses)
    else {
        return Ok(None);
    };
    install.balancer_addresses.clone_from(&addresses);
    wanted.text = edit::with_balancer_addresses(&wanted.text, &addresses)?;
    Ok(Some(addresses))
}

/// Returns true if the cluster's store has a snapshot. An empty cluster in its place would push that out.
async fn has_backups(connected: &Connected) -> Result<bool> {
    let Some(store) = connected.store()? else { return Ok(false) };
    store.refresh().await?;
    Ok(!store.snapshots()?.is_empty())
}
