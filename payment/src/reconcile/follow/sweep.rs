//! The position of a pass over all rows of a build, which finds what no lookup has found.
//!
//! The pass skips rows whose record is done, because comparing them would read the ticket files at random. A
//! forged row could hide behind such a record. So a record that two rows name is contested, and the next
//! pass judges all its rows.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::marks::{Marks, Spot};

#[derive(Default)]
pub(super) struct Sweep {
    /// The group that is being read, and its last key so far; `None` between passes.
    cursor: Option<(u32, Option<Bytes>)>,
    /// Records that rows of this pass have named.
    named: Marks,
    contested: BTreeSet<Spot>,
    /// True if a record was first contested in this pass.
    must_repeat: bool,
    has_passed: bool,
}

impl Sweep {
    /// Begins a pass at the first row.
    pub fn begin(&mut self) {
        self.cursor = Some((0, None));
        self.named = Marks::default();
        self.must_repeat = false;
    }

    /// Begins a pass, and forgets that earlier ones have ended.
    pub fn begin_anew(&mut self) {
        self.begin();
        self.has_passed = false;
    }

    /// Returns true once a pass has ended.
    pub fn has_passed(&self) -> bool {
        self.has_passed
    }

    pub fn cursor(&self) -> Option<(u32, Option<Bytes>)> {
        self.cursor.clone()
    }

    pub fn is_running(&self) -> bool {
        self.cursor.is_some()
    }

    pub fn is_contested(&self, spot: Spot) -> bool {
        self.contested.contains(&spot)
    }

    /// Moves past a page whose rows named these records. `last` is its last key; an empty page ends a group.
    pub fn advance(&mut self, spots: Vec<Spot>, last: Option<Bytes>, groups: u32) {
        for spot in spots {
            if !self.named.insert(spot) {
                self.must_repeat |= self.contested.insert(spot);
            }
        }
        let (group, _) = self.cursor.take().expect("a pass is running");
        if last.is_some() {
            self.cursor = Some((group, last));
        } else if group + 1 < groups {
            self.cursor = Some((group + 1, None));
        } else if self.must_repeat {
            self.begin();
        } else {
            self.has_passed = true;
        }
    }
}
