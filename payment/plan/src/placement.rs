//! Placement of ticket files on nodes.
//!
//! ```text
//!   file of home a1:  turn 0 -> a1, b1, c1     turn 1 -> a1, c1, b1     turn 2 -> a1, b2, c2  ...
//! ```
//! Invariant: a file's holders are in three different zones, and are listed in the order in which they take
//! over. When a zone is lost, its files spread evenly over the nodes of the other two.

use serde::Serialize;
use world::{NodeId, ZoneId};

use super::limits::{FILE_RECORDS_DEFAULT, FILE_RECORDS_MAX, ZONES};

/// Nodes that the files are made for, and the size of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Placement {
    /// Access nodes in each of the zones a, b and c.
    pub nodes_per_zone: u8,
    /// Maximum number of records in a file.
    pub file_records_max: u32,
}

impl Default for Placement {
    fn default() -> Placement {
        Placement { nodes_per_zone: 1, file_records_max: FILE_RECORDS_DEFAULT }
    }
}

impl Placement {
    /// Returns the placement if it is valid, or a message that says how to fix it.
    pub(crate) fn validate(self) -> Result<Placement, String> {
        if self.nodes_per_zone == 0 {
            return Err("a zone needs at least 1 node; raise the number of nodes per zone".to_owned());
        }
        match self.file_records_max {
            1..=FILE_RECORDS_MAX => Ok(self),
            found => Err(format!("a file cannot have {found} records; use 1 to {FILE_RECORDS_MAX}")),
        }
    }

    pub(crate) fn nodes(self) -> Vec<NodeId> {
        let numbers = 1..=self.nodes_per_zone;
        (0..ZONES).flat_map(|zone| numbers.clone().map(move |number| node(zone, number))).collect()
    }

    pub(crate) fn holders(self, home: NodeId, turn: usize) -> Vec<NodeId> {
        let (first, second) = if turn.is_multiple_of(2) { (1, 2) } else { (2, 1) };
        let round = turn / 2 % usize::from(self.nodes_per_zone);
        let number = u8::try_from(round + 1).expect("a zone has at most 255 nodes");
        let zone = |steps: u8| (home.zone().index() + steps) % ZONES;
        let holders = vec![home, node(zone(first), number), node(zone(second), number)];
        assert!(holders[1].zone() != home.zone());
        assert!(holders[2].zone() != home.zone());
        assert!(holders[1].zone() != holders[2].zone(), "three zones hold a file");
        holders
    }
}

fn node(zone: u8, number: u8) -> NodeId {
    let zone = ZoneId::from_index(zone).expect("there are three zones of 26");
    NodeId::new(zone, number).expect("numbers begin at 1")
}
