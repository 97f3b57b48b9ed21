//! Fits the nodes' limits and pauses to a run, which is far smaller and shorter than an event.

use std::time::Duration;

use node::assembly::Tuning;
use payment::payout::payer;
use queue::partition::PartitionConfig;
use replica::config::ReplicaConfig;
use world::UnixMs;

use crate::env::time::EPOCH_MS;
use crate::knobs::Knobs;

/// A payer's pauses, shortened from minutes and days to fit a run.
const PAYER_PAUSES: payer::Tuning = payer::Tuning {
    after_refusal: Duration::from_millis(1_500),
    retry_max: Duration::from_secs(2),
    poll_max: Duration::from_secs(3),
    shard_rate: payer::SHARD_RATE,
};
/// Messages that a partition indexes, and openings in a settler's batch, if the run is narrow.
const NARROW_WINDOW: u64 = 32;
const NARROW_BATCH: usize = 8;

pub(crate) fn tuning(knobs: &Knobs) -> Tuning {
    let replica = ReplicaConfig {
        snapshot_every_entries: knobs.snapshot_every,
        keep_entries: knobs.keep_entries,
        ..ReplicaConfig::default()
    };
    let high_water_messages = knobs.high_water / u64::from(knobs.partitions);
    let partition = PartitionConfig { high_water_messages, ..PartitionConfig::default() };
    let batches_from = knobs.batches_from_ms.map(|ms| UnixMs(EPOCH_MS + ms));
    let mut tuning = Tuning {
        replica,
        partition,
        batches_from,
        page_bytes: knobs.page_bytes,
        settler_batch: None,
        payer: PAYER_PAUSES,
        provider: None,
    };
    if knobs.is_narrow {
        tuning.partition.window_messages = NARROW_WINDOW;
        tuning.settler_batch = Some(NARROW_BATCH);
        tuning.payer.shard_rate = knobs.payouts.limits.rate.div_ceil(2);
    }
    tuning
}
