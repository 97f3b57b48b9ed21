//! A run: a file of records in the order of their keys.
//!
//! ```text
//!   block    length u32 | check 16 | packed     the check is BLAKE3 of the file's name, the block's offset
//!   packed   its records, compressed with LZ4   and `packed`
//!   record   key u64 | length u32 | body
//! ```
//! Numbers are big-endian. A run has no format number, because only a checkpoint leads to it.
//!
//! Invariant: no record is returned before its block has passed its check.

use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use world::disk::{Draft, Opened};

use super::{Folder, SpillError};

const SUFFIX: &str = ".run";
const KEY_LEN: usize = 8;
const LENGTH_LEN: usize = 4;
const CHECK_LEN: usize = 16;
const BLOCK_HEAD_LEN: usize = LENGTH_LEN + CHECK_LEN;
const RECORD_HEAD_LEN: usize = KEY_LEN + LENGTH_LEN;
/// Size at which a block ends. A merge holds one block of each run.
const BLOCK_BYTES: usize = 16 << 10;
/// Maximum size of a block. No pair of the KV is larger.
const BLOCK_BYTES_MAX: usize = 64 << 20;
/// Attempts to write a run that other commands delete before it is open.
const ATTEMPTS_MAX: u32 = 4;

/// Appends a record whose body is the concatenation of `parts`.
pub(super) fn append_record(bytes: &mut Vec<u8>, key: u64, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let length = u32::try_from(length).expect("a record holds at most one pair of the KV");
    bytes.extend_from_slice(&key.to_be_bytes());
    bytes.extend_from_slice(&length.to_be_bytes());
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
}

/// Returns key and body of the record that `bytes` begin with; `None` at their end.
pub(super) fn first_record(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (key, rest) = bytes.split_first_chunk::<KEY_LEN>()?;
    let (length, rest) = rest.split_first_chunk::<LENGTH_LEN>()?;
    Some((u64::from_be_bytes(*key), rest.get(..u32::from_be_bytes(*length) as usize)?))
}

fn check(name: &str, offset: u64, records: &[u8]) -> [u8; CHECK_LEN] {
    let mut hasher = blake3::Hasher::new();
    // The records come first, because BLAKE3 is fastest on aligned input.
    hasher.update(records).update(name.as_bytes()).update(&offset.to_be_bytes());
    *hasher.finalize().as_bytes().first_chunk().expect("16 of 32 bytes")
}

/// A run as a checkpoint names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::reconcile) struct RunEntry {
    pub name: String,
    bytes: u64,
    /// Number of merges that its records have been through.
    pub level: u32,
}

#[derive(Clone)]
pub(in crate::reconcile) struct Run {
    pub entry: RunEntry,
    folder: Folder,
    file: Arc<dyn Opened>,
}

impl Run {
    /// Opens a run of an earlier process.
    pub fn open(folder: &Folder, entry: RunEntry) -> Result<Run, SpillError> {
        let file = folder.disk.load(&folder.path.join(&entry.name));
        let file = file.map_err(|error| folder.error(&entry.name, error))?;
        Ok(Run { entry, folder: folder.clone(), file: file.into() })
    }

    /// Writes a run with the records that `fill` pushes, and opens it. `fill` may be called again.
    pub(super) fn write(
        folder: &Folder,
        level: u32,
        fill: impl Fn(&mut Writer<'_>) -> Result<(), SpillError>,
    ) -> Result<Run, SpillError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut writer = Writer::new(folder, level)?;
            fill(&mut writer)?;
            match writer.publish().and_then(|entry| Run::open(folder, entry)) {
                Err(error) if error.source.kind() == io::ErrorKind::NotFound && attempts < ATTEMPTS_MAX => {}
                written => return written,
            }
        }
    }

    /// Reads the records of the block at `offset`, and returns the offset of the next block.
    fn read_block(&self, offset: u64, records: &mut Vec<u8>) -> io::Result<u64> {
        let damaged =
            || io::Error::new(io::ErrorKind::InvalidData, format!("it is damaged at byte {offset}"));
        let mut head = [0; BLOCK_HEAD_LEN];
        self.file.read_exact_at(&mut head, offset)?;
        let (length, expected) = head.split_first_chunk::<LENGTH_LEN>().expect("a head has a length");
        let length = u32::from_be_bytes(*length) as usize;
        if BLOCK_BYTES_MAX < length {
            return Err(damaged());
        }
        let start = offset + BLOCK_HEAD_LEN as u64;
        let mut packed = vec![0; length];
        self.file.read_exact_at(&mut packed, start)?;
        if check(&self.entry.name, offset, &packed) != expected {
            return Err(damaged());
        }
        *records = lz4_flex::decompress_size_prepended(&packed).map_err(|_| damaged())?;
        Ok(start + length as u64)
    }
}

