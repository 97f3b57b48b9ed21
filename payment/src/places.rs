//! A set of places in a build's ticket files, at a bit each.

use std::collections::BTreeMap;

use ticket::id::FileNo;

use crate::row::Row;

#[derive(Default)]
pub(crate) struct Places(BTreeMap<(FileNo, u32), u64>);

impl Places {
    /// Adds a row's place, and returns true if it is new.
    pub fn insert(&mut self, row: &Row) -> bool {
        let word = self.0.entry((row.file, row.index / u64::BITS)).or_default();
        let bit = 1_u64 << (row.index % u64::BITS);
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}
