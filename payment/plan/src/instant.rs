//! `instant.bin` lists the packets that are credited as soon as they are settled, with their amounts. Only
//! finance may read it.
//!
//! ```text
//!   off  len  field
//!     0    8  magic         "HBINSTNT"
//!     8    2  version       u16  1
//!    10    2  entry length  u16  16
//!    12    4  zero
//!    16   16  build id
//!    32    8  count         u64  entries
//!    40  16n  entries by ascending packet id: packet id (12) | amount u32 (fen)
//!         32  trailer: BLAKE3 of everything before it
//! ```
//! Numbers are big-endian. The digest in the manifest is BLAKE3 of the whole file.
//!
//! Invariant: the entries of an [`InstantFile`] match the signed manifest. The list does not depend on the
//! order in which entries arrive.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use ticket::digest::Digest;
use ticket::file::FileError;
use ticket::id::{BuildId, PACKET_ID_LEN, PacketId};
use ticket::manifest::InstantEntry;
use ticket::money::Fen;
use world::disk::{self, Disk, Opened};

const MAGIC: [u8; 8] = *b"HBINSTNT";
const VERSION: u16 = ticket::limits::INSTANT_LIST_FORMAT;
pub(crate) const ENTRY_LEN: usize = 16;
const HEADER_LEN: usize = 40;
const DIGEST_LEN: usize = 32;
const BLOCK_ENTRIES: u64 = 65_536;
/// Parts at most: each holds a file open.
const PARTS_MAX: u64 = 256;

const _: () = assert!(ENTRY_LEN == PACKET_ID_LEN + 4);

/// Returns an entry as a number; entries sort as packet ids do.
pub(crate) fn encode(packet: PacketId, amount: Fen) -> u128 {
    let amount = u32::try_from(amount.get()).expect("a packet's amount has 24 bits");
    let mut bytes = [0u8; ENTRY_LEN];
    bytes[..PACKET_ID_LEN].copy_from_slice(&packet.to_bytes());
    bytes[PACKET_ID_LEN..].copy_from_slice(&amount.to_be_bytes());
    u128::from_be_bytes(bytes)
}

fn decode(entry: &[u8]) -> (PacketId, Fen) {
    let entry: [u8; ENTRY_LEN] = entry.try_into().expect("blocks are cut into entries");
    let [id @ .., a0, a1, a2, a3] = entry;
    (PacketId::from_bytes(id), Fen::new(u64::from(u32::from_be_bytes([a0, a1, a2, a3]))))
}

/// Writes a list of `count` entries, in parts that follow each other in order. Returns length and digest
/// of the whole file.
pub(crate) fn write_list(
    mut out: impl Write,
    build: BuildId,
    count: u64,
    parts: impl Iterator<Item = io::Result<Vec<u128>>>,
) -> io::Result<(u64, Digest)> {
    let mut hasher = blake3::Hasher::new();
    let mut put = |bytes: &[u8]| {
        hasher.update(bytes);
        out.write_all(bytes)
    };
    let mut header = [0u8; HEADER_LEN];
    header[..8].copy_from_slice(&MAGIC);
    header[8..10].copy_from_slice(&VERSION.to_be_bytes());
    header[10..12].copy_from_slice(&(ENTRY_LEN as u16).to_be_bytes());
    header[16..32].copy_from_slice(&build.0);
    header[32..40].copy_from_slice(&count.to_be_bytes());
    put(&header)?;
    let mut written = 0;
    for part in parts {
        let part = part?;
        assert!(part.is_sorted_by(|a, b| a < b), "a packet stands in the list twice");
        written += part.len() as u64;
        for block in part.chunks(BLOCK_ENTRIES as usize) {
            put(&block.iter().flat_map(|entry| entry.to_be_bytes()).collect::<Vec<u8>>())?;
        }
    }
    assert!(written == count, "{written} entries, and the header says {count}");
    let trailer = *hasher.finalize().as_bytes();
    hasher.update(&trailer);
    out.write_all(&trailer)?;
    out.flush()?;
    let size_bytes = (HEADER_LEN + DIGEST_LEN) as u64 + count * ENTRY_LEN as u64;
    Ok((size_bytes, hasher.finalize().into()))
}

