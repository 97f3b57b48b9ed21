//! The journal of issue: which user got which record, signed by the process that issued them.
//!
//! ```text
//!   off  len  field
//!     0    8  magic       "HBISSUE2", or "HBISSUE1" for a chunk without names
//!     8   16  build id
//!    24    2  node        u16
//!    26    4  boot epoch  u32  of the process
//!    30    4  number      u32  of this chunk in the process's journal, from 0
//!    34    4  count       u32  entries; none in the chunk by which a journal begins
//!    38  16n  entries          file u32 | index u32 | user u64
//!          …  names            for each entry, length u8 | its user's name, which is empty if the id is a number
//!         32  digest           BLAKE3 of everything before it
//!         64  signature        Ed25519 over the digest, by the key in the process's `IssuerRecord`
//! ```
//! Numbers are big-endian. A journal is a sequence of chunks. Each chunk is a separate file in the build's
//! folder, such as `journals/a1-3-57.hbj`, so it appears atomically and can be copied unchanged.
//!
//! Invariant: the entries that [`open_chunk`] returns were written by the process that the chunk names, for
//! this build and chunk number.

mod issues;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use world::disk::Disk;

pub use self::issues::{CHUNK_ENTRIES_MAX, Issues, JournalEntry, NAMES_BYTES_MAX};
use crate::claims::Owner;
use crate::id::{BuildId, FileNo, UserId};
use crate::limits::DIGEST_LEN;
use crate::sign::{SIGNATURE_LEN, Signature, SigningKey, VerifyingKey};
use crate::text::TextError;

pub const CHUNK_BYTES_MAX: usize =
    HEAD_LEN + CHUNK_ENTRIES_MAX * ENTRY_LEN + NAMES_BYTES_MAX + DIGEST_LEN + SIGNATURE_LEN;

const MAGIC: &[u8; 8] = b"HBISSUE2";
const NAMELESS_MAGIC: &[u8; 8] = b"HBISSUE1";
pub const FORMAT: u8 = MAGIC[7] - b'0';
const HEAD_LEN: usize = 38;
const ENTRY_LEN: usize = 16;
const DOMAIN: &str = "hongbao/journal";
const FOLDER: &str = "journals";
const SUFFIX: &str = ".hbj";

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

fn head(build: BuildId, name: ChunkName, count: usize, has_names: bool) -> [u8; HEAD_LEN] {
    let mut head = [0u8; HEAD_LEN];
    head[..8].copy_from_slice(if has_names { MAGIC } else { NAMELESS_MAGIC });
    head[8..24].copy_from_slice(&build.0);
    head[24..26].copy_from_slice(&name.issuer.node.as_u16().to_be_bytes());
    head[26..30].copy_from_slice(&name.issuer.boot_epoch.to_be_bytes());
    head[30..34].copy_from_slice(&name.number.to_be_bytes());
    head[34..].copy_from_slice(&u32::try_from(count).expect("a chunk is bounded").to_be_bytes());
    head
}

/// Encodes and signs a chunk. `key` must be the key that the process registered.
pub fn seal_chunk(build: BuildId, name: ChunkName, issues: &Issues, key: &SigningKey) -> Vec<u8> {
    let Issues { entries, names } = issues;
    assert!(issues.is_chunk(), "{} entries with {} bytes of names make no chunk", entries.len(), names.len());
    let mut bytes = head(build, name, entries.len(), !names.is_empty()).to_vec();
    bytes.reserve_exact(entries.len() * ENTRY_LEN + names.len() + DIGEST_LEN + SIGNATURE_LEN);
    for entry in entries {
        bytes.extend_from_slice(&entry.file.0.to_be_bytes());
        bytes.extend_from_slice(&entry.index.to_be_bytes());
        bytes.extend_from_slice(&entry.user.0.to_be_bytes());
    }
    bytes.extend_from_slice(names);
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
    read_chunk(build, name, bytes, Some(key)).map(|issues| issues.entries)
}

/// Decodes a chunk. Without a key it is checked only for damage, and anybody may have written it.
pub fn read_chunk(
    build: BuildId,
    name: ChunkName,
    bytes: &[u8],
    key: Option<&VerifyingKey>,
) -> Result<Issues, ChunkError> {
    let error = |problem| ChunkError { name, problem };
    let cut = || error("its length is not that of a valid chunk");
    let (content, signature) = bytes.split_last_chunk::<SIGNATURE_LEN>().ok_or_else(cut)?;
    let (content, digest) = content.split_last_chunk::<DIGEST_LEN>().ok_or_else(cut)?;
    let (found, body) = content.split_first_chunk::<HEAD_LEN>().ok_or_else(cut)?;
    let [.., c0, c1, c2, c3] = *found;
    let count = u32::from_be_bytes([c0, c1, c2, c3]) as usize;
    let (entries, names) = body.split_at_checked(count.saturating_mul(ENTRY_LEN)).ok_or_else(cut)?;
    if *found != head(build, name, count, !names.is_empty()) {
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
    let (entries, _) = entries.as_chunks::<ENTRY_LEN>();
    let issues = Issues { entries: entries.iter().map(entry).collect(), names: names.to_vec() };
    issues.is_chunk().then_some(issues).ok_or_else(cut)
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
    use crate::user::{Login, UserName};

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
        let bytes = seal_chunk(BUILD, name(), &entries.clone().into(), &key());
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
    fn the_bytes_of_a_chunk_with_names_are_frozen() {
        let (entries, nameless) = chunk();
        let ada = UserName::from_bytes(b"ada").expect("a name");
        let mut issues = Issues::default();
        issues.push_with_name(entries[0], Some(&ada));
        issues.push_with_name(entries[1], None);
        let bytes = seal_chunk(BUILD, name(), &issues, &key());
        let content = [b"HBISSUE2", &nameless[8..70], b"\x03ada\0"].concat();
        assert_eq!(bytes[..bytes.len() - DIGEST_LEN - SIGNATURE_LEN], content);

        let logins = |bytes: &[u8]| {
            let issues = read_chunk(BUILD, name(), bytes, Some(&key().verifying_key())).expect("sound");
            issues.with_logins().map(|(_, login)| login).collect::<Vec<_>>()
        };
        assert_eq!(logins(&bytes), [Some(Login::Name(ada)), Some(Login::Number(entries[1].user))]);
        assert_eq!(logins(&nameless), [None, None]);
    }

    #[test]
    fn a_chunk_needs_one_name_for_each_entry_whatever_its_digest_says() {
        let (_, nameless) = chunk();
        for names in [&b"\0"[..], b"\0\0\0", b"\0\x04ada", b"\0\x01\xff", b"\0\x017"] {
            let content = [b"HBISSUE2", &nameless[8..70], names].concat();
            let bytes = [&content[..], blake3::hash(&content).as_bytes(), &[0; SIGNATURE_LEN]].concat();
            assert!(read_chunk(BUILD, name(), &bytes, None).is_err(), "{names:?}");
        }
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
