//! Reads a group's log: the newest entries from memory, and older ones from the engine.
//!
//! Invariant: the two parts join without a gap, even while entries leave the cache. To ensure this, the
//! engine's state is pinned under the lock that guards eviction.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, stream};
use openraft::entry::RaftEntry;
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use world::GroupId;

use crate::codec;
use crate::engine::{Engine, EngineError, View, is_empty, scan};
use crate::log::keys;
use crate::log::tail::Tail;
use crate::types::{Entry, TypeConfig, Vote};

/// Size limit of one limited read, which keeps an append request well below the frame size.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

type Found = Result<Vec<Entry>, EngineError>;

pub(super) struct Shared {
    pub(super) group: GroupId,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) tail: Mutex<Tail>,
}

#[derive(Clone)]
pub struct LogReader {
    pub(super) shared: Arc<Shared>,
}

impl LogReader {
    pub(crate) fn bytes_from(&self, index: u64) -> u64 {
        self.shared.tail.lock().bytes_from(index)
    }

    pub(crate) fn first_within(&self, bytes: u64) -> u64 {
        self.shared.tail.lock().first_within(bytes)
    }

    /// Returns the entries of `range` that the log holds: at least one, and no more after `bytes_max`.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Found {
        let tail = self.shared.tail.lock();
        let from = range.start.max(tail.first);
        let to = range.end.min(tail.next());
        if from >= to {
            return Ok(Vec::new());
        }
        let stored = from..to.min(tail.base());
        let mut bytes = 0;
        // A limited read may end where the engine's part ends: the rest comes with the next one.
        let cached = if to <= tail.base() || (!stored.is_empty() && bytes_max < usize::MAX) {
            Vec::new()
        } else {
            let entries = tail.cached(from.max(tail.base())..to).take_while(|(_, size)| {
                let room = bytes < bytes_max;
                bytes += size;
                room
            });
            entries.map(|(entry, _)| entry.clone()).collect()
        };
        if stored.is_empty() {
            return Ok(cached);
        }
        let pinned = self.shared.engine.snapshot();
        drop(tail);
        let mut entries = read_stored(&*pinned, self.shared.group, stored, bytes_max)?;
        entries.extend(cached);
        Ok(entries)
    }
}

fn read_stored(view: &dyn View, group: GroupId, range: Range<u64>, bytes_max: usize) -> Found {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let from = keys::entry(group, range.start);
    let to = keys::entry(group, range.end);
    scan(view, &from, &to, |key, value| {
        let expected = range.start + entries.len() as u64;
        if keys::entry_index(key) != Some(expected) {
            return Ok(false);
        }
        let entry = decode(value)?;
        if entry.index() != expected {
            return Err(EngineError::Corrupt(format!(
                "log entry {} is stored under index {expected}",
                entry.index()
            )));
        }
        bytes += value.len();
        entries.push(entry);
        Ok(bytes < bytes_max)
    })?;
    let next = range.start + entries.len() as u64;
    if next == range.end || bytes >= bytes_max {
        return Ok(entries);
    }
    Err(EngineError::Corrupt(format!("{group}: entry {next} is missing from the log")))
}

pub(super) fn decode(value: &[u8]) -> Result<Entry, EngineError> {
    Ok(codec::entry_from_pb(codec::load(Bytes::copy_from_slice(value))?)?)
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(half_open(&range), usize::MAX)?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.tail.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(start..end, READ_BYTES_MAX)?)
    }

    /// Streams in pages, because a restart may have to apply the whole log.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = half_open(&range);
        let page = Vec::new().into_iter();
        stream::unfold((self.clone(), range, page), |(reader, mut range, mut page)| async move {
            if let Some(entry) = page.next() {
                return Some((Ok(entry), (reader, range, page)));
            }
            match reader.read(range.clone(), READ_BYTES_MAX) {
                Ok(entries) => {
                    range.start = entries.last()?.index() + 1;
                    page = entries.into_iter();
                    page.next().map(|entry| (Ok(entry), (reader, range, page)))
                }
                Err(error) => {
                    range.start = range.end;
                    Some((Err(io::Error::from(error)), (reader, range, page)))
                }
            }
        })
    }
}

/// Returns true if a group's log holds entries, or has held some that were purged.
pub(crate) fn has_begun(log: &dyn View, group: GroupId) -> Result<bool, EngineError> {
    Ok(!is_empty(log, &keys::single(group, keys::Kind::Purged), &keys::entries_end(group))?)
}
