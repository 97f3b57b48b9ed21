//! Looks up single records: what the plan says about them, and who had claimed them.
//!
//! A ticket file is verified once, when it is first needed. Afterwards only the blocks that hold wanted
//! records are read, and each is checked against its digest.
//!
//! Invariant: claims are never cached, so they are newer than the chunks and rows that they judge.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::try_join_all;
use kvsvr::api::Kv;
use ticket::claims::SlotClaims;
use ticket::control::file_claims_prefix;
use ticket::file::{CheckedFile, FileError};
use ticket::id::FileNo;
use ticket::limits::CHUNK_RECORDS;
use ticket::manifest::{FileEntry, Manifest};
use ticket::open::Packet;
use ticket::record::Position;
use world::disk::Disk;

use super::marks::Spot;
use super::outcome::{FollowError, Stop};
use crate::cores;
use crate::reconcile::plan::PlanFiles;
use crate::reconcile::report::Finding;

pub(super) struct Records {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    plan: PlanFiles,
    checked: BTreeMap<FileNo, CheckedFile>,
}

impl Records {
    pub fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Records, FileError> {
        let disk = Arc::clone(disk);
        let dir = dir.to_owned();
        let plan = PlanFiles::open(Arc::clone(&disk), &dir)?;
        Ok(Records { disk, dir, plan, checked: BTreeMap::new() })
    }

    pub fn manifest(&self) -> &Manifest {
        &self.plan.manifest
    }

    pub fn has(&self, spot: Spot) -> bool {
        is_planned(self.manifest(), spot)
    }

    /// Decrypts these records. Positions that the plan does not have are left out.
    pub fn packets(&mut self, spots: impl Iterator<Item = Spot>) -> Result<BTreeMap<Spot, Packet>, Stop> {
        let mut spots: Vec<Spot> = spots.filter(|spot| self.has(*spot)).collect();
        spots.sort_unstable();
        self.check_files(spots.iter().map(|spot| spot.file).collect())?;
        let block_of = |spot: &Spot| (spot.file, spot.index / CHUNK_RECORDS);
        let blocks: Vec<&[Spot]> = spots.chunk_by(|one, other| block_of(one) == block_of(other)).collect();
        let mut packets = Vec::with_capacity(spots.len());
        for block in
            cores::map(blocks, |block| self.decrypt(block).map_err(|why| damaged(block[0].file, why)))
        {
            packets.extend(block?);
        }
        Ok(spots.into_iter().zip(packets).collect())
    }

    /// Verifies those of these files that it has not used before.
    fn check_files(&mut self, files: BTreeSet<FileNo>) -> Result<(), Stop> {
        let new: Vec<FileNo> = files.into_iter().filter(|file| !self.checked.contains_key(file)).collect();
        let checked = cores::map(new, |file| {
            let entry = entry(self.manifest(), file).expect("the plan has these records");
            (file, CheckedFile::check(&*self.disk, &entry.path_in(&self.dir), entry))
        });
        for (file, checked) in checked {
            self.checked.insert(file, checked.map_err(|error| damaged(file, error.to_string()))?);
        }
        Ok(())
    }

    /// Decrypts records of one checked file, which are in order.
    fn decrypt(&self, spots: &[Spot]) -> Result<Vec<Packet>, String> {
        let first = spots[0];
        let last = spots[spots.len() - 1];
        let entry = entry(self.manifest(), first.file).expect("the plan has these records");
        let file = &self.checked[&entry.no];
        let range = file.read(&*self.disk, first.index..last.index + 1).map_err(|error| error.to_string())?;
        let open = |&Spot { file, index }: &Spot| {
            let record = range.record(index).expect("the range spans these records");
            let at = Position { slot: entry.slot, file, index };
            self.plan.keys.open(at, &record).map_err(|error| format!("record {index}: {error}"))
        };
        spots.iter().map(open).collect()
    }

    /// Reads the claims on these files. Files that the plan does not have are left out.
    pub async fn claims(
        &self,
        kv: &dyn Kv,
        files: BTreeSet<FileNo>,
    ) -> Result<BTreeMap<FileNo, SlotClaims>, FollowError> {
        let build = self.manifest().build;
        let entries: Vec<&FileEntry> =
            files.iter().filter_map(|file| entry(self.manifest(), *file)).collect();
        let prefixes: Vec<String> =
            entries.iter().map(|it| file_claims_prefix(build, it.slot, it.no)).collect();
        let pages = try_join_all(prefixes.iter().map(|prefix| kv.range(prefix.as_bytes()))).await?;
        let mut found = BTreeMap::new();
        for (entry, page) in entries.into_iter().zip(pages) {
            let mut claims = SlotClaims::new(entry.slot, [(entry.no, entry.count)]);
            for pair in page.pairs {
                let key = String::from_utf8_lossy(&pair.key);
                claims.add_pair(build, &key, &pair.value).map_err(Stop::unreadable)?;
            }
            found.insert(entry.no, claims);
        }
        Ok(found)
    }
}

fn damaged(file: FileNo, reason: String) -> Stop {
    Stop::Finding(Finding::File { file: file.0, reason })
}

fn is_planned(manifest: &Manifest, Spot { file, index }: Spot) -> bool {
    let is_carried = manifest.carried_ranges(file).any(|range| range.contains(&index));
    !is_carried && entry(manifest, file).is_some_and(|entry| index < entry.count)
}

fn entry(manifest: &Manifest, file: FileNo) -> Option<&FileEntry> {
    manifest.file(file).map(|file| &file.entry)
}
