//! A disk's record of a group that has moved away from it.
//!
//! The group may come back, and the member then has its old id but none of its entries. A member that missed both
//! moves still counts it as a voter, and the two could elect a leader that lacks acknowledged writes. So the disk
//! keeps its vote and the id of its last entry, and takes part in no election of a candidate with a shorter log.
//!
//! Invariant: the id is stored in the batch that deletes the entries, and it never decreases.

use std::io;

use world::GroupId;

use crate::codec::{self, pb};
use crate::engine::{Batch, EngineError, View};
use crate::log::keys::{self, Kind};
use crate::log::writer::LogWriter;
use crate::types::LogId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Departure {
    /// The last entry that the disk has held and deleted.
    pub last: Option<LogId>,
    /// True if the member has been started again since.
    pub is_back: bool,
}

impl Departure {
    pub fn load(log: &dyn View, group: GroupId) -> Result<Option<Departure>, EngineError> {
        let Some(stored) = log.get(&keys::single(group, Kind::Departure))? else { return Ok(None) };
        let stored: pb::Departure = codec::load(stored)?;
        let last = stored.last.as_ref().map(codec::log_id_from_pb).transpose()?;
        Ok(Some(Departure { last, is_back: stored.is_back }))
    }

    /// Stores the record durably. Unless the member is back, this also deletes the group's entries.
    pub async fn store(self, writer: &LogWriter, group: GroupId) -> io::Result<()> {
        let stored =
            pb::Departure { last: self.last.as_ref().map(codec::log_id_to_pb), is_back: self.is_back };
        let mut batch = Batch::new();
        batch.put(keys::single(group, Kind::Departure).to_vec(), codec::store(&stored));
        if !self.is_back {
            let first = keys::single(group, Kind::Committed);
            batch.delete_range(first.to_vec(), keys::entries_end(group).to_vec());
        }
        writer.write(batch, None).await
    }
}
