//! The records that count an event's exposures: one for each node, and their sum.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use world::NodeId;

use crate::control::{FORMAT, exposures_key};
use crate::id::BuildId;

pub fn view_sum_key(build: BuildId) -> String {
    format!("{}/sum", exposures_key(build))
}

pub fn node_views_key(build: BuildId, node: NodeId) -> String {
    format!("{}/{node}", exposures_key(build))
}

/// The exposures of each page that were shown so far, plus the few that may be shown before the next count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewCounts {
    pub format: u32,
    pub pages: BTreeMap<String, u64>,
}

impl Default for ViewCounts {
    fn default() -> ViewCounts {
        ViewCounts { format: FORMAT, pages: BTreeMap::new() }
    }
}

impl ViewCounts {
    pub fn of(&self, page: &str) -> u64 {
        self.pages.get(page).copied().unwrap_or(0)
    }
}