/// Sorts the list while files are minted in any order, in bounded memory.
///
/// Serials are spread evenly over 48 bits, so the place of an entry in the order of ids, and with it its
/// part, is computed from its id. At the end each part is sorted and appended.
pub(crate) struct ExternalSorter {
    dir: PathBuf,
    build: BuildId,
    min: Option<Fen>,
    /// Packets that may enter the list: by batch the sum over earlier batches, then the batch's own.
    places: Vec<(u64, u64)>,
    bound: u64,
    parts: Vec<Mutex<Part>>,
}

struct Part {
    spilled: BufWriter<File>,
    count: u64,
    amount_fen: u64,
}

impl ExternalSorter {
    /// Begins a list in `dir` for batches that can each bring at most `bounds[i]` entries. At most about
    /// `chunk_max` entries are held in memory.
    pub fn new(
        dir: &Path,
        build: BuildId,
        min: Option<Fen>,
        bounds: &[u64],
        chunk_max: u64,
    ) -> io::Result<ExternalSorter> {
        let mut bound = 0u64;
        let mut places = Vec::with_capacity(bounds.len());
        for own in bounds {
            places.push((bound, *own));
            bound += own;
        }
        let part = |at: u64| -> io::Result<Mutex<Part>> {
            let spilled = BufWriter::new(File::create(spill_path(dir, at))?);
            Ok(Mutex::new(Part { spilled, count: 0, amount_fen: 0 }))
        };
        let parts = (0..bound.div_ceil(chunk_max).clamp(1, PARTS_MAX)).map(part);
        let parts = parts.collect::<io::Result<_>>()?;
        Ok(ExternalSorter { dir: dir.to_owned(), build, min, places, bound, parts })
    }

    #[inline]
    pub fn wants(&self, amount: Fen) -> bool {
        self.min.is_some_and(|min| amount >= min)
    }

    pub fn add(&self, batch: usize, packet: PacketId, amount: Fen) -> io::Result<()> {
        assert!(self.wants(amount), "{amount} is below the least instant amount");
        let (before, own) = self.places[batch];
        assert!(own > 0, "batch {} was said to bring no instant packets", packet.batch);
        let within = (u128::from(own) * u128::from(packet.serial)) >> 48;
        let place = (u128::from(before) + within) * self.parts.len() as u128 / u128::from(self.bound);
        let mut part = self.parts[usize::try_from(place).expect("a part")].lock();
        part.count += 1;
        part.amount_fen += amount.get();
        part.spilled.write_all(&encode(packet, amount).to_be_bytes())
    }

    pub fn finish(self) -> io::Result<InstantEntry> {
        let parts: Vec<Part> = self.parts.into_iter().map(Mutex::into_inner).collect();
        let count: u64 = parts.iter().map(|part| part.count).sum();
        let amount_fen = parts.iter().map(|part| part.amount_fen).sum();
        let mut written = None;
        disk::publish_with(&self.dir.join("instant.bin"), |file| {
            let parts = parts.into_iter().zip(0..);
            let sorted = parts.map(|(part, at)| sorted(part, &spill_path(&self.dir, at)));
            written = Some(write_list(BufWriter::new(file), self.build, count, sorted)?);
            Ok(())
        })?;
        let (size_bytes, digest) = written.expect("publishing succeeded, so the closure ran to its end");
        let min_fen = self.min.unwrap_or(Fen::MAX);
        Ok(InstantEntry { min_fen, count, amount_fen: Fen::new(amount_fen), size_bytes, digest })
    }
}

fn spill_path(dir: &Path, part: u64) -> PathBuf {
    dir.join(format!("instant.{part:03}.spill"))
}

