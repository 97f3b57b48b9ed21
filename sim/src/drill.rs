//! Drills: failure scenarios that operators write as files. A drill says what fails when, which commands the
//! operator runs, and which invariants must hold.
//!
//! Invariant: a drill that parses has a valid schedule.

use std::collections::BTreeSet;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use world::ZoneId;

use self::own_cluster::OwnCluster;
use self::own_event::OwnEvent;
use crate::schedule::{Scene, Schedule};
use crate::topology::Topology;

pub mod advice;
mod answers;
pub mod html;
pub mod lanes;
pub mod left_behind;
pub mod own_cluster;
pub mod own_event;
mod parse;
pub mod story;
pub mod terminal;
pub mod users;
mod words;

pub use parse::parse_for;

/// Ids of the invariants that a drill may name in `must_hold`.
pub const INVARIANTS: [&str; 27] = [
    "I1", "I2", "I3", "I4", "I5", "I6", "I7", "I8", "I9", "I10", "I11", "I14", "I15", "AMEND", "DOOR",
    "EXPOSURE", "LIMIT", "LOAD", "OP", "PB", "QC", "QD", "QL", "RES", "RULES", "SEAL", "SKIP",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slots {
    pub first_ms: u64,
    pub length_ms: u64,
    pub gap_ms: u64,
    pub count: u32,
}

impl Slots {
    pub fn starts_ms(&self) -> Vec<u64> {
        let apart = self.length_ms + self.gap_ms;
        (0..u64::from(self.count)).map(|slot| self.first_ms + slot * apart).collect()
    }

    pub fn end_ms(&self) -> u64 {
        self.starts_ms().last().map_or(self.first_ms, |start| start + self.length_ms)
    }
}

/// The names by which phones know the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Names {
    /// One name, which leads to all nodes
    One,
    /// A name for each node
    #[default]
    Many,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    pub names: Names,
    pub users: u32,
    /// Zone that all users go to; `None` spreads them over all zones.
    pub crowd: Option<ZoneId>,
    pub slots: Slots,
    /// End of all faults.
    pub ends_ms: u64,
}

/// Failure scenario, parsed from a drill file.
#[derive(Clone, Debug)]
pub struct Drill {
    /// Title, in one line.
    pub title: String,
    pub(crate) about: String,
    /// The same in Chinese, or else in the file's only language.
    pub title_zh: String,
    pub(crate) about_zh: String,
    /// Seed, unless the command names another.
    pub seed: u64,
    pub(crate) must_hold: BTreeSet<String>,
    pub(crate) setting: Setting,
    /// Faults and commands.
    pub schedule: Schedule,
    pub(crate) topology: Topology,
    /// The operator's event, if it replaces the drill's.
    pub(crate) event: Option<OwnEvent>,
    /// The operator's cluster, from which the topology then comes.
    pub(crate) cluster: Option<OwnCluster>,
}

impl Drill {
    /// Returns true if the drill fails when this invariant is broken. `hosts` is always required.
    pub(crate) fn wants(&self, id: &str) -> bool {
        assert!(id == "hosts" || INVARIANTS.contains(&id), "no drill can name {id}");
        id == "hosts" || self.must_hold.contains(id)
    }

    /// Returns the simulated time until all faults have ended. Closing the books takes some seconds more.
    pub fn length_ms(&self) -> u64 {
        self.setting.ends_ms
    }

    pub(crate) fn scene(&self) -> Scene {
        Scene::new(&self.topology, self.setting.ends_ms, self.setting.slots.starts_ms())
    }
}

#[cfg(test)]
mod tests;
