//! `hongbao bench stored` fills a cluster of its own in steps, and measures what a packet costs as the store grows.
//!
//! Every packet is won, enqueued and settled. Openings are enqueued in large batches, so storage has a larger share
//! of the cost than in an event, and any growth shows more.
//!
//! Invariant: a step includes the flushes and compactions that run during it.

use std::path::PathBuf;

use admin::config::Node;
use admin::error::Result;
use clap::Args;
use serde::Serialize;
use tokio::time::Instant;

use super::fill::{self, PACKETS_PER_USER_MAX};
use super::stage::{Stage, on_shaped_stage};
use crate::cluster_dir::Shape;
use crate::dev::layout::{NODES, fresh_nodes};
use crate::dev::process::peak_resident_bytes;
use crate::output::{Format, grouped, print, table};

#[derive(Clone, Debug, Args)]
pub(crate) struct StoredArgs {
    /// Packets to open in each step; each user has three
    #[arg(long, default_value_t = 600_000, value_parser = clap::value_parser!(u64).range(3..=100_000_000))]
    packets: u64,
    /// Number of steps
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=100))]
    steps: u64,
    /// The nodes' cache_mb. A small one shows a store that has outgrown its cache [default: a quarter of the memory]
    #[arg(long)]
    cache_mb: Option<u32>,
    /// Use this directory instead of a temporary one, and keep it
    #[arg(long)]
    dir: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Step {
    /// Packets in the store after the step.
    stored: u64,
    packets_per_second: u64,
    /// Processor time of all three nodes.
    us_per_packet: f64,
    /// The most memory that a node has had in use so far.
    peak_bytes: u64,
}

/// Fails with exit code 6 when the cluster cannot be filled.
pub async fn run(args: StoredArgs, format: Format) -> Result<()> {
    let packets = args.packets.next_multiple_of(PACKETS_PER_USER_MAX);
    let all = packets * args.steps;
    eprintln!("hongbao: starting three zones, and opening {} packets", grouped(all));
    let shape = |base_port| {
        let nodes = fresh_nodes(base_port)?.into_iter().map(|node| Node { cache_mb: args.cache_mb, ..node });
        Ok(Shape::from(Vec::from_iter(nodes)))
    };
    let work = async |stage: Stage| {
        let mut steps = Vec::new();
        for first in (0..args.steps).map(|step| step * packets) {
            let step = measure(&stage, first, packets).await?;
            eprintln!("hongbao: {} stored; {:.0} us a packet", grouped(step.stored), step.us_per_packet);
            steps.push(step);
        }
        Ok(steps)
    };
    let steps =
        on_shaped_stage(fill::event(all), args.dir.clone(), (NODES.len(), shape), fill::setting(all), work);
    print(format, &steps.await?, |steps| show(steps))
}

async fn measure(stage: &Stage, first: u64, packets: u64) -> Result<Step> {
    let began = Instant::now();
    let before = stage.processor_time()?;
    fill::fill(stage, first..first + packets, PACKETS_PER_USER_MAX).await?;
    let taken = stage.processor_time()? - before;
    let peaks = stage.pids.iter().map(|pid| peak_resident_bytes(*pid)).collect::<Result<Vec<u64>>>()?;
    Ok(Step {
        stored: first + packets,
        packets_per_second: (packets as f64 / began.elapsed().as_secs_f64()) as u64,
        us_per_packet: taken.as_micros() as f64 / packets as f64,
        peak_bytes: peaks.into_iter().max().unwrap_or(0),
    })
}

fn show(steps: &[Step]) -> String {
    let row = |step: &Step| {
        [
            grouped(step.stored),
            grouped(step.packets_per_second),
            format!("{:.0} us", step.us_per_packet),
            format!("{:.2}", step.us_per_packet / steps[0].us_per_packet),
            format!("{} MiB", step.peak_bytes >> 20),
        ]
    };
    table(
        &["stored", "a second", "processor time", "to the first step", "peak memory"],
        steps.iter().map(row),
    )
}