fn sorted(part: Part, path: &Path) -> io::Result<Vec<u128>> {
    part.spilled.into_inner().map_err(io::IntoInnerError::into_error)?;
    let bytes = std::fs::read(path)?;
    std::fs::remove_file(path)?;
    let entries = bytes.chunks_exact(ENTRY_LEN);
    let entry = |entry: &[u8]| u128::from_be_bytes(entry.try_into().expect("16 bytes"));
    let mut entries: Vec<u128> = entries.map(entry).collect();
    assert!(entries.len() as u64 == part.count, "{} entries of {} came back", entries.len(), part.count);
    entries.sort_unstable();
    Ok(entries)
}

/// A verified list.
pub struct InstantFile {
    path: PathBuf,
    file: Box<dyn Opened>,
    count: u64,
}

impl InstantFile {
    /// Loads the list and verifies it against the manifest: length, header, digest.
    pub fn load(
        disk: &dyn Disk,
        path: &Path,
        build: BuildId,
        entry: &InstantEntry,
    ) -> Result<InstantFile, FileError> {
        let io_error = |error: io::Error| FileError::new(path, error);
        let wrong = |how: &str| {
            let hint = "copy it again from where it was built";
            FileError::new(path, format!("it is not the list in the signed manifest: {how}; {hint}"))
        };
        let file = disk.load(path).map_err(io_error)?;
        let size_bytes = file.len().map_err(io_error)?;
        let expected = (HEADER_LEN + DIGEST_LEN) as u128 + u128::from(entry.count) * ENTRY_LEN as u128;
        if size_bytes != entry.size_bytes || expected != u128::from(size_bytes) {
            return Err(wrong("its length differs"));
        }
        let mut header = [0u8; HEADER_LEN];
        file.read_exact_at(&mut header, 0).map_err(io_error)?;
        if header[..8] != MAGIC || header[8..10] != VERSION.to_be_bytes() {
            return Err(wrong("its format or version is unknown"));
        }
        if header[16..32] != build.0 || header[32..40] != entry.count.to_be_bytes() {
            return Err(wrong("it belongs to another build"));
        }
        let mut hasher = blake3::Hasher::new();
        let mut buffer = vec![0u8; BLOCK_ENTRIES as usize * ENTRY_LEN];
        for at in (0..size_bytes).step_by(buffer.len()) {
            let length = (size_bytes - at).min(buffer.len() as u64);
            let part = &mut buffer[..length as usize];
            file.read_exact_at(part, at).map_err(io_error)?;
            hasher.update(part);
        }
        if Digest::from(hasher.finalize()) != entry.digest {
            return Err(wrong("its digest differs"));
        }
        Ok(InstantFile { path: path.to_owned(), file, count: entry.count })
    }

    /// Returns the packets with their amounts by ascending id, in blocks that can fail with the disk.
    pub fn blocks(&self) -> impl Iterator<Item = Result<Vec<(PacketId, Fen)>, FileError>> + '_ {
        let starts = (0..self.count).step_by(BLOCK_ENTRIES as usize);
        starts.map(|start| {
            let entries = (self.count - start).min(BLOCK_ENTRIES) as usize;
            let mut bytes = vec![0u8; entries * ENTRY_LEN];
            let offset = HEADER_LEN as u64 + start * ENTRY_LEN as u64;
            let read = self.file.read_exact_at(&mut bytes, offset);
            read.map_err(|error| FileError::new(&self.path, error))?;
            Ok(bytes.chunks_exact(ENTRY_LEN).map(decode).collect())
        })
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use rand::Rng;
    use ticket::id::BatchId;
    use world::disk::RealDisk;
    use world::rng::Seed;

    use super::*;

    fn packet(batch: u16, serial: u64, fen: u64) -> (PacketId, Fen) {
        (PacketId { build_tag: [1, 2, 3, 4], batch: BatchId(batch), serial }, Fen::new(fen))
    }

