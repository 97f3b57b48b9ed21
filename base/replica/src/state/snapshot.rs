//! Outgoing and incoming snapshots: a group's range, cut into pages.
//!
//! ```text
//!   page = (key length u32 be | key | value length u32 be | value) ...    whole pairs, ascending
//!   seal = pairs in all | BLAKE3 of (all pages in order | pairs u64 be | now u64 be) | now
//! ```
//!
//! Invariant: the pages together equal the range at the time of the snapshot. A received snapshot is
//! invisible until it is installed, and only a sealed one can be installed. An abandoned one is deleted.
//! Pages come from the network, so a malformed page is an error and never a panic.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::type_config::alias::SnapshotOf;
use world::GroupId;

use crate::codec::pb;
use crate::engine::{Batch, Engine, EngineError, View};
use crate::machine::{PrefixView, Txn, prefix_end};
use crate::state::keys::{self, encode_writes};
use crate::types::TypeConfig;

/// Bytes that are read at once where a snapshot is passed over.
const SKIPPED_BYTES: usize = 1 << 20;

/// A function that changes a state before anything reads it.
pub(crate) type Amend<'a> = &'a dyn Fn(&mut Txn<'_>) -> io::Result<()>;

pub(crate) type StateSnapshot = SnapshotOf<TypeConfig, SnapshotData>;

pub enum SnapshotData {
    /// Taken here, to be sent: read its pages.
    Outgoing(OutgoingSnapshot),
    /// Received here, to be installed: write its pages, then seal it.
    Incoming(StagedSnapshot),
}

#[derive(Clone, Default)]
pub(super) struct Sealer {
    /// Boxed because it takes 1.9 KB. Every openraft message is as large as the one that holds a snapshot.
    hasher: Box<blake3::Hasher>,
    pairs: u64,
}

impl Sealer {
    fn add(&mut self, page: &[u8], pairs: u64) {
        self.hasher.update(page);
        self.pairs += pairs;
    }

    pub(super) fn seal(&self, now_ms: u64) -> pb::SnapshotSeal {
        let mut hasher = self.hasher.clone();
        hasher.update(&self.pairs.to_be_bytes());
        hasher.update(&now_ms.to_be_bytes());
        let digest = Bytes::copy_from_slice(hasher.finalize().as_bytes());
        pb::SnapshotSeal { pairs: self.pairs, now_ms, digest }
    }
}

pub(super) fn push(page: &mut BytesMut, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        page.put_u32(u32::try_from(part.len()).expect("keys and values are far below 4 GiB"));
        page.put_slice(part);
    }
}

/// Returns the pairs of a page, as slices of it; `None` when it is not well formed.
fn parse(mut page: Bytes) -> Option<Vec<(Bytes, Bytes)>> {
    let part = |page: &mut Bytes| -> Option<Bytes> {
        let len = page.try_get_u32().ok()? as usize;
        (len <= page.len()).then(|| page.split_to(len))
    };
    let mut pairs = Vec::new();
    while !page.is_empty() {
        pairs.push((part(&mut page)?, part(&mut page)?));
    }
    Some(pairs)
}

/// A reader of the pages of a pinned view. Clones read independently.
#[derive(Clone)]
pub struct OutgoingSnapshot {
    view: Arc<dyn View>,
    prefix: Bytes,
    now_ms: u64,
    /// First key of the next page; `None` when the last one was read.
    next: Option<Bytes>,
    sealer: Sealer,
}

impl OutgoingSnapshot {
    pub(super) fn new(view: Arc<dyn View>, prefix: Bytes, now_ms: u64) -> OutgoingSnapshot {
        OutgoingSnapshot { view, prefix, now_ms, next: Some(Bytes::new()), sealer: Sealer::default() }
    }

    /// Returns the next page, of about `bytes_max` bytes (one pair may exceed it); `None` after the last.
    pub(crate) fn next_page(&mut self, bytes_max: usize) -> Result<Option<Bytes>, EngineError> {
        Ok(self.read(bytes_max, u64::MAX)?.map(|(page, _)| page))
    }

