//! The file of an archive: sorted pairs in blocks, which are found by key and checked one by one.
//!
//! ```text
//!   "HBARCHIV" | format u8 = 1 | block* | index | summary | length of the summary u32 | signature 64
//!   block    pair*        about 64 KiB
//!   index    pair*        for each block: its last key -> its length u32 | its BLAKE3 digest 32
//!   pair     length of the key u32 | length of the value u32 | key | value
//! ```
//! Numbers are big-endian. The summary is JSON, and has the length and the digest of the index.
//!
//! Invariant: no pair is returned from a block that differs from the signed one.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use ticket::digest::Digest;
use ticket::sign::{SIGNATURE_LEN, Signature};
use world::disk::{Draft, Opened};

use super::{ArchiveError, SignedSummary, Summary};

const HEAD: &[u8] = b"HBARCHIV\x01";
pub const FORMAT: u8 = HEAD[HEAD.len() - 1];
const HEAD_BYTES: u64 = HEAD.len() as u64;
const TAIL_BYTES: u64 = (size_of::<u32>() + SIGNATURE_LEN) as u64;
const BLOCK_BYTES: usize = 64 << 10;
const SUMMARY_BYTES_MAX: u64 = 1 << 20;

pub(super) type Pairs = Vec<(Bytes, Bytes)>;

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("the KV and the journals bound their values")
}

fn put_pair(into: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    into.put_u32(length(key));
    into.put_u32(length(value));
    into.put_slice(key);
    into.put_slice(value);
}

fn pairs_of(mut bytes: Bytes) -> Option<Pairs> {
    let mut pairs = Vec::new();
    while !bytes.is_empty() {
        let key_len = bytes.try_get_u32().ok()? as usize;
        let value_len = bytes.try_get_u32().ok()? as usize;
        if bytes.len() < key_len.checked_add(value_len)? {
            return None;
        }
        pairs.push((bytes.split_to(key_len), bytes.split_to(value_len)));
    }
    Some(pairs)
}

fn damaged(what: &str) -> ArchiveError {
    ArchiveError::Damaged(what.to_owned())
}

pub(super) struct TableWriter {
    draft: Box<dyn Draft>,
    block: Vec<u8>,
    last_key: Vec<u8>,
    index: Vec<u8>,
}

impl TableWriter {
    pub fn begin(mut draft: Box<dyn Draft>) -> io::Result<TableWriter> {
        draft.append(HEAD)?;
        Ok(TableWriter { draft, block: Vec::new(), last_key: Vec::new(), index: Vec::new() })
    }

    pub fn add(&mut self, key: Vec<u8>, value: &[u8]) -> io::Result<()> {
        assert!(self.last_key < key, "{} is added out of order", key.escape_ascii());
        put_pair(&mut self.block, &key, value);
        self.last_key = key;
        if BLOCK_BYTES <= self.block.len() { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        let entry = [&length(&self.block).to_be_bytes()[..], &Digest::of(&self.block).0].concat();
        put_pair(&mut self.index, &self.last_key, &entry);
        self.draft.append(&self.block)?;
        self.block.clear();
        Ok(())
    }

    /// Publishes the file. `sign` is given the index, and returns the summary that names it.
    pub fn finish(mut self, sign: impl FnOnce(&[u8]) -> SignedSummary) -> io::Result<()> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        let SignedSummary { summary, signature } = sign(&self.index);
        let summary = summary.as_bytes();
        for part in [&self.index[..], summary, &length(summary).to_be_bytes(), &signature.0] {
            self.draft.append(part)?;
        }
        self.draft.publish()
    }
}

struct Block {
    last_key: Bytes,
    offset: u64,
    bytes: u64,
    digest: Digest,
}

pub(super) struct Table {
    file: Box<dyn Opened>,
    blocks: Vec<Block>,
    pub signed: SignedSummary,
    pub summary: Summary,
}