    fn written(packets: &[(PacketId, Fen)]) -> (Vec<u8>, InstantEntry) {
        let mut bytes = Vec::new();
        let count = packets.len() as u64;
        let entries: Vec<u128> = packets.iter().map(|(packet, amount)| encode(*packet, *amount)).collect();
        let written = write_list(&mut bytes, BuildId([1; 16]), count, [Ok(entries)].into_iter());
        let (size_bytes, digest) = written.expect("memory");
        let amount_fen = ticket::money::sum(packets.iter().map(|(_, amount)| *amount)).expect("small");
        (bytes, InstantEntry { min_fen: Fen::new(1), count, amount_fen, size_bytes, digest })
    }

    #[test]
    fn the_bytes_are_frozen() {
        let (bytes, entry) = written(&[packet(1, 2, 500), packet(1, 3, 0x00ab_cdef)]);
        let head = [
            "4842494e53544e54 0001 0010 00000000",
            "01010101010101010101010101010101 0000000000000002",
            "01020304 0001 000000000002 000001f4",
            "01020304 0001 000000000003 00abcdef",
        ];
        let head: String = head.concat().split(' ').collect();
        assert_eq!(HEXLOWER.encode(&bytes[..72]), head);
        assert_eq!(bytes[72..], *blake3::hash(&bytes[..72]).as_bytes());
        assert_eq!(entry.digest, Digest::of(&bytes));
    }

    #[test]
    fn a_list_reads_back_and_a_flipped_bit_is_seen() {
        let packets: Vec<(PacketId, Fen)> =
            (0..100_000).map(|serial| packet(7, serial, serial + 1)).collect();
        let (bytes, entry) = written(&packets);
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("instant.bin");
        RealDisk.publish(&path, &bytes).expect("publish");
        let file = InstantFile::load(&RealDisk, &path, BuildId([1; 16]), &entry).expect("sound");
        let read: Vec<(PacketId, Fen)> = file.blocks().flat_map(|block| block.expect("readable")).collect();
        assert!(read == packets, "the list changed on the way");
        for at in [0, 9, 13, 20, 39, 40, 5000, bytes.len() - 1] {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            RealDisk.publish(&path, &flipped).expect("publish");
            assert!(InstantFile::load(&RealDisk, &path, BuildId([1; 16]), &entry).is_err(), "byte {at}");
        }
    }

    fn collect(packets: &[(PacketId, Fen)], chunk_max: u64) -> (InstantEntry, Vec<String>) {
        let dir = tempfile::tempdir().expect("tempdir");
        let min = Some(Fen::new(5));
        let sorter = ExternalSorter::new(dir.path(), BuildId([3; 16]), min, &[400, 0, 600], chunk_max)
            .expect("memory");
        for (packet, amount) in packets {
            sorter.add(usize::from(packet.batch.0), *packet, *amount).expect("memory");
        }
        let entry = sorter.finish().expect("written");
        let names = std::fs::read_dir(dir.path()).expect("dir").map(|e| e.expect("entry").file_name());
        (entry, names.map(|name| name.to_string_lossy().into_owned()).collect())
    }

    #[test]
    fn the_list_is_the_same_in_one_part_and_in_many_and_in_any_order() {
        let mut rng = Seed::from_number(5).stream(0);
        let mut packets: Vec<(PacketId, Fen)> = (0..1000)
            .map(|at| {
                let batch = BatchId(if at < 400 { 0 } else { 2 });
                let id = PacketId { build_tag: [3; 4], batch, serial: rng.next_u64() >> 16 };
                (id, Fen::new(5 + at))
            })
            .collect();
        let (one, names) = collect(&packets, 1 << 20);
        assert_eq!(names, vec!["instant.bin"]);
        packets.reverse();
        assert_eq!(collect(&packets, 10), (one, names));
        assert_eq!(one.count, 1000);
    }
}
