//! The journal of issue: which user got which record, signed by the process that issued them.
//!
//! ```text
//!   off  len  field
//!     0    8  magic       "HBISSUE1"
//!     8   16  build id
//!    24    2  node        u16
//!    26    4  boot epoch  u32  of the process
//!    30    4  number      u32  of this chunk in the process's journal, from 0
//!    34    4  count       u32  entries; none in the chunk by which a journal begins
//!    38  16n  entries          file u32 | index u32 | user u64
//!         32  digest           BLAKE3 of everything before it
//!         64  signature        Ed25519 over the digest, by the key in the process's `IssuerRecord`
//! ```
//! Numbers are big-endian. A journal is a sequence of chunks. Each chunk is a separate file in the build's
//! folder, such as `journals/a1-3-57.hbj`, so it appears atomically and can be copied unchanged.
//!
//! Invariant: the entries that [`open_chunk`] returns were written by the process that the chunk names, for
//! this build and chunk number.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use world::disk::Disk;

use crate::claims::Owner;
use crate::id::{BuildId, FileNo, UserId};
use crate::limits::DIGEST_LEN;
use crate::sign::{SIGNATURE_LEN, Signature, SigningKey, VerifyingKey};
use crate::text::TextError;

/// Maximum entries in one chunk. They take one megabyte.
pub const CHUNK_ENTRIES_MAX: usize = 1 << 16;
pub const CHUNK_BYTES_MAX: usize = HEAD_LEN + CHUNK_ENTRIES_MAX * ENTRY_LEN + DIGEST_LEN + SIGNATURE_LEN;

const MAGIC: &[u8; 8] = b"HBISSUE1";
pub const FORMAT: u8 = MAGIC[7] - b'0';
const HEAD_LEN: usize = 38;
const ENTRY_LEN: usize = 16;
const DOMAIN: &str = "hongbao/journal";
const FOLDER: &str = "journals";
const SUFFIX: &str = ".hbj";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    pub file: FileNo,
    pub index: u32,
    pub user: UserId,
}

/// Identity of a chunk. Its text form is the file name, such as `a1-3-57.hbj`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ChunkName {
    pub issuer: Owner,
    pub number: u32,
}

impl fmt::Display for ChunkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Owner { node, boot_epoch } = self.issuer;
        write!(f, "{node}-{boot_epoch}-{}{SUFFIX}", self.number)
    }
}

impl FromStr for ChunkName {
    type Err = TextError;

    fn from_str(text: &str) -> Result<ChunkName, TextError> {
        let parse = || -> Option<ChunkName> {
            let mut parts = text.strip_suffix(SUFFIX)?.split('-');
            let issuer = Owner { node: parts.next()?.parse().ok()?, boot_epoch: parts.next()?.parse().ok()? };
            let name = ChunkName { issuer, number: parts.next()?.parse().ok()? };
            // Only the canonical text: no signs, no leading zeros, nothing more.
            (name.to_string() == text).then_some(name)
        };
        parse().ok_or_else(|| TextError::new(text, "chunk of a journal, like a1-3-57.hbj"))
    }
}

world::serde_text!(ChunkName);