fn read(file: &dyn Opened, offset: u64, bytes: u64) -> Result<Bytes, ArchiveError> {
    let mut buffer = vec![0; usize::try_from(bytes).map_err(|_| damaged("a part is too long"))?];
    file.read_exact_at(&mut buffer, offset)?;
    Ok(buffer.into())
}

/// Reads the end of a file. Returns the summary, and its offset.
fn read_summary(file: &dyn Opened) -> Result<(SignedSummary, u64), ArchiveError> {
    let file_bytes = file.len()?;
    if file_bytes < HEAD_BYTES || read(file, 0, HEAD_BYTES)? != HEAD {
        return Err(ArchiveError::Foreign);
    }
    let lacks_summary = || damaged("it does not end with a summary");
    let tail_at = file_bytes.checked_sub(TAIL_BYTES).ok_or_else(lacks_summary)?;
    let mut tail = read(file, tail_at, TAIL_BYTES)?;
    let summary_bytes = u64::from(tail.get_u32());
    let signature = Signature(tail[..].try_into().expect("the signature is the rest of the tail"));
    let summary_at = tail_at.checked_sub(summary_bytes).filter(|_| summary_bytes <= SUMMARY_BYTES_MAX);
    let summary_at = summary_at.ok_or_else(lacks_summary)?;
    let summary = String::from_utf8(read(file, summary_at, summary_bytes)?.into());
    Ok((SignedSummary { summary: summary.map_err(|_| lacks_summary())?, signature }, summary_at))
}

impl Table {
    /// Checks the signature and the index, but no block.
    pub fn open(file: Box<dyn Opened>) -> Result<Table, ArchiveError> {
        let (signed, summary_at) = read_summary(&*file)?;
        let summary = signed.open()?;
        let bad_index = || damaged("its index differs from the signed one");
        let index_at = summary_at.checked_sub(summary.index_bytes).ok_or_else(bad_index)?;
        let index = read(&*file, index_at, summary.index_bytes)?;
        if Digest::of(&index) != summary.index {
            return Err(bad_index());
        }
        let mut blocks = Vec::new();
        let mut offset = HEAD_BYTES;
        for (last_key, mut entry) in pairs_of(index).ok_or_else(bad_index)? {
            let bytes = u64::from(entry.try_get_u32().map_err(|_| bad_index())?);
            let digest = Digest(entry[..].try_into().map_err(|_| bad_index())?);
            blocks.push(Block { last_key, offset, bytes, digest });
            offset = offset.saturating_add(bytes);
        }
        if offset != index_at {
            return Err(damaged("it is longer or shorter than its index says"));
        }
        Ok(Table { file, blocks, signed, summary })
    }

    /// Checks every block.
    pub fn verify(&self) -> Result<(), ArchiveError> {
        self.blocks.iter().try_for_each(|block| self.read_block(block).map(drop))
    }

    fn read_block(&self, block: &Block) -> Result<Bytes, ArchiveError> {
        let bytes = read(&*self.file, block.offset, block.bytes)?;
        if Digest::of(&bytes) != block.digest {
            let what = format!("the block at byte {} differs from the signed one", block.offset);
            return Err(ArchiveError::Damaged(what));
        }
        Ok(bytes)
    }

    /// Returns the first `limit` pairs whose keys begin with `prefix` and are not less than `from`.
    pub fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Pairs, ArchiveError> {
        let from = from.max(prefix);
        let first = self.blocks.partition_point(|block| &block.last_key[..] < from);
        let mut found = Vec::new();
        for block in &self.blocks[first..] {
            let pairs = pairs_of(self.read_block(block)?).ok_or_else(|| damaged("a block has no pairs"))?;
            for (key, value) in pairs.into_iter().filter(|(key, _)| from <= &key[..]) {
                if !key.starts_with(prefix) {
                    return Ok(found);
                }
                found.push((key, value));
                if limit <= found.len() {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }
}
