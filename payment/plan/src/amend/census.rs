//! Counts what each lot of the amended edition holds. The manifest has most of that. Files are opened only for
//! what it lacks: the money in a range that is carried over, and the face values of a batch with tiers.
//!
//! Invariant: a packet that is carried over, now or earlier, counts for no lot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rayon::prelude::*;
use ticket::amendment::{AmendmentId, Carried, CarriedRange, FileBatch};
use ticket::file::TicketFile;
use ticket::id::{BatchId, FileNo, SlotNo};
use ticket::keys::KeyList;
use ticket::manifest::{FileEntry, ManifestFile};
use ticket::money::{Fen, Tally};
use ticket::open::{OpenKeyring, Packet};
use world::disk::RealDisk;

use super::base::Base;
use crate::error::BuildError;

/// A slot, and the amendment that minted some of its files.
pub(super) type LotId = (SlotNo, Option<AmendmentId>);

pub(super) fn lot_of(entry: &FileEntry) -> LotId {
    (entry.slot, entry.amendment)
}

/// Some packets of one batch.
#[derive(Clone, Debug, Default)]
pub(super) struct Stock {
    pub sum: Tally,
    /// Number of packets of each amount; empty unless they were counted.
    pub faces: BTreeMap<Fen, u64>,
}

impl Stock {
    pub fn add(&mut self, other: &Stock) {
        self.sum.accumulate(other.sum);
        for (face, count) in &other.faces {
            *self.faces.entry(*face).or_default() += count;
        }
    }
}

pub(super) struct Census<'a> {
    base: &'a Base,
    pub stocks: BTreeMap<BatchId, BTreeMap<LotId, Stock>>,
    /// Ranges that this amendment carries over, by file.
    pub carried: Vec<Carried>,
}

impl<'a> Census<'a> {
    /// Counts the lots, without the `unclaimed` ranges.
    pub fn take(
        base: &'a Base,
        unclaimed: &BTreeMap<FileNo, Vec<CarriedRange>>,
    ) -> Result<Census<'a>, BuildError> {
        let mut census = Census { base, stocks: BTreeMap::new(), carried: carry(base, unclaimed)? };
        for file in &base.manifest.files {
            let gone: Vec<FileBatch> = census.carried_of(file).flat_map(|it| it.batches.clone()).collect();
            for part in &file.batches {
                let mut left = part.packets();
                for carried in gone.iter().filter(|carried| carried.batch == part.batch) {
                    left = left.checked_sub(carried.packets()).expect("a file holds what is carried from it");
                }
                let lots = census.stocks.entry(part.batch).or_default();
                lots.entry(lot_of(&file.entry))
                    .or_default()
                    .sum
                    .accumulate(Tally::new(left.count, left.amount_fen));
            }
        }
        Ok(census)
    }

    fn carried_of(&self, file: &ManifestFile) -> impl Iterator<Item = &Carried> {
        let no = file.entry.no;
        let place = self.carried.binary_search_by_key(&no, |carried| carried.file).ok();
        self.base.manifest.carried(no).chain(place.map(|place| &self.carried[place]))
    }

    /// Counts the face values of these batches, in the lots that are `wanted`.
    pub fn count_faces(
        &mut self,
        batches: &BTreeSet<BatchId>,
        wanted: impl Fn(LotId) -> bool,
    ) -> Result<(), BuildError> {
        let holds_any = |file: &&ManifestFile| file.batches.iter().any(|part| batches.contains(&part.batch));
        let files = self.base.manifest.files.iter().filter(|file| wanted(lot_of(&file.entry)));
        let files: Vec<&ManifestFile> = files.filter(holds_any).collect();
        if files.is_empty() {
            return Ok(());
        }
        let keys = keyring(self.base);
        let count = |file: &&ManifestFile| {
            let gone: Vec<Range<u32>> =
                self.carried_of(file).flat_map(|it| &it.ranges).map(CarriedRange::indices).collect();
            let mut faces: BTreeMap<(BatchId, Fen), u64> = BTreeMap::new();
            open(self.base, &keys, &file.entry, |packet| {
                let is_there = !gone.iter().any(|range| range.contains(&packet.position.index));
                if is_there && batches.contains(&packet.id.batch) {
                    *faces.entry((packet.id.batch, packet.amount)).or_default() += 1;
                }
            })?;
            Ok((lot_of(&file.entry), faces))
        };
        let counted: Vec<_> = files.par_iter().map(count).collect::<Result<_, BuildError>>()?;
        for (lot, faces) in counted {
            for ((batch, face), count) in faces {
                let stock = self.stocks.entry(batch).or_default().entry(lot).or_default();
                *stock.faces.entry(face).or_default() += count;
            }
        }
        Ok(())
    }
}

/// Adds up the money in the ranges that no earlier amendment has carried over.
fn carry(base: &Base, unclaimed: &BTreeMap<FileNo, Vec<CarriedRange>>) -> Result<Vec<Carried>, BuildError> {
    let mut files = Vec::new();
    for (no, ranges) in unclaimed {
        let earlier: Vec<Range<u32>> = base.manifest.carried_ranges(*no).collect();
        let is_new =
            |range: &&CarriedRange| earlier.iter().all(|it| it.end <= range.from || range.to <= it.start);
        let ranges: Vec<CarriedRange> = ranges.iter().filter(is_new).copied().collect();
        let file = base.manifest.file(*no).filter(|_| !ranges.is_empty());
        files.extend(file.map(|file| (&file.entry, ranges)));
    }
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let keys = keyring(base);
    let carried = |(entry, ranges): (&FileEntry, Vec<CarriedRange>)| {
        let mut sums: BTreeMap<BatchId, Tally> = BTreeMap::new();
        open(base, &keys, entry, |packet| {
            if ranges.iter().any(|range| range.indices().contains(&packet.position.index)) {
                sums.entry(packet.id.batch).or_default().accumulate(Tally::one(packet.amount));
            }
        })?;
        let part = |(batch, sum): (BatchId, Tally)| {
            let count = u32::try_from(sum.count).expect("at most a file's records");
            FileBatch { batch, count, amount_fen: sum.fen }
        };
        Ok(Carried { file: entry.no, ranges, batches: sums.into_iter().map(part).collect() })
    };
    files.into_par_iter().map(carried).collect()
}

fn keyring(base: &Base) -> OpenKeyring {
    OpenKeyring::of(&base.secret, &base.manifest, KeyList::all(base.manifest.key_count))
}

/// Verifies and decrypts a file, and shows each of its packets to `visit`.
fn open(
    base: &Base,
    keys: &OpenKeyring,
    entry: &FileEntry,
    mut visit: impl FnMut(&Packet),
) -> Result<(), BuildError> {
    let path = entry.path_in(&base.dir);
    let file =
        TicketFile::load(&RealDisk, &path, entry).map_err(|error| BuildError::Amend(error.to_string()))?;
    let mut failure = None;
    keys.open_all((entry.slot, entry.no), file.all(), |_, opened| match opened {
        Ok(packet) => visit(&packet),
        Err(error) => failure = Some(error),
    });
    let hint = "check the directory with `hongbao plan verify --full`";
    failure.map_or(Ok(()), |error| Err(BuildError::Amend(format!("{}: {error}; {hint}", path.display()))))
}
