//! The ticket file (`.hbt`): the records of one slot for one home node.
//!
//! ```text
//!   off  len  field
//!     0    8  magic         "HBTICKET"
//!     8    2  version       u16  2; 1 has the same layout, with records that are sealed otherwise
//!    10    2  record length u16  26
//!    12    4  chunk         u32  records per chunk, 4096
//!    16    8  event tag     u64
//!    24   16  build id
//!    40    2  slot          u16
//!    42    2  home node     u16
//!    44    4  file number   u32
//!    48    4  count         u32  records
//!    52   12  zero
//!    64  26n  records
//!        32c  BLAKE3 of each chunk of records; c = ceil(n / 4096)
//!         32  trailer: BLAKE3 of everything before it
//! ```
//! Numbers are big-endian. The digest in the roster is BLAKE3 of the whole file, trailer included,
//! so `b3sum` can check a copy.
//!
//! Invariant: a [`TicketFile`] in memory is byte for byte the file that the signed roster names. It is read
//! once and never memory-mapped, so replacing the file later changes nothing.
//!
//! The file holds no sums of money. A stolen file reveals how many packets it holds, but not their value.

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use world::NodeId;
use world::disk::{self, Disk};

use crate::digest::Digest;
pub use crate::error::FileError;
use crate::error::Problem;
use crate::id::{BuildId, EventTag, FileNo, SlotNo};
pub use crate::limits::file_size;
use crate::limits::{
    CHUNK_LEN, CHUNK_RECORDS, DIGEST_LEN, FILE_HEADER_LEN, FILE_RECORDS_MAX, RECORD_LEN, chunk_count,
};
use crate::manifest::{FileEntry, Manifest};
use crate::record::Record;

const MAGIC: [u8; 8] = *b"HBTICKET";
pub const FILE_VERSION: u16 = 2;
/// The version of commit 2656e7c0. Such builds are verified, reconciled and refunded, but never deployed.
pub const FIRST_FILE_VERSION: u16 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TicketFileHeader {
    pub event: EventTag,
    pub build: BuildId,
    pub slot: SlotNo,
    pub home: NodeId,
    pub no: FileNo,
    pub count: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    pub size_bytes: u64,
    pub digest: Digest,
}

fn damaged(first: u32, last: u32) -> Problem {
    format!("it is damaged in records {first} to {last}: copy it again from another holder").into()
}

impl TicketFileHeader {
    pub fn encode(&self) -> [u8; FILE_HEADER_LEN] {
        assert!(self.count <= FILE_RECORDS_MAX, "{} records are too many for one file", self.count);
        let mut bytes = [0u8; FILE_HEADER_LEN];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..10].copy_from_slice(&FILE_VERSION.to_be_bytes());
        bytes[10..12].copy_from_slice(&(RECORD_LEN as u16).to_be_bytes());
        bytes[12..16].copy_from_slice(&CHUNK_RECORDS.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.event.0);
        bytes[24..40].copy_from_slice(&self.build.0);
        bytes[40..42].copy_from_slice(&self.slot.0.to_be_bytes());
        bytes[42..44].copy_from_slice(&self.home.as_u16().to_be_bytes());
        bytes[44..48].copy_from_slice(&self.no.0.to_be_bytes());
        bytes[48..52].copy_from_slice(&self.count.to_be_bytes());
        bytes
    }
}

/// Streams a ticket file; `records` must give exactly `header.count` of them.
pub fn write_to(
    out: &mut impl Write,
    header: &TicketFileHeader,
    records: impl IntoIterator<Item = Record>,
) -> io::Result<Written> {
    let mut whole = blake3::Hasher::new();
    let mut size_bytes = 0u64;
    let mut put = |bytes: &[u8], whole: &mut blake3::Hasher| {
        whole.update(bytes);
        size_bytes += bytes.len() as u64;
        out.write_all(bytes)
    };
    put(&header.encode(), &mut whole)?;

    let mut digests = Vec::with_capacity(chunk_count(header.count) * DIGEST_LEN);
    let mut chunk = Vec::with_capacity(CHUNK_LEN);
    let mut written = 0u32;
    for record in records {
        assert!(written < header.count, "more records than the header's {}", header.count);
        written += 1;
        chunk.extend_from_slice(record.as_bytes());
        if chunk.len() == CHUNK_LEN || written == header.count {
            digests.extend_from_slice(blake3::hash(&chunk).as_bytes());
            put(&chunk, &mut whole)?;
            chunk.clear();
        }
    }
    assert!(written == header.count, "{written} records, the header says {}", header.count);
    put(&digests, &mut whole)?;
    let trailer = whole.finalize();
    put(trailer.as_bytes(), &mut whole)?;
    assert!(size_bytes == file_size(header.count), "the drawing and the writer disagree");
    Ok(Written { size_bytes, digest: whole.finalize().into() })
}

