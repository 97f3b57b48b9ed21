//! Decides how much of the log is kept.
//!
//! openraft's own policy counts only entries, and purges while a snapshot is being sent. Its receiver then
//! lacks the entries that follow, and needs one snapshot after another for as long as writes go on.
//!
//! Invariant: only entries that a flushed snapshot covers are purged. The log enforces this too
//! (`log::store`).

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;

use crate::config::ReplicaConfig;
use crate::group::Group;
use crate::limits::SNAPSHOT_INSTALL_DEADLINE;
use crate::log::LogReader;
use crate::types::{LogId, TypeConfig};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Bytes removed at once: a range deletion costs the same for a few entries as for many.
const PURGE_BYTES_MIN: u64 = 256 << 10;
/// Entries are removed at once when they exceed `keep_entries` by this fraction of it.
const PURGE_ENTRIES_DIVISOR: u64 = 4;

/// Places in a log. Each is the index of the first entry that is not yet so.
#[derive(Clone, Copy, Debug)]
struct Positions {
    purged: u64,
    snapshotted: u64,
    applied: u64,
    /// Held by all members that answer. Only a leader knows it.
    replicated: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
struct Due {
    snapshot: bool,
    purge_upto: Option<u64>,
}

impl Group {
    pub(crate) async fn shorten_log(self: Arc<Self>, log: LogReader) {
        let raft = &self.raft;
        let mut metrics = raft.metrics();
        let mut asked_at = None;
        while metrics.changed().await.is_ok() {
            let positions = self.positions(&metrics.borrow_watched());
            let from = |index| log.bytes_from(index);
            let within = |bytes| log.first_within(bytes);
            let due = due(positions, &self.config, from, within);
            // One snapshot at a time: the next one is asked for when the last one is there.
            if due.snapshot && asked_at != Some(positions.snapshotted) {
                asked_at = Some(positions.snapshotted);
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let Some(upto) = due.purge_upto
                && raft.trigger().purge_log(upto).await.is_err()
            {
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn positions(&self, metrics: &RaftMetrics<TypeConfig>) -> Positions {
        let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let members = metrics.replication.iter().flatten();
        let awaited = members.filter(|(id, _)| self.keeps_log_for(metrics, **id));
        Positions {
            purged: next(metrics.purged),
            snapshotted: next(metrics.snapshot),
            applied: next(metrics.last_applied),
            replicated: awaited.map(|(_, matched)| next(*matched)).min(),
        }
    }

    /// Returns true if a member has answered lately. A learner was added to catch up, so it gets more time.
    fn keeps_log_for(&self, metrics: &RaftMetrics<TypeConfig>, id: u64) -> bool {
        let votes = metrics.membership_config.membership().voter_ids().any(|voter| voter == id);
        let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&id)).copied().flatten();
        if votes {
            heard.is_some_and(|heard| heard.elapsed() < self.config.election_patience())
        } else {
            // Its snapshot is chosen before its first answer.
            heard.is_none_or(|heard| heard.elapsed() < SNAPSHOT_INSTALL_DEADLINE)
        }
    }
}

fn due(
    Positions { purged, snapshotted, applied, replicated }: Positions,
    config: &ReplicaConfig,
    bytes_from: impl Fn(u64) -> u64,
    first_within: impl Fn(u64) -> u64,
) -> Due {
    let by_entries = snapshotted.saturating_sub(config.keep_entries);
    let by_bytes = first_within(config.keep_bytes).min(snapshotted);
    let mut keep_from = by_entries.max(by_bytes);
    if let Some(replicated) = replicated {
        let for_laggards = replicated.max(first_within(config.catch_up_bytes));
        keep_from = keep_from.min(for_laggards);
    }
    let entries = keep_from.saturating_sub(purged);
    let bytes = bytes_from(purged).saturating_sub(bytes_from(keep_from));
    let is_worth_it = entries > config.keep_entries / PURGE_ENTRIES_DIVISOR || bytes >= PURGE_BYTES_MIN;
    Due {
        snapshot: applied > snapshotted && bytes_from(snapshotted) >= config.snapshot_every_bytes,
        purge_upto: is_worth_it.then(|| keep_from - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const ENTRIES: u64 = 100;

    fn at(purged: u64, snapshotted: u64, applied: u64) -> Positions {
        Positions { purged, snapshotted, applied, replicated: None }
    }

    fn due_with(entry_bytes: u64, config: &ReplicaConfig, positions: Positions) -> Due {
        let from = |index| (ENTRIES - index) * entry_bytes;
        due(positions, config, from, |bytes| ENTRIES.saturating_sub(bytes / entry_bytes))
    }

    #[test]
    fn a_log_that_is_long_in_bytes_is_snapshotted_and_shortened() {
        let due = |positions, keep_mib: u64| {
            let keep_bytes = keep_mib * MIB;
            let config = ReplicaConfig { snapshot_every_bytes: 500 * MIB, keep_bytes, ..Default::default() };
            due_with(10 * MIB, &config, positions)
        };
        assert_eq!(due(at(0, 0, 90), 100), Due { snapshot: true, purge_upto: None });
        assert_eq!(due(at(0, 80, 90), 100), Due { snapshot: false, purge_upto: Some(79) });
        assert_eq!(due(at(0, 95, 100), 300), Due { snapshot: false, purge_upto: Some(69) });
        assert_eq!(due(at(70, 95, 100), 300), Due { snapshot: false, purge_upto: None });
        // Nothing new is applied: another snapshot would cover no more.
        assert_eq!(due(at(0, 20, 20), 100), Due { snapshot: false, purge_upto: Some(19) });
    }

    #[test]
    fn a_log_of_many_small_entries_is_shortened_in_batches() {
        let config = ReplicaConfig { keep_entries: 20, ..Default::default() };
        assert_eq!(due_with(1, &config, at(0, 90, 100)).purge_upto, Some(69));
        assert_eq!(due_with(1, &config, at(66, 90, 100)).purge_upto, None);
    }

    #[test]
    fn a_leader_keeps_what_a_member_lacks_up_to_a_limit() {
        let config = ReplicaConfig { keep_entries: 4, catch_up_bytes: 70, ..Default::default() };
        let purged_with = |replicated| {
            due_with(1, &config, Positions { replicated: Some(replicated), ..at(0, 90, 100) }).purge_upto
        };
        assert_eq!(purged_with(100), Some(85));
        assert_eq!(purged_with(50), Some(49));
        assert_eq!(purged_with(0), Some(29));
    }
}
