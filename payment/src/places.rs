//! A set of places in a build's ticket files, at a bit each.

use std::collections::BTreeMap;

use ticket::id::FileNo;

use crate::row::Row;

#[derive(Default)]
pub(crate) struct Places(BTreeMap<(FileNo, u32), u64>);

impl Places {
    /// Adds a row's place, and returns true if it is new.
    pub fn insert(&mut self, row: &Row) -> bool {
        let (key, bit) = locate(row);
        let word = self.0.entry(key).or_default();
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    pub fn contains(&self, row: &Row) -> bool {
        let (key, bit) = locate(row);
        self.0.get(&key).is_some_and(|word| word & bit != 0)
    }
}

/// Returns the key of the word that has a row's place, and its bit there.
fn locate(row: &Row) -> ((FileNo, u32), u64) {
    ((row.file, row.index / u64::BITS), 1 << (row.index % u64::BITS))
}