pub fn write_file(
    path: &Path,
    header: &TicketFileHeader,
    records: impl IntoIterator<Item = Record>,
) -> io::Result<Written> {
    let mut written = None;
    disk::publish_with(path, |file| {
        let mut out = io::BufWriter::with_capacity(CHUNK_LEN, file);
        written = Some(write_to(&mut out, header, records)?);
        out.flush()
    })?;
    Ok(written.expect("publishing succeeded, so the closure ran to its end"))
}

/// Returns the version of a build's ticket files, as the first readable one states it. Loading a file with
/// [`TicketFile::load_version`] proves it, because the signed digests cover the header.
pub fn version_of(disk: &dyn Disk, dir: &Path, manifest: &Manifest) -> u16 {
    let stated = |entry: &FileEntry| {
        let mut head = [0; MAGIC.len() + size_of::<u16>()];
        disk.load(&entry.path_in(dir)).ok()?.read_exact_at(&mut head, 0).ok()?;
        let version = u16::from_be_bytes(head.strip_prefix(&MAGIC)?.try_into().ok()?);
        (FIRST_FILE_VERSION..=FILE_VERSION).contains(&version).then_some(version)
    };
    manifest.files.iter().find_map(|file| stated(&file.entry)).unwrap_or(FILE_VERSION)
}

/// A ticket file in memory, checked against the roster.
pub struct TicketFile {
    header: TicketFileHeader,
    bytes: Vec<u8>,
}

impl TicketFile {
    /// Reads a file and checks, in this order: length, magic, version, header fields, count, chunk
    /// digests, trailer, and the roster's digest of the whole.
    pub fn load(disk: &dyn Disk, path: &Path, entry: &FileEntry) -> Result<TicketFile, FileError> {
        TicketFile::load_version(disk, path, entry, FILE_VERSION)
    }

    /// Loads a file of a build whose files have this version.
    pub fn load_version(
        disk: &dyn Disk,
        path: &Path,
        entry: &FileEntry,
        version: u16,
    ) -> Result<TicketFile, FileError> {
        let read = || -> Result<TicketFile, Problem> {
            let bytes = read_checked_length(disk, path, entry)?;
            let header = check_header(&bytes, entry, version)?;
            check_digests(&bytes, &header, entry)?;
            Ok(TicketFile { header, bytes })
        };
        read().map_err(|problem| FileError::new(path, problem))
    }

    pub fn header(&self) -> &TicketFileHeader {
        &self.header
    }

    pub fn count(&self) -> u32 {
        self.header.count
    }

    pub fn all(&self) -> &[[u8; RECORD_LEN]] {
        let body = FILE_HEADER_LEN..FILE_HEADER_LEN + self.header.count as usize * RECORD_LEN;
        let (records, rest) = self.bytes[body].as_chunks();
        assert!(rest.is_empty(), "a file holds whole records");
        records
    }

    pub fn records(&self) -> impl ExactSizeIterator<Item = Record> + '_ {
        self.all().iter().map(|bytes| Record(*bytes))
    }
}

