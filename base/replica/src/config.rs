//! The operator's replication settings, and the Raft configuration derived from them.
//!
//! Invariant: the options that protect acknowledged writes cannot be configured. Pre-vote is on. A restarted
//! leader needs a new election to lead, because it may have lost entries that were not yet durable and would
//! reuse their ids. A follower whose log went backwards is an error.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use world::mutant::{Mutant, armed};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// Maximum interval between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Lower bound of the election timeout; at least ten round trips between zones. A follower that hears
    /// nothing starts an election after `election_max_ms` plus a random time between the two bounds.
    pub election_min_ms: u64,
    /// Upper bound of the election timeout, and the duration of a leader's lease.
    pub election_max_ms: u64,
    /// A snapshot (a flush of the state) is taken after this many log entries.
    pub snapshot_every_entries: u64,
    /// A snapshot is also taken after this many bytes of log, because a few huge entries can fill a disk.
    pub snapshot_every_bytes: u64,
    /// Number of log entries kept although a snapshot covers them, for followers that lag a little.
    pub keep_entries: u64,
    /// Maximum size of those entries.
    pub keep_bytes: u64,
    /// Maximum size of the log that a leader keeps for a member that answers and is catching up.
    pub catch_up_bytes: u64,
    /// Time after which the outcome of a proposal is unknown.
    pub propose_deadline: Duration,
    pub read_deadline: Duration,
    /// Deadline of a leader transfer, including the recovery from a failed one.
    pub transfer_deadline: Duration,
    /// A leader transfer is refused when the target lacks more log entries than this.
    pub transfer_lag_entries_max: u64,
}

impl Default for ReplicaConfig {
    fn default() -> ReplicaConfig {
        ReplicaConfig {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            snapshot_every_entries: 20_000,
            snapshot_every_bytes: 64 << 20,
            keep_entries: 5_000,
            keep_bytes: 32 << 20,
            catch_up_bytes: 1 << 30,
            propose_deadline: Duration::from_secs(5),
            read_deadline: Duration::from_secs(2),
            transfer_deadline: Duration::from_secs(5),
            transfer_lag_entries_max: 1_000,
        }
    }
}

impl ReplicaConfig {
    /// Validates the settings and returns openraft's configuration.
    pub(crate) fn raft(&self) -> Result<Arc<Config>, String> {
        let times = self.heartbeat_ms > 0
            && self.heartbeat_ms.saturating_mul(2) < self.election_min_ms
            && self.election_min_ms < self.election_max_ms
            && self.election_max_ms < 3_600_000;
        if !times {
            return Err(format!(
                "the heartbeat is {} ms and the election timeout is {} to {} ms; set them so that 2 * \
                 heartbeat < min < max < 1 hour",
                self.heartbeat_ms, self.election_min_ms, self.election_max_ms
            ));
        }
        if self.snapshot_every_entries == 0 || self.snapshot_every_bytes == 0 {
            return Err("snapshot_every_entries and snapshot_every_bytes must not be 0".to_owned());
        }
        let config = Config {
            cluster_name: "hongbao".to_owned(),
            heartbeat_interval: self.heartbeat_ms,
            // An append answered within this time is a heartbeat. The half leaves room for a late beat.
            heartbeat_min_interval: Some(self.heartbeat_ms / 2),
            // `group::heartbeat` sends them. Elections keep their own timer.
            enable_tick: false,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(armed(Mutant::LeaderRestored)),
            allow_log_reversion: Some(false),
            // `network::pace` makes a leader without a quorum give way.
            quorum_loss_probe_interval: None,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every_entries),
            // `retention` purges the log.
            max_in_snapshot_log_to_keep: u64::MAX,
            // Entries that are still there are cheaper than a snapshot of everything.
            replication_lag_threshold: self.snapshot_every_entries.saturating_mul(4).max(100_000),
            install_snapshot_timeout: 10_000,
            // Holds the runs that wait behind a slow one. If it fills up, Raft stalls, and so do heartbeats.
            state_machine_channel_size: Some(65_536),
            backoff: Some("50ms 100ms 200ms ..200ms".to_owned()),
            ..Config::default()
        };
        config.validate().map(Arc::new).map_err(|error| format!("raft configuration: {error}"))
    }

    pub(crate) fn election_patience(&self) -> Duration {
        Duration::from_millis(self.election_max_ms.saturating_mul(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_a_valid_configuration_with_the_safe_options() {
        let config = ReplicaConfig::default().raft().expect("the default is valid");
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.allow_log_reversion, Some(false));
    }

    #[test]
    fn times_that_contradict_each_other_are_refused() {
        for (heartbeat_ms, election_min_ms, election_max_ms) in
            [(0, 150, 300), (100, 150, 300), (50, 300, 300), (50, 400, 300), (u64::MAX, u64::MAX, u64::MAX)]
        {
            let config =
                ReplicaConfig { heartbeat_ms, election_min_ms, election_max_ms, ..ReplicaConfig::default() };
            assert!(config.raft().is_err(), "{heartbeat_ms} {election_min_ms} {election_max_ms} is accepted");
        }
    }
}