    /// Reads a page of at most `pairs_max` pairs; returns it and its last key.
    fn read(&mut self, bytes_max: usize, pairs_max: u64) -> Result<Option<(Bytes, Bytes)>, EngineError> {
        let Some(from) = self.next.take() else { return Ok(None) };
        let mut page = BytesMut::new();
        let mut last = 0..0;
        let mut pairs = 0;
        let mut next = None;
        let view = PrefixView::new(&*self.view, self.prefix.clone());
        view.scan(&from, &[], false, &mut |key, value| {
            if page.len() >= bytes_max || pairs == pairs_max {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            last = page.len() + 4..page.len() + 4 + key.len();
            push(&mut page, key, value);
            pairs += 1;
            ControlFlow::Continue(())
        })?;
        self.next = next;
        self.sealer.add(&page, pairs);
        let page = page.freeze();
        Ok((pairs > 0).then(|| (page.clone(), page.slice(last))))
    }

    /// Skips the pairs that a receiver kept from an earlier stream; the seal still covers them. If the
    /// position is not in this snapshot, rewinds to the beginning and returns false.
    pub(crate) fn skip(&mut self, kept: &pb::SnapshotPosition) -> Result<bool, EngineError> {
        let beginning = self.clone();
        let mut last = Bytes::new();
        while self.sealer.pairs < kept.pairs {
            let Some((_, key)) = self.read(SKIPPED_BYTES, kept.pairs - self.sealer.pairs)? else { break };
            last = key;
        }
        let fits = self.sealer.pairs == kept.pairs && last == kept.after;
        if !fits {
            *self = beginning;
        }
        Ok(fits)
    }

    pub(crate) fn seal(&self) -> pb::SnapshotSeal {
        assert!(self.next.is_none(), "sealed before the last page was read");
        self.sealer.seal(self.now_ms)
    }
}

pub(super) fn delete_generation(engine: &dyn Engine, group: GroupId, generation: u32) -> io::Result<()> {
    let prefix = keys::state(group, generation);
    let end = prefix_end(&prefix);
    Ok(engine.write(Batch::with(|batch| batch.delete_range(prefix, end)))?)
}

/// A snapshot that is being received into a generation that is not yet current.
#[must_use = "a snapshot that is dropped is given up"]
pub struct StagedSnapshot {
    group: GroupId,
    engine: Arc<dyn Engine>,
    generation: u32,
    last_key: Option<Bytes>,
    pub(super) sealer: Sealer,
    /// The group's clock at the snapshot, once everything has arrived.
    sealed_ms: Option<u64>,
    installed: bool,
}

fn malformed(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a snapshot page is malformed: {reason}"))
}

impl StagedSnapshot {
    pub(super) fn begin(group: GroupId, engine: Arc<dyn Engine>, generation: u32) -> StagedSnapshot {
        let last_key = None;
        let sealer = Sealer::default();
        StagedSnapshot { group, engine, generation, last_key, sealer, sealed_ms: None, installed: false }
    }

    /// Writes the next page. After an error the snapshot must be dropped.
    pub fn write_page(&mut self, page: Bytes) -> io::Result<()> {
        if self.sealed_ms.is_some() {
            return Err(malformed("it follows the seal"));
        }
        let pairs = parse(page.clone()).ok_or_else(|| malformed("lengths do not fit"))?;
        self.sealer.add(&page, pairs.len() as u64);
        let prefix = keys::state(self.group, self.generation);
        let mut batch = Batch::with_capacity(pairs.len());
        for (key, value) in pairs {
            if self.last_key.as_ref().is_some_and(|last| *last >= key) {
                return Err(malformed("keys do not ascend"));
            }
            batch.put([prefix.as_ref(), &key].concat(), value);
            self.last_key = Some(key);
        }
        Ok(self.engine.write(batch)?)
    }

    /// Changes the received pairs. The seal does not cover the change.
    pub(super) fn amend(&self, change: Amend<'_>) -> io::Result<()> {
        let prefix = keys::state(self.group, self.generation);
        let view = PrefixView::new(&*self.engine, prefix.clone());
        let mut txn = Txn::new(&view);
        change(&mut txn)?;
        Ok(self.engine.write(encode_writes(&prefix, txn.into_writes()))?)
    }

    /// Returns how far the pages reach; `None` when there is no pair yet.
    pub(crate) fn position(&self) -> Option<pb::SnapshotPosition> {
        Some(pb::SnapshotPosition { after: self.last_key.clone()?, pairs: self.sealer.pairs })
    }

    /// Verifies that everything arrived, and makes it durable. After an error the snapshot must be dropped.
    pub(crate) fn seal(&mut self, seal: &pb::SnapshotSeal) -> io::Result<()> {
        let arrived = self.sealer.seal(seal.now_ms);
        if arrived != *seal {
            let got = arrived.pairs;
            let sent = seal.pairs;
            let text = format!("the snapshot does not match its seal: {got} pairs arrived, {sent} were sent");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        self.engine.flush()?;
        self.sealed_ms = Some(seal.now_ms);
        Ok(())
    }

    pub(super) fn ready(&self, group: GroupId) -> Option<(u32, u64)> {
        Some((self.generation, self.sealed_ms.filter(|_| self.group == group)?))
    }

    pub(super) fn into_installed(mut self) {
        self.installed = true;
    }
}

impl Drop for StagedSnapshot {
    fn drop(&mut self) {
        if self.installed {
            return;
        }
        // When this fails the node is about to stop; the next start deletes the generation.
        if let Err(error) = delete_generation(&*self.engine, self.group, self.generation) {
            tracing::debug!(%error, group = %self.group, "cannot delete an unfinished snapshot");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_bytes_of_a_page_and_a_seal_are_frozen() {
        let mut page = BytesMut::new();
        push(&mut page, b"k", b"vw");
        assert_eq!(page.as_ref(), [0, 0, 0, 1, b'k', 0, 0, 0, 2, b'v', b'w']);
        let mut sealer = Sealer::default();
        sealer.add(&page, 1);
        let sealed = [page.as_ref(), &1u64.to_be_bytes(), &5u64.to_be_bytes()].concat();
        assert_eq!(sealer.seal(5).digest.as_ref(), blake3::hash(&sealed).as_bytes());
    }

    proptest! {
        #[test]
        fn pairs_come_out_of_a_page_as_they_went_in(
            pairs in prop::collection::vec(
                (prop::collection::vec(any::<u8>(), 0..9), prop::collection::vec(any::<u8>(), 0..9)),
                0..9,
            ),
        ) {
            let mut page = BytesMut::new();
            for (key, value) in &pairs {
                push(&mut page, key, value);
            }
            let parsed = parse(page.freeze()).expect("well formed");
            prop_assert_eq!(parsed, pairs.into_iter().map(|(k, v)| (Bytes::from(k), Bytes::from(v))).collect::<Vec<_>>());
        }

        #[test]
        fn no_bytes_make_parsing_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = parse(bytes.into());
        }
    }
}
