//! The changes of a scheduled amendment. The seed chooses the sponsor, the slot and the amounts when the
//! operator plans it.
//!
//! Invariant: the changes of one amendment are a set, and apply in the order of [`Change::ALL`].

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// A sponsor leaves the budget.
    Leave,
    /// A sponsor orders fewer packets.
    Lower,
    /// A sponsor orders more packets.
    Raise,
    /// A new sponsor joins, or one who has left.
    Join,
    /// A slot is dropped, and the last slot gets its share.
    DropSlot,
    /// A slot is cut in two, and the second half is a new slot.
    AddSlot,
    /// The slots that have not begun get other shares.
    Reweigh,
    /// Packets that past slots did not hand out go to later slots.
    CarryOver,
}

impl Change {
    pub const ALL: [Change; 8] = [
        Change::Leave,
        Change::Lower,
        Change::Raise,
        Change::Join,
        Change::DropSlot,
        Change::AddSlot,
        Change::Reweigh,
        Change::CarryOver,
    ];

    /// Returns its name in drill files and in counts.
    pub fn name(self) -> &'static str {
        ["leave", "lower", "raise", "join", "drop-slot", "add-slot", "reweigh", "carry-over"][self as usize]
    }
}

/// Set of changes. Files hold it as a list of names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Change>", into = "Vec<Change>")]
pub struct Changes([bool; Change::ALL.len()]);

impl Changes {
    pub fn contains(self, change: Change) -> bool {
        self.0[change as usize]
    }

    pub fn iter(self) -> impl Iterator<Item = Change> {
        Change::ALL.into_iter().filter(move |change| self.contains(*change))
    }
}

impl From<Vec<Change>> for Changes {
    fn from(list: Vec<Change>) -> Changes {
        Changes(Change::ALL.map(|change| list.contains(&change)))
    }
}

impl From<Changes> for Vec<Change> {
    fn from(changes: Changes) -> Vec<Change> {
        changes.iter().collect()
    }
}

/// Circumstances of the amendments of a run.
#[derive(Clone, Copy, Debug)]
pub struct Amending {
    /// True if zones are cut off or killed during amendments.
    pub is_struck: bool,
    /// True if the operator also stops and resumes sponsors.
    pub has_stops: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_read_by_the_name_that_the_manual_lists() {
        let manual = include_str!("../../../docs/simulation/amendments.md");
        for change in Change::ALL {
            let name = change.name();
            let read: Changes = serde_json::from_str(&format!("[{name:?}]")).expect("a list of changes");
            assert_eq!(Vec::from(read), [change]);
            assert!(manual.contains(&format!("| `{name}` |")), "{name} has no row");
        }
    }
}
