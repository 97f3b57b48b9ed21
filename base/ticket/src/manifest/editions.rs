//! Looks things up in a manifest or roster that may be amended, where numbers have gaps.
//!
//! Invariant: for a build without amendments, the planned packets are exactly its budget.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{BatchEntry, FileEntry, Manifest, ManifestFile, Roster, SlotEntry};
use crate::amendment::{Amendment, Carried, Edition, InstantEntry, Lot, Packets};
use crate::id::{BatchId, FileNo, SlotNo};

/// Packets by slot and batch.
pub type Planned = BTreeMap<(SlotNo, BatchId), Packets>;

impl Roster {
    pub fn edition(&self) -> Edition {
        Edition { build: self.build, amendment: self.amendment }
    }

    pub fn file(&self, no: FileNo) -> Option<&FileEntry> {
        let place = self.files.binary_search_by_key(&no, |file| file.no).ok()?;
        self.files.get(place)
    }

    pub fn slot(&self, no: SlotNo) -> Option<&SlotEntry> {
        find_slot(&self.slots, no)
    }
}

impl Manifest {
    pub fn edition(&self) -> Edition {
        Edition { build: self.build, amendment: self.amendment().map(|amendment| amendment.id) }
    }

    /// Returns the newest amendment.
    pub fn amendment(&self) -> Option<&Amendment> {
        self.amendments.last()
    }

    /// Returns the list of instant packets that this edition has minted.
    pub fn own_instant(&self) -> &InstantEntry {
        self.amendment().map_or(&self.instant, |amendment| &amendment.instant)
    }

    pub fn file(&self, no: FileNo) -> Option<&ManifestFile> {
        let place = self.files.binary_search_by_key(&no, |file| file.entry.no).ok()?;
        self.files.get(place)
    }

    pub fn slot(&self, no: SlotNo) -> Option<&SlotEntry> {
        find_slot(&self.slots, no)
    }

    pub fn batch(&self, id: BatchId) -> Option<&BatchEntry> {
        let place = self.batches.binary_search_by_key(&id, |batch| batch.batch).ok()?;
        self.batches.get(place)
    }

    /// Returns the parts of a file that amendments have carried over.
    pub fn carried(&self, no: FileNo) -> impl Iterator<Item = &Carried> {
        self.amendments.iter().filter_map(move |amendment| {
            let place = amendment.carried.binary_search_by_key(&no, |carried| carried.file).ok()?;
            amendment.carried.get(place)
        })
    }

    /// Returns the indices of a file that are no longer part of the plan, because their money was carried over.
    pub fn carried_ranges(&self, no: FileNo) -> impl Iterator<Item = Range<u32>> {
        self.carried(no).flat_map(|carried| &carried.ranges).map(|range| range.indices())
    }

    /// Returns the packets that the files can hand out, by batch. Batches without any are left out.
    pub fn planned(&self) -> BTreeMap<BatchId, Packets> {
        let mut batches: BTreeMap<BatchId, Packets> = BTreeMap::new();
        for ((_, batch), packets) in self.planned_by_slot() {
            let sum = batches.entry(batch).or_default();
            *sum = sum.checked_add(packets).expect("a loaded manifest was checked to add up");
        }
        batches
    }

    /// Returns the same by slot and batch.
    pub fn planned_by_slot(&self) -> Planned {
        self.checked_planned().expect("a loaded manifest was checked to add up")
    }

    /// Returns `None` if a sum overflows, or if more is carried over than a slot holds.
    pub(super) fn checked_planned(&self) -> Option<Planned> {
        let mut planned = Planned::new();
        for file in &self.files {
            for part in &file.batches {
                let sum = planned.entry((file.entry.slot, part.batch)).or_default();
                *sum = sum.checked_add(part.packets())?;
            }
            for part in self.carried(file.entry.no).flat_map(|carried| &carried.batches) {
                let sum = planned.get_mut(&(file.entry.slot, part.batch))?;
                *sum = sum.checked_sub(part.packets())?;
            }
        }
        planned.retain(|_, packets| *packets != Packets::default());
        Some(planned)
    }

    /// Returns the lots of the plan, or `None` if two slots share a data key.
    pub fn lots(&self) -> Option<Vec<Lot>> {
        if !self.amendments.is_empty() {
            return Some(self.lots.clone());
        }
        let mut lots = Vec::new();
        let mut keys_before = 0;
        let mut first_packet = 0;
        for (slot, key_count) in self.slots.iter().zip(self.keys_by_slot()?) {
            if 0 < slot.count {
                lots.push(Lot { slot: slot.slot, amendment: None, keys_before, key_count, first_packet });
            }
            keys_before += key_count;
            first_packet += slot.count;
        }
        Some(lots)
    }

    /// Returns the numbers that the next amendment's files and slots begin with.
    pub fn next_numbers(&self) -> (FileNo, SlotNo) {
        if let Some(amendment) = self.amendment() {
            return (amendment.next_file, amendment.next_slot);
        }
        let files = self.files.last().map_or(0, |file| file.entry.no.0.saturating_add(1));
        // The number after the last slot is the blank slot's, whose key is told early (`keys::slots`).
        let slots = u16::try_from(self.slots.len() + 1).unwrap_or(u16::MAX);
        (FileNo(files), SlotNo(slots))
    }
}

fn find_slot(slots: &[SlotEntry], no: SlotNo) -> Option<&SlotEntry> {
    let in_place = slots.get(usize::from(no.0)).filter(|slot| slot.slot == no);
    in_place.or_else(|| slots.iter().find(|slot| slot.slot == no))
}
