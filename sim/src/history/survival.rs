//! Elections and commits in the two zones that survive the loss of the third.

use std::collections::BTreeMap;

use admin::config::Raft;

use crate::schedule::Schedule;
use crate::schedule::loss::{Loss, first_loss};

/// Progress of the groups after a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survival {
    pub loss: Loss,
    /// For each group, the end of the log when a survivor was first seen to lead it.
    pub to_commit: BTreeMap<u32, u64>,
    /// For each group, the time at which a leading survivor had applied that entry.
    pub committed_ms: BTreeMap<u32, u64>,
}

impl Survival {
    /// Returns an empty record if the schedule has a loss that can be checked.
    pub fn of(schedule: &Schedule, raft: Raft) -> Option<Survival> {
        let loss = first_loss(&schedule.faults, raft)?;
        Some(Survival { loss, to_commit: BTreeMap::new(), committed_ms: BTreeMap::new() })
    }

    /// Records the indexes of a survivor that leads a group.
    pub fn saw_leader(&mut self, group: u32, last_index: u64, applied_index: u64, now_ms: u64) {
        if *self.to_commit.entry(group).or_insert(last_index) <= applied_index {
            self.committed_ms.entry(group).or_insert(now_ms);
        }
    }
}
