//! The knobs of a drill, which its file and the operator's files set.
//!
//! Invariant: each call of the crowd is one phone's, so a user who waits holds up nobody else.

use admin::config::Raft;
use replica::config::ReplicaConfig;

use super::{DRILL_CLAIMS, HIGH_WATER_FAR, Knobs, Scenario};
use crate::drill::{Drill, own_event};

/// Maximum number of users, because they all run on one simulated host.
const USERS_MAX: u64 = 60;
/// Phones in an operator's own event. Its users take turns with them.
const OWN_CROWD_WORKERS: usize = 120;
/// Packets of the three batches, and the time for which they suffice. A longer drill has a multiple of them.
const PACKETS: [u32; 3] = [200, 150, 100];
const PACKETS_LAST_MS: u64 = 20_000;

impl Knobs {
    /// Returns the knobs of a drill: an event of the drill's size and slots, the rest from the seed.
    pub(crate) fn of_drill(seed: u64, drill: &Drill) -> Knobs {
        let setting = &drill.setting;
        let slots = setting.slots;
        let users = u64::from(setting.users).clamp(1, USERS_MAX);
        let slots_ms = slots.length_ms * u64::from(slots.count);
        let times = u32::try_from(slots_ms / PACKETS_LAST_MS).expect("a drill is short").max(1);
        let mut knobs = Knobs {
            scenario: Scenario::Event,
            topology: drill.topology.clone(),
            packets: PACKETS.map(|packets| times * packets),
            claims_per_user: times * DRILL_CLAIMS,
            slots: slots.count,
            users,
            crowd_workers: usize::try_from(users).expect("a few users"),
            names: setting.names,
            shakes_per_second: own_event::SHAKES_PER_SECOND,
            raft: Raft::default(),
            safety_ms: setting.ends_ms,
            slots_at: Some(slots),
            crowd_at: setting.crowd,
            is_drill: true,
            amended: drill.schedule.amends(),
            stops_sponsors: drill.schedule.stops(),
            ..Knobs::without_features(seed)
        };
        knobs.take_own(drill);
        knobs
    }

    /// Takes over the operator's event and cluster. With either, logs and queues have their real sizes.
    fn take_own(&mut self, drill: &Drill) {
        if drill.event.is_some() || drill.cluster.is_some() {
            let replica = ReplicaConfig::default();
            self.snapshot_every = replica.snapshot_every_entries;
            self.keep_entries = replica.keep_entries;
            self.high_water = HIGH_WATER_FAR;
        }
        if let Some(event) = &drill.event {
            self.own_event = Some(event.inputs.clone());
            self.users = event.scale.simulated_users;
            self.crowd_workers = OWN_CROWD_WORKERS;
        }
        if let Some(cluster) = &drill.cluster {
            self.is_proxied = cluster.is_proxied;
            self.raft = cluster.raft;
            self.data_groups = cluster.scale.simulated_data_groups;
            self.partitions = cluster.scale.simulated_partitions;
        }
    }
}