/// Checks the length before reading, so that a wrong file costs no memory.
fn read_checked_length(disk: &dyn Disk, path: &Path, entry: &FileEntry) -> Result<Vec<u8>, Problem> {
    let count = entry.count;
    let expected = file_size(entry.count);
    if entry.size_bytes != expected || count > FILE_RECORDS_MAX {
        let found = entry.size_bytes;
        let sizes = format!("{count} records take {expected} bytes, not {found}");
        return Err(format!("its entry in the roster is invalid: {sizes}; build the plan again").into());
    }
    let file = disk.load(path)?;
    let found = file.len()?;
    if found != expected {
        let sizes = format!("it has {found} bytes, but the roster says {expected}");
        return Err(
            format!("{sizes}: it was truncated or extended; copy it again from another holder").into()
        );
    }
    let mut bytes = vec![0u8; usize::try_from(expected).expect("at most half a gigabyte")];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn check_header(bytes: &[u8], entry: &FileEntry, expected: u16) -> Result<TicketFileHeader, Problem> {
    assert!(bytes.len() >= FILE_HEADER_LEN, "every file is longer than a header");
    let u16_at = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
    let u32_at = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    if bytes[..8] != MAGIC {
        return Err("it is not a ticket file: remove it and copy the right one from another holder".into());
    }
    let version = u16_at(8);
    if version != expected {
        let hint = "copy it again from another holder, or use the program that built it";
        return Err(format!("it has version {version}, but version {expected} is needed: {hint}").into());
    }
    let home = NodeId::from_u16(u16_at(42))
        .map_or_else(|| format!("number {}", u16_at(42)), |node| node.to_string());
    let fields = [
        ("record length", u16_at(10).to_string(), RECORD_LEN.to_string()),
        ("chunk size", u32_at(12).to_string(), CHUNK_RECORDS.to_string()),
        ("slot", u16_at(40).to_string(), entry.slot.to_string()),
        ("home node", home, entry.home.to_string()),
        ("file number", u32_at(44).to_string(), entry.no.to_string()),
        ("number of records", u32_at(48).to_string(), entry.count.to_string()),
    ];
    for (field, found, expected) in fields {
        if found != expected {
            let differs = format!("its {field} is {found}, but the roster says {expected}");
            return Err(
                format!("it is the wrong ticket file: {differs}; put the right file in its place").into()
            );
        }
    }
    Ok(TicketFileHeader {
        event: EventTag(bytes[16..24].try_into().expect("eight bytes")),
        build: BuildId(bytes[24..40].try_into().expect("sixteen bytes")),
        slot: entry.slot,
        home: entry.home,
        no: entry.no,
        count: entry.count,
    })
}

fn check_digests(bytes: &[u8], header: &TicketFileHeader, entry: &FileEntry) -> Result<(), Problem> {
    assert!(bytes.len() as u64 == file_size(header.count), "the length was checked first");
    let body_end = FILE_HEADER_LEN + header.count as usize * RECORD_LEN;
    let (content, trailer) = bytes.split_at(bytes.len() - DIGEST_LEN);
    let chunks = content[FILE_HEADER_LEN..body_end].chunks(CHUNK_LEN);
    let digests = content[body_end..].chunks_exact(DIGEST_LEN);
    for ((chunk, digest), first) in chunks.zip(digests).zip((0u32..).step_by(CHUNK_RECORDS as usize)) {
        if blake3::hash(chunk).as_bytes() != digest {
            return Err(damaged(first, first + (chunk.len() / RECORD_LEN) as u32 - 1));
        }
    }
    let mut whole = blake3::Hasher::new();
    whole.update(content);
    if whole.finalize().as_bytes() != trailer {
        return Err("it is damaged outside its records: copy it again from another holder".into());
    }
    whole.update(trailer);
    if Digest::from(whole.finalize()) != entry.digest {
        let other = format!(
            "it is intact, but it is not the file in the signed roster (it belongs to build {})",
            header.build
        );
        return Err(format!("{other}: copy the right one from another holder").into());
    }
    Ok(())
}

/// A ticket file that was verified against the roster, from which ranges are read on demand. It keeps the
/// chunk digests, so later changes to the file are detected.
pub struct CheckedFile {
    path: PathBuf,
    count: u32,
    digests: Box<[u8]>,
}

pub struct RecordRange {
    from: u32,
    bytes: Box<[u8]>,
}

impl CheckedFile {
    /// Reads the file whole, checks it as [`TicketFile::load`] does, and keeps its chunk digests.
    pub fn check(disk: &dyn Disk, path: &Path, entry: &FileEntry) -> Result<CheckedFile, FileError> {
        let file = TicketFile::load(disk, path, entry)?;
        let digests_start = FILE_HEADER_LEN + file.count() as usize * RECORD_LEN;
        let digests = &file.bytes[digests_start..file.bytes.len() - DIGEST_LEN];
        assert_eq!(digests.len(), chunk_count(file.count()) * DIGEST_LEN);
        Ok(CheckedFile { path: path.to_owned(), count: file.count(), digests: digests.into() })
    }

    /// Reads a range of records. Fails if the range ends past the file, or if the file changed after it was
    /// checked.
    pub fn read(&self, disk: &dyn Disk, range: Range<u32>) -> Result<RecordRange, FileError> {
        let read = || -> Result<Vec<u8>, Problem> {
            if range.is_empty() || self.count < range.end {
                let last = range.end.saturating_sub(1);
                let count = self.count;
                return Err(format!("it has no record {last}: it holds only {count} records").into());
            }
            let file = disk.load(&self.path)?;
            let mut bytes = Vec::with_capacity(range.len() * RECORD_LEN);
            for chunk in range.start / CHUNK_RECORDS..=(range.end - 1) / CHUNK_RECORDS {
                let first = chunk * CHUNK_RECORDS;
                let end = self.count.min(first.saturating_add(CHUNK_RECORDS));
                let mut records = vec![0u8; (end - first) as usize * RECORD_LEN];
                let offset = FILE_HEADER_LEN as u64 + u64::from(first) * RECORD_LEN as u64;
                file.read_exact_at(&mut records, offset)?;
                let digest = chunk as usize * DIGEST_LEN;
                if blake3::hash(&records).as_bytes() != &self.digests[digest..digest + DIGEST_LEN] {
                    return Err(damaged(first, end - 1));
                }
                let place = |index: u32| (index.clamp(first, end) - first) as usize * RECORD_LEN;
                bytes.extend_from_slice(&records[place(range.start)..place(range.end)]);
            }
            Ok(bytes)
        };
        let bytes = read().map_err(|problem| FileError::new(&self.path, problem))?;
        assert_eq!(bytes.len(), range.len() * RECORD_LEN, "a range of another length");
        Ok(RecordRange { from: range.start, bytes: bytes.into() })
    }
}

impl RecordRange {
    /// Returns the record with this index in the file; `None` outside the range.
    pub fn record(&self, index: u32) -> Option<Record> {
        let at = index.checked_sub(self.from)? as usize * RECORD_LEN;
        let bytes = self.bytes.get(at..at + RECORD_LEN)?;
        Some(Record(bytes.try_into().expect("26 bytes")))
    }
}

#[cfg(test)]
mod tests;
