//! Counts one user's packets by sponsor, so that a shake issues none that the user could not open.
//!
//! Records leave in order. So a record that a user cannot open is left for the next user, and the shake wins nothing.
//! If several shakes in a row leave it, it would block the records behind it, and is withheld.
//!
//! Invariants: the counts are never too high; the queue has the binding ones. One user causes a bounded number of
//! records to be withheld.

use std::sync::atomic::{AtomicU64, Ordering};

use ticket::id::FileNo;

/// Shakes in a row that leave a record before it is withheld.
pub const LEFT_MAX: u64 = 3;
/// Records that a node withholds for the sake of one user.
pub const WITHHELD_MAX: u32 = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SponsorWins {
    /// Sponsors' ids, with their packets. A user has few.
    counts: Vec<(u32, u32)>,
    /// Records that were withheld so that this user could win.
    pub withheld: u32,
}

impl SponsorWins {
    pub fn of(&self, sponsor_id: u32) -> u32 {
        self.counts.iter().find(|(id, _)| *id == sponsor_id).map_or(0, |(_, count)| *count)
    }

    pub fn set(&mut self, sponsor_id: u32, count: u32) {
        self.counts.retain(|(id, _)| *id != sponsor_id);
        self.counts.push((sponsor_id, count));
    }

    pub fn raise(&mut self, sponsor_id: u32, count: u32) {
        self.set(sponsor_id, count.max(self.of(sponsor_id)));
    }
}

/// The record that shakes have left last, and how many did. Only such shakes write it.
#[derive(Debug, Default)]
pub struct LeftRecord(AtomicU64);

impl LeftRecord {
    /// Notes that a shake has left a record. Returns true once it is to be withheld.
    pub fn leave(&self, file: FileNo, index: u32) -> bool {
        // The count is the remainder. Two records that share a key are only withheld sooner.
        let key = (u64::from(file.0) << u32::BITS | u64::from(index)) % (u64::MAX / LEFT_MAX);
        let before = |word: u64| if word / LEFT_MAX == key { word % LEFT_MAX } else { 0 };
        let step = |word| Some(key * LEFT_MAX + (before(word) + 1).min(LEFT_MAX - 1));
        let word =
            self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, step).expect("every word has a step");
        before(word) == LEFT_MAX - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_withheld_from_the_third_shake_in_a_row_on() {
        let left = LeftRecord::default();
        let answers = [0, 0, 1, 0, 0, 0, 0, 1].map(|index| left.leave(FileNo(0), index));
        assert_eq!(answers, [false, false, false, false, false, true, true, false]);
    }
}