impl ChunkName {
    pub fn path_in(&self, build_dir: &Path) -> PathBuf {
        build_dir.join(FOLDER).join(self.to_string())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("chunk {name} of a journal: {problem}")]
pub struct ChunkError {
    name: ChunkName,
    problem: &'static str,
}

fn head(build: BuildId, name: ChunkName, count: usize) -> [u8; HEAD_LEN] {
    let mut head = [0u8; HEAD_LEN];
    head[..8].copy_from_slice(MAGIC);
    head[8..24].copy_from_slice(&build.0);
    head[24..26].copy_from_slice(&name.issuer.node.as_u16().to_be_bytes());
    head[26..30].copy_from_slice(&name.issuer.boot_epoch.to_be_bytes());
    head[30..34].copy_from_slice(&name.number.to_be_bytes());
    head[34..].copy_from_slice(&u32::try_from(count).expect("a chunk is bounded").to_be_bytes());
    head
}

/// Encodes and signs a chunk. `key` must be the key that the process registered.
pub fn seal_chunk(build: BuildId, name: ChunkName, entries: &[JournalEntry], key: &SigningKey) -> Vec<u8> {
    assert!(entries.len() <= CHUNK_ENTRIES_MAX, "{} entries make no chunk", entries.len());
    let mut bytes = head(build, name, entries.len()).to_vec();
    bytes.reserve_exact(entries.len() * ENTRY_LEN + DIGEST_LEN + SIGNATURE_LEN);
    for entry in entries {
        bytes.extend_from_slice(&entry.file.0.to_be_bytes());
        bytes.extend_from_slice(&entry.index.to_be_bytes());
        bytes.extend_from_slice(&entry.user.0.to_be_bytes());
    }
    let digest = *blake3::hash(&bytes).as_bytes();
    bytes.extend_from_slice(&digest);
    bytes.extend_from_slice(&key.sign(DOMAIN, &digest).0);
    bytes
}

/// Verifies and decodes a chunk that [`seal_chunk`] wrote for this build and name.
pub fn open_chunk(
    build: BuildId,
    name: ChunkName,
    bytes: &[u8],
    key: &VerifyingKey,
) -> Result<Vec<JournalEntry>, ChunkError> {
    read_chunk(build, name, bytes, Some(key))
}

/// Decodes a chunk. Without a key it is checked only for damage, and anybody may have written it.
pub fn read_chunk(
    build: BuildId,
    name: ChunkName,
    bytes: &[u8],
    key: Option<&VerifyingKey>,
) -> Result<Vec<JournalEntry>, ChunkError> {
    let error = |problem| ChunkError { name, problem };
    let cut = || error("its length is not that of a valid chunk");
    let (content, signature) = bytes.split_last_chunk::<SIGNATURE_LEN>().ok_or_else(cut)?;
    let (content, digest) = content.split_last_chunk::<DIGEST_LEN>().ok_or_else(cut)?;
    let (found, body) = content.split_first_chunk::<HEAD_LEN>().ok_or_else(cut)?;
    let (entries, rest) = body.as_chunks::<ENTRY_LEN>();
    if !rest.is_empty() || CHUNK_ENTRIES_MAX < entries.len() {
        return Err(cut());
    }
    if *found != head(build, name, entries.len()) {
        return Err(error("its header names a different chunk, build or format version"));
    }
    if blake3::hash(content).as_bytes() != digest {
        return Err(error("it is damaged"));
    }
    let signed = key.map_or(Ok(()), |key| key.verify(DOMAIN, digest, &Signature(*signature)));
    signed.map_err(|_| error("the process that it names did not sign it"))?;
    let entry = |[f0, f1, f2, f3, i0, i1, i2, i3, user @ ..]: &[u8; ENTRY_LEN]| JournalEntry {
        file: FileNo(u32::from_be_bytes([*f0, *f1, *f2, *f3])),
        index: u32::from_be_bytes([*i0, *i1, *i2, *i3]),
        user: UserId(u64::from_be_bytes(*user)),
    };
    Ok(entries.iter().map(entry).collect())
}

/// Writes a chunk into its build's folder, atomically and durably.
pub fn publish_chunk(disk: &dyn Disk, build_dir: &Path, name: ChunkName, bytes: &[u8]) -> io::Result<()> {
    disk.create_dir_all(&build_dir.join(FOLDER))?;
    disk.publish(&name.path_in(build_dir), bytes)
}

/// Lists the chunks in a build's folder, without verifying them.
pub fn stored_chunks(disk: &dyn Disk, build_dir: &Path) -> io::Result<BTreeSet<ChunkName>> {
    let dir = build_dir.join(FOLDER);
    let names = if disk.exists(&dir) { disk.list(&dir)? } else { Vec::new() };
    // Those that are still written have another ending.
    Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use world::disk::RealDisk;

    use super::*;

    const BUILD: BuildId = BuildId([0x5a; 16]);

    fn name() -> ChunkName {
        "b2-3-57.hbj".parse().expect("a name")
    }

    fn key() -> SigningKey {
        SigningKey::from_bytes([7; 32])
    }

    fn chunk() -> (Vec<JournalEntry>, Vec<u8>) {
        let entry = |index| JournalEntry { file: FileNo(4), index, user: UserId(0x0102_0304_0506_0708) };
        let entries = vec![entry(8), entry(9)];
        let bytes = seal_chunk(BUILD, name(), &entries, &key());
        (entries, bytes)
    }

    #[test]
    fn the_bytes_of_a_chunk_are_frozen() {
        let (entries, bytes) = chunk();
        let content = [
            "48424953535545315a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a0102000000030000003900000002",
            "00000004000000080102030405060708",
            "00000004000000090102030405060708",
        ];
        let content = content.concat();
        let digest = blake3::hash(&bytes[..70]);
        assert_eq!(HEXLOWER.encode(&bytes[..70]), content);
        assert_eq!(&bytes[70..102], digest.as_bytes());
        assert_eq!(bytes.len(), 166);
        assert_eq!(open_chunk(BUILD, name(), &bytes, &key().verifying_key()), Ok(entries));
    }

    #[test]
    fn a_chunk_is_believed_only_whole_in_its_place_and_from_its_process() {
        let (_, bytes) = chunk();
        let check = |build: BuildId, name: ChunkName, bytes: &[u8], key: &SigningKey, expected: &str| {
            let error = open_chunk(build, name, bytes, &key.verifying_key()).expect_err(expected);
            assert!(error.problem.contains(expected), "{error}");
        };
        check(BuildId([1; 16]), name(), &bytes, &key(), "names a different chunk");
        check(BUILD, ChunkName { number: 58, ..name() }, &bytes, &key(), "names a different chunk");
        check(BUILD, name(), &bytes, &SigningKey::from_bytes([8; 32]), "did not sign");
        for at in 38..102 {
            let mut altered = bytes.clone();
            altered[at] ^= 1;
            check(BUILD, name(), &altered, &key(), "damaged");
        }
        for len in 0..bytes.len() {
            let opened = open_chunk(BUILD, name(), &bytes[..len], &key().verifying_key());
            assert!(opened.is_err(), "{len} bytes");
        }
    }

    #[test]
    fn chunks_are_found_by_their_names_and_nothing_else_is() {
        let dir = tempfile::tempdir().expect("tempdir");
        let (_, bytes) = chunk();
        assert_eq!(stored_chunks(&RealDisk, dir.path()).expect("listed"), BTreeSet::new());
        publish_chunk(&RealDisk, dir.path(), name(), &bytes).expect("published");
        for other in ["b2-3-58.hbj.partial", "b2-03-58.hbj", "notes", "b2-3-58-1.hbj", "../b2-3-58.hbj"] {
            assert!(other.parse::<ChunkName>().is_err(), "{other}");
        }
        std::fs::write(dir.path().join("journals/b2-3-58.hbj.partial"), b"half").expect("written");
        assert_eq!(stored_chunks(&RealDisk, dir.path()).expect("listed"), BTreeSet::from([name()]));
        assert_eq!(RealDisk.read(&name().path_in(dir.path())).expect("read"), bytes);
    }
}
