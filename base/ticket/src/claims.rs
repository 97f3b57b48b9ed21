//! Combines the claims and returns of one slot to find the free records and the owners of the others.
//!
//! ```text
//!   generation 0   |-- a1 ------------|-- b1 --|................ free ................|
//!                            returned
//!   generation 1             |- c1 -|..|  free
//! ```
//! A claim takes the first records of a free range. Records that its owner returns form a free range of the
//! next generation. So claims of one generation never overlap, and a record has one owner at a time.
//!
//! A compromised node can write any claim in its own name. So a claim takes effect only once a free range
//! begins at its place. It then takes at least one record and at most that range. Until then it has no
//! effect.
//!
//! Invariants: every record of the slot is either free or owned by exactly one claim that has not returned
//! it. Claims may be added in any order, provided that each precedes its return. No claim takes a record from
//! its owner.

use std::collections::BTreeMap;

use world::UnixMs;

use crate::control::{ClaimKind, ClaimPlace, ClaimRecord, ControlError, ReturnRecord, decode};
pub use crate::id::Owner;
use crate::id::{BuildId, FileNo, SlotNo};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeRange {
    pub place: ClaimPlace,
    pub to: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owned {
    pub owner: Owner,
    /// First record after the range, returned records left out.
    pub to: u32,
    /// Time of the claim, and the unissued records that its owner held with it.
    pub at_ms: UnixMs,
    pub held: u32,
}

#[derive(Clone, Debug)]
struct Claimed {
    owner: Owner,
    to: u32,
    at_ms: UnixMs,
    held: u32,
    returned_from: Option<u32>,
    /// True once a free range began at its place.
    counts: bool,
}

#[derive(Clone, Debug)]
pub struct SlotClaims {
    slot: SlotNo,
    claims: BTreeMap<ClaimPlace, Claimed>,
    free: BTreeMap<ClaimPlace, u32>,
}

impl SlotClaims {
    /// Starts with all records free: `files` gives the length of every file of the slot.
    pub fn new(slot: SlotNo, files: impl IntoIterator<Item = (FileNo, u32)>) -> SlotClaims {
        let whole = |(file, count)| (ClaimPlace { slot, file, from: 0, generation: 0 }, count);
        let free = files.into_iter().filter(|(_, count)| 0 < *count).map(whole).collect();
        SlotClaims { slot, claims: BTreeMap::new(), free }
    }

    pub fn slot(&self) -> SlotNo {
        self.slot
    }

    /// Adds a key and value from the system group, if they are a claim or return of this build and slot. A
    /// repeated or invalid pair changes nothing.
    pub fn add_pair(&mut self, build: BuildId, key: &str, value: &[u8]) -> Result<(), ControlError> {
        match ClaimPlace::parse(build, key).filter(|(place, _)| place.slot == self.slot) {
            Some((place, ClaimKind::Claim)) => self.claim(place, &decode(key, value)?),
            Some((place, ClaimKind::Return)) => self.give_back(place, &decode(key, value)?),
            None => {}
        }
        Ok(())
    }

    /// Adds a claim. The first claim of a place wins.
    pub fn claim(&mut self, place: ClaimPlace, record: &ClaimRecord) {
        let owner = Owner { node: record.node, boot_epoch: record.boot_epoch };
        let ClaimRecord { to, at_ms, held, .. } = *record;
        let claimed = Claimed { owner, to, at_ms, held, returned_from: None, counts: false };
        self.claims.entry(place).or_insert(claimed);
        if let Some(to) = self.free.remove(&place) {
            self.set_free(place, to);
        }
    }

    /// Adds a return, which frees its records in the next generation. The first return of a claim wins.
    pub fn give_back(&mut self, place: ClaimPlace, record: &ReturnRecord) {
        let Some(claimed) = self.claims.get_mut(&place) else { return };
        if claimed.returned_from.is_none() {
            claimed.returned_from = Some(record.first);
            let to = claimed.to;
            let counts = claimed.counts;
            if counts {
                self.set_free(place, to);
            }
        }
    }

    /// Hands a range to the claim at its place, and frees what that claim leaves or returns. Without such a
    /// claim, the whole range is free.
    fn set_free(&mut self, place: ClaimPlace, to: u32) {
        let mut ranges = vec![(place, to)];
        while let Some((place, to)) = ranges.pop() {
            if to <= place.from {
                continue;
            }
            let Some(claimed) = self.claims.get_mut(&place) else {
                self.free.insert(place, to);
                continue;
            };
            claimed.counts = true;
            claimed.to = claimed.to.clamp(place.from + 1, to);
            ranges.push((ClaimPlace { from: claimed.to, ..place }, to));
            let returned = claimed.returned_from.zip(place.generation.checked_add(1));
            claimed.returned_from = returned.map(|(first, generation)| {
                let from = first.clamp(place.from, claimed.to);
                ranges.push((ClaimPlace { from, generation, ..place }, claimed.to));
                from
            });
        }
    }

    /// Returns the free ranges of one file, by their first record.
    pub fn free(&self, file: FileNo) -> impl Iterator<Item = FreeRange> + '_ {
        let place = |from, generation| ClaimPlace { slot: self.slot, file, from, generation };
        let of_file = self.free.range(place(0, 0)..=place(u32::MAX, u16::MAX));
        of_file.map(|(place, to)| FreeRange { place: *place, to: *to })
    }

    /// Returns the process that has written the claim of a place.
    pub fn claimant(&self, place: ClaimPlace) -> Option<Owner> {
        self.claims.get(&place).map(|claimed| claimed.owner)
    }

    /// Returns the process that may issue a record, or `None` while the record is free.
    pub fn owner(&self, file: FileNo, index: u32) -> Option<Owner> {
        let place = |from, generation| ClaimPlace { slot: self.slot, file, from, generation };
        let mut before = self.claims.range(place(0, 0)..=place(index, u16::MAX));
        let holds = |claimed: &Claimed| claimed.counts && index < claimed.returned_from.unwrap_or(claimed.to);
        // Mostly the last one.
        before.rfind(|(_, claimed)| holds(claimed)).map(|(_, claimed)| claimed.owner)
    }

    /// Returns every claim with the records that its owner may issue, returned ones left out.
    pub fn owned(&self) -> impl Iterator<Item = (ClaimPlace, Owned)> + '_ {
        self.claims.iter().filter(|(_, claimed)| claimed.counts).map(|(place, claimed)| {
            let to = claimed.returned_from.unwrap_or(claimed.to);
            assert!(place.from <= to, "a claim gives back more than it holds");
            assert!(to <= claimed.to, "a claim gives back more than it holds");
            (*place, Owned { owner: claimed.owner, to, at_ms: claimed.at_ms, held: claimed.held })
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use world::Epoch;

    use super::*;
    use crate::control::FORMAT;

    const COUNT: u32 = 100;

    fn slot() -> SlotClaims {
        SlotClaims::new(SlotNo(2), [(FileNo(7), COUNT), (FileNo(8), 0)])
    }

    fn place(from: u32, generation: u16) -> ClaimPlace {
        ClaimPlace { slot: SlotNo(2), file: FileNo(7), from, generation }
    }

    fn by(node: &str, to: u32) -> ClaimRecord {
        let node = node.parse().expect("a node");
        let zone_epoch = Epoch(0);
        let at_ms = UnixMs(0);
        ClaimRecord { format: FORMAT, node, boot_epoch: 1, zone_epoch, to, held: to, at_ms, withheld: 0 }
    }

    fn rest(first: u32) -> ReturnRecord {
        ReturnRecord { format: FORMAT, first, at_ms: UnixMs(0), withheld: 0 }
    }

    #[test]
    fn a_claim_takes_nothing_from_another_node_whatever_it_says() {
        let mut claims = slot();
        let free = |claims: &SlotClaims| -> Vec<(u32, u16, u32)> {
            claims.free(FileNo(7)).map(|free| (free.place.from, free.place.generation, free.to)).collect()
        };
        claims.claim(place(0, 0), &by("a1", 40));
        for (place, to) in [
            (place(0, 0), 41),
            (place(39, 0), 60),
            (place(40, 1), 60),
            (place(60, 0), 10),
            (place(100, 0), 200),
        ] {
            claims.claim(place, &by("b1", to));
        }
        claims.give_back(place(39, 0), &rest(0));
        assert_eq!(free(&claims), [(40, 0, 100)]);
        // b1's claim of the next place counts from now on.
        claims.claim(place(40, 0), &by("c1", 60));
        assert_eq!(free(&claims), [(61, 0, 100)]);
        claims.claim(place(61, 0), &by("b1", u32::MAX));
        assert!(free(&claims).is_empty());
        for first in [7, 80] {
            claims.give_back(place(61, 0), &rest(first));
            assert_eq!(free(&claims), [(61, 1, 100)], "the first return stands");
        }
        let owners = [39, 40, 59, 60, 61].map(|record| claims.owner(FileNo(7), record));
        let owners = owners.map(|owner| owner.map(|owner| owner.node.to_string()).unwrap_or_default());
        assert_eq!(owners, ["a1", "c1", "c1", "b1", ""]);
    }

    proptest! {
        #[test]
        fn every_record_is_free_or_has_one_owner(
            acts in proptest::collection::vec((0u8..4, any::<prop::sample::Index>(), 1u32..40), 0..60),
        ) {
            let mut claims = slot();
            let mut written = Vec::new();
            for (kind, which, size) in acts {
                if kind < 2 {
                    let free: Vec<FreeRange> = claims.free(FileNo(7)).collect();
                    let Some(range) = (!free.is_empty()).then(|| free[which.index(free.len())]) else { continue };
                    let record = by("a1", range.to.min(range.place.from + size));
                    claims.claim(range.place, &record);
                    written.push((range.place, Ok(record)));
                } else if kind == 2 {
                    let open: Vec<_> = claims.claims.iter().filter(|(_, c)| c.returned_from.is_none()).collect();
                    let Some((place, claimed)) = (!open.is_empty()).then(|| open[which.index(open.len())]) else { continue };
                    let place = *place;
                    let record = rest(claimed.to.min(place.from + size - 1));
                    claims.give_back(place, &record);
                    written.push((place, Err(record)));
                } else {
                    // As a node may that was taken over.
                    let owners = |claims: &SlotClaims| (0..COUNT).map(|at| claims.owner(FileNo(7), at)).collect::<Vec<_>>();
                    let before = owners(&claims);
                    let from = u32::try_from(which.index(100)).expect("small");
                    let place = place(from, u16::from(size.is_multiple_of(2)));
                    let record = by("b1", 3 * size);
                    claims.claim(place, &record);
                    written.push((place, Ok(record)));
                    let kept = before.iter().zip(owners(&claims)).all(|(was, is)| was.is_none() || *was == is);
                    prop_assert!(kept, "{place:?} takes records from their owners");
                }
            }
            let mut seen = std::collections::BTreeSet::new();
            let ranges = claims.owned().map(|(place, owned)| (place.from, owned.to));
            for (from, to) in ranges.chain(claims.free(FileNo(7)).map(|free| (free.place.from, free.to))) {
                for record in from..to {
                    prop_assert!(seen.insert(record), "record {record} is free or owned twice");
                }
            }
            prop_assert_eq!(seen.len(), COUNT as usize);
            let free: u32 = claims.free(FileNo(7)).map(|free| free.to - free.place.from).sum();
            let owned = (0..COUNT).filter(|record| claims.owner(FileNo(7), *record).is_some()).count();
            prop_assert_eq!(owned + free as usize, COUNT as usize);
            // In any order they add up to the same; the store shows them in that of their keys.
            for sign in [1, -1] {
                written.sort_by_key(|(place, _)| sign * i64::from(place.from));
                let mut again = slot();
                for (place, record) in &written {
                    match record {
                        Ok(record) => again.claim(*place, record),
                        Err(record) => again.give_back(*place, record),
                    }
                }
                prop_assert_eq!(&again.free, &claims.free);
            }
        }
    }
}
