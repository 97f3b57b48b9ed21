//! Limits the log by bytes; openraft limits it only by entries.
//!
//! Invariant: only entries that a flushed snapshot covers are purged. The log enforces this too
//! (`log::store`).

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::config::ReplicaConfig;
use crate::group::Group;
use crate::log::LogReader;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Bytes removed at once: a range deletion costs the same for a few entries as for many.
const PURGE_BYTES_MIN: u64 = 256 << 10;

impl Group {
    pub(crate) async fn shorten_log(self: Arc<Self>, log: LogReader) {
        let raft = &self.raft;
        let config = &self.config;
        let mut metrics = raft.metrics();
        let mut asked_at = None;
        while metrics.changed().await.is_ok() {
            let [purged, snapshot, applied] = {
                let metrics = metrics.borrow_watched();
                [metrics.purged, metrics.snapshot, metrics.last_applied]
                    .map(|id| id.map_or(0, |id| id.index + 1))
            };
            let from = |index| log.bytes_from(index);
            let within = |bytes| log.first_within(bytes);
            let (wants_snapshot, purge_upto) = due([purged, snapshot, applied], config, from, within);
            // One snapshot at a time: the next one is asked for when the last one is there.
            if wants_snapshot && asked_at != Some(snapshot) {
                asked_at = Some(snapshot);
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let Some(upto) = purge_upto
                && raft.trigger().purge_log(upto).await.is_err()
            {
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Returns true if a snapshot is due, and the index up to which the log is to be purged. The log is purged,
/// snapshotted and applied below the indexes given.
fn due(
    [purged, snapshot, applied]: [u64; 3],
    config: &ReplicaConfig,
    bytes_from: impl Fn(u64) -> u64,
    first_within: impl Fn(u64) -> u64,
) -> (bool, Option<u64>) {
    let wants_snapshot = applied > snapshot && bytes_from(snapshot) >= config.snapshot_every_bytes;
    let keep_from = first_within(config.keep_bytes).min(snapshot);
    let superfluous = bytes_from(purged).saturating_sub(bytes_from(keep_from));
    (wants_snapshot, (superfluous >= PURGE_BYTES_MIN).then(|| keep_from - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose entries take 10 MiB each, up to index 100. `every` and `keep` are MiB.
    fn check(standing: [u64; 3], every: u64, keep: u64, expected: (bool, Option<u64>)) {
        let snapshot_every_bytes = every << 20;
        let keep_bytes = keep << 20;
        let config = ReplicaConfig { snapshot_every_bytes, keep_bytes, ..ReplicaConfig::default() };
        let entry = 10 << 20;
        let due = due(standing, &config, |index| (100 - index) * entry, |bytes| 100 - bytes / entry);
        assert_eq!(due, expected, "{standing:?}");
    }

    #[test]
    fn a_log_that_is_long_in_bytes_is_snapshotted_and_shortened() {
        check([0, 0, 90], 500, 100, (true, None));
        check([0, 80, 90], 500, 100, (false, Some(79)));
        check([0, 95, 100], 500, 300, (false, Some(69)));
        check([70, 95, 100], 500, 300, (false, None));
        // Nothing new is applied: another snapshot would cover no more.
        check([0, 20, 20], 500, 100, (false, Some(19)));
    }
}
