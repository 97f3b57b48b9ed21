//! Reads single records of the ticket files.
//!
//! Invariant: a file is verified when it is first needed. Memory holds one block of records.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ticket::file::{CheckedFile, RecordRange};
use ticket::id::FileNo;
use ticket::limits::CHUNK_RECORDS;
use ticket::manifest::Manifest;
use ticket::open::Packet;
use ticket::record::{Position, Record};

use super::error::RecoverError;
use crate::reconcile::Sources;
use crate::reconcile::plan::PlanFiles;

pub(super) struct Records<'a> {
    sources: &'a Sources,
    plan: PlanFiles,
    checked: BTreeMap<FileNo, CheckedFile>,
    block: Option<(FileNo, RecordRange)>,
}

impl<'a> Records<'a> {
    pub fn open(sources: &'a Sources) -> Result<Records<'a>, RecoverError> {
        Ok(Records { sources, plan: PlanFiles::of(sources)?, checked: BTreeMap::new(), block: None })
    }

    pub fn manifest(&self) -> &Manifest {
        &self.plan.manifest
    }

    /// Returns a record and its packet; `None` if the plan has no such place. It is fastest in the files' order.
    pub fn read(&mut self, file: FileNo, index: u32) -> Result<Option<(Record, Packet)>, RecoverError> {
        let entry = self.plan.manifest.file(file).map(|file| &file.entry);
        let Some(entry) = entry.filter(|entry| index < entry.count) else { return Ok(None) };
        let held = self.block.as_ref().filter(|(held, _)| *held == file);
        let mut record = held.and_then(|(_, block)| block.record(index));
        if record.is_none() {
            let Sources { disk, build_dir, .. } = self.sources;
            let checked = match self.checked.entry(file) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(CheckedFile::check(&**disk, &entry.path_in(build_dir), entry)?)
                }
            };
            let first = index - index % CHUNK_RECORDS;
            let block = checked.read(&**disk, first..entry.count.min(first.saturating_add(CHUNK_RECORDS)))?;
            record = block.record(index);
            self.block = Some((file, block));
        }
        let record = record.expect("the block spans the record");
        match self.plan.keys.open(Position { slot: entry.slot, file, index }, &record) {
            Ok(packet) => Ok(Some((record, packet))),
            Err(error) => Err(RecoverError::Damaged(format!("record {index} of file {file}: {error}"))),
        }
    }
}
