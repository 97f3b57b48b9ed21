//! Decides which ticket files an access node holds, also if the build was not made for it. This module is pure.
//!
//! ```text
//!   a build for two nodes a zone:   seat of a1   a1 (rank 0)   a3 (rank 1)   a5 (rank 2)
//!                                   seat of a2   a2 (rank 0)   a4 (rank 1)
//! ```
//! A node that a slot's files do not name shares the *seat* of a node in its zone, and holds the same files.
//! The seat follows from the roster and the node's number alone. So the node and `deploy push` agree on it, and
//! no other node has to know.
//!
//! Invariant: a node that the files of a slot name holds exactly those files of the slot.

use std::collections::{BTreeMap, BTreeSet};

use ticket::id::SlotNo;
use ticket::manifest::{FileEntry, Roster};
use world::NodeId;

/// A holder of the roster whose files a node holds in one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seat {
    pub holder: NodeId,
    /// Position among the nodes that share the seat: 0 for the holder itself.
    pub rank: u64,
}

/// The seats of one access node, by slot.
#[derive(Clone, Debug)]
pub struct Seats(BTreeMap<SlotNo, Seat>);

impl Seats {
    pub fn of(roster: &Roster, node: NodeId) -> Seats {
        let mut neighbours: BTreeMap<SlotNo, BTreeSet<NodeId>> = BTreeMap::new();
        for file in &roster.files {
            for holder in file.holders.iter().filter(|holder| holder.zone() == node.zone()) {
                neighbours.entry(file.slot).or_default().insert(*holder);
            }
        }
        Seats(neighbours.into_iter().map(|(slot, holders)| (slot, seat_among(&holders, node))).collect())
    }

    /// Returns the seat in a slot; `None` if no node of the zone holds a file of it.
    pub fn in_slot(&self, slot: SlotNo) -> Option<Seat> {
        self.0.get(&slot).copied()
    }

    /// Returns the node's place among the holders of a file; `None` if it does not hold the file.
    pub fn place(&self, file: &FileEntry) -> Option<usize> {
        let seat = self.in_slot(file.slot)?;
        file.holders.iter().position(|holder| *holder == seat.holder)
    }
}

/// Returns the files that belong on a node. One that `issues` no packets shares no seat.
pub fn files_of(roster: &Roster, node: NodeId, issues: bool) -> impl Iterator<Item = &FileEntry> {
    let seats = Seats::of(roster, node);
    let holds = move |file: &&FileEntry| match issues {
        true => seats.place(file).is_some(),
        false => file.holders.contains(&node),
    };
    roster.files.iter().filter(holds)
}

/// Spreads further nodes evenly over the `holders` of their zone, by their numbers.
fn seat_among(holders: &BTreeSet<NodeId>, node: NodeId) -> Seat {
    if holders.contains(&node) {
        return Seat { holder: node, rank: 0 };
    }
    let index = usize::from(node.number() - 1);
    let holder = *holders.iter().nth(index % holders.len()).expect("a remainder is below the length");
    let round = index / holders.len();
    Seat { holder, rank: round.max(1) as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::{node, roster};

    /// Returns a roster whose slot 0 is for two nodes a zone, and whose slot 1 is for one.
    fn mixed() -> Roster {
        roster(&[(0, &["a1", "b1", "c1"], 9), (0, &["b2", "a2", "c2"], 9), (1, &["c1", "a1", "b1"], 9)])
    }

    fn held(name: &str, issues: bool) -> Vec<u32> {
        files_of(&mixed(), node(name), issues).map(|file| file.no.0).collect()
    }

    #[test]
    fn further_nodes_share_the_seats_of_their_zone_in_turn() {
        for (name, holder, rank) in [("a1", "a1", 0), ("a3", "a1", 1), ("a4", "a2", 1), ("b5", "b1", 2)] {
            let seat = Seats::of(&mixed(), node(name)).in_slot(SlotNo(0));
            assert_eq!(seat, Some(Seat { holder: node(holder), rank }), "{name}");
        }
    }

    #[test]
    fn an_access_node_has_files_in_every_slot() {
        assert_eq!(held("a1", true), [0, 2]);
        assert_eq!(held("a2", true), [1, 2]);
        assert_eq!(held("a3", true), [0, 2]);
    }

    #[test]
    fn a_node_that_issues_nothing_gets_no_files_of_others() {
        assert!(held("a3", false).is_empty());
    }
}