pub(super) struct Writer<'a> {
    folder: &'a Folder,
    draft: Box<dyn Draft>,
    entry: RunEntry,
    /// The records of the current block.
    block: Vec<u8>,
}

impl<'a> Writer<'a> {
    fn new(folder: &'a Folder, level: u32) -> Result<Writer<'a>, SpillError> {
        let name = folder.new_name(SUFFIX);
        let made = folder.disk.create_dir_all(&folder.path);
        let draft = made.and_then(|()| folder.disk.draft(&folder.path.join(&name)));
        let draft = draft.map_err(|error| folder.error(&name, error))?;
        Ok(Writer { folder, draft, entry: RunEntry { name, bytes: 0, level }, block: Vec::new() })
    }

    pub fn push(&mut self, key: u64, body: &[u8]) -> Result<(), SpillError> {
        append_record(&mut self.block, key, &[body]);
        if self.block.len() < BLOCK_BYTES { Ok(()) } else { self.end_block() }
    }

    fn end_block(&mut self) -> Result<(), SpillError> {
        if self.block.is_empty() {
            return Ok(());
        }
        let packed = lz4_flex::compress_prepend_size(&self.block);
        let length = u32::try_from(packed.len()).expect("a block is bounded");
        let check = check(&self.entry.name, self.entry.bytes, &packed);
        let stored = [&length.to_be_bytes()[..], &check, &packed].concat();
        self.draft.append(&stored).map_err(|error| self.folder.error(&self.entry.name, error))?;
        self.entry.bytes += stored.len() as u64;
        self.block.clear();
        Ok(())
    }

    fn publish(mut self) -> Result<RunEntry, SpillError> {
        self.end_block()?;
        self.draft.publish().map_err(|error| self.folder.error(&self.entry.name, error))?;
        Ok(self.entry)
    }
}

/// A position in a run, or in records that never left memory.
pub(super) struct Cursor {
    run: Option<Run>,
    next_block: u64,
    records: Vec<u8>,
    at: usize,
}

impl Cursor {
    pub fn in_memory(records: Vec<u8>) -> Cursor {
        Cursor { run: None, next_block: 0, records, at: 0 }
    }

    pub fn in_run(run: Run) -> Result<Cursor, SpillError> {
        let mut cursor = Cursor { run: Some(run), ..Cursor::in_memory(Vec::new()) };
        cursor.refill()?;
        Ok(cursor)
    }

    /// Returns key and body of the current record; `None` after the last.
    pub fn record(&self) -> Option<(u64, &[u8])> {
        first_record(&self.records[self.at..])
    }

    pub fn advance(&mut self) -> Result<(), SpillError> {
        self.at += self.record().map_or(0, |(_, body)| RECORD_HEAD_LEN + body.len());
        if self.at == self.records.len() { self.refill() } else { Ok(()) }
    }

    fn refill(&mut self) -> Result<(), SpillError> {
        let Some(run) = self.run.as_ref().filter(|run| self.next_block < run.entry.bytes) else {
            return Ok(());
        };
        self.at = 0;
        let read = run.read_block(self.next_block, &mut self.records);
        self.next_block = read.map_err(|error| {
            self.records.clear();
            run.folder.error(&run.entry.name, error)
        })?;
        Ok(())
    }
}
