//! An operator who keeps moving groups while the faults last: single ones, back and forth, and all at once.
//!
//! Invariant: it never waits for a move, so many are called off or reversed half-way.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use admin::cluster::moves;
use admin::cluster::placement::{Assignment, Placement, spread};
use admin::error::OpError;
use rand::RngExt;
use rand::seq::IndexedRandom;
use world::NodeId;
use world::rng::Stream;

use super::Tools;
use crate::host::pause;
use crate::knobs::{Purpose, stream};

const LOOK_EVERY: Duration = Duration::from_millis(400);
const MOVE_AFTER_MS: Range<u64> = 200..3_000;

/// Moves groups until the faults end, and from then on records the placement. Never returns.
pub async fn run(tools: Arc<Tools>) {
    let shared = &tools.shared;
    let mut chance = stream(tools.seed, Purpose::Moves, 1);
    while !shared.healed() {
        pause(&mut chance, MOVE_AFTER_MS).await;
        let asked = ask(&tools, &mut chance).await;
        tracing::info!(target: "sim::operator", ?asked, "asked for moves");
        shared.count("moves-asked", asked.map_or(0, |moves| moves.len() as u64));
    }
    loop {
        if let Ok(placement) = moves::placement(&tools.connected).await {
            shared.evidence().placement = Some(placement);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn ask(tools: &Tools, chance: &mut Stream) -> Result<Vec<Assignment>, OpError> {
    let cluster = &tools.connected.cluster;
    let placement = moves::placement(&tools.connected).await?;
    let nodes: Vec<NodeId> = cluster.storage_nodes().iter().map(|node| node.id).collect();
    let node = *nodes.choose(chance).expect("a cluster has storage nodes");
    let group = cluster.movable_groups().choose(chance).expect("a cluster has groups").0;
    let assignments = match chance.random_range(0..6) {
        0 => spread::evenly(cluster, &placement, &[])?,
        1 => spread::evenly(cluster, &placement, &[node])?,
        2 => placement.towards(&Placement::of(cluster, None)),
        3 => nodes
            .iter()
            .filter(|other| other.number() == node.number())
            .map(|to| Assignment { group, to: *to })
            .collect(),
        _ => vec![Assignment { group, to: node }],
    };
    moves::request(&tools.connected, assignments.clone()).await?;
    Ok(assignments)
}
