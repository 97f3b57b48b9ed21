//! Opening turns records into amounts. Only the payment side enables this module.
//!
//! ```text
//!   record -> revoked? -> a key of the build? -> whitelisted? -> AES-256-GCM -> sane? -> Packet
//!             `--------- decided by the clear key id alone ---------'
//! ```
//! Invariant: the clear key id selects the only key that is tried. A key that is revoked or not whitelisted
//! is rejected before any cryptography runs. An empty whitelist rejects everything.

mod version1;

use std::collections::BTreeSet;
use std::sync::Arc;

use self::version1::Version1Cipher;
use crate::cipher::{LANES, RecordCipher, Secret};
use crate::edition::{AmendmentId, Edition};
use crate::file::FIRST_FILE_VERSION;
use crate::id::{BuildId, FileNo, KeyId, PacketId, SlotNo};
use crate::keys::slots::{SealedSlots, SlotKeys};
use crate::keys::{BuildSecret, KeyList, KeyRefusal};
use crate::limits::RECORD_LEN;
use crate::manifest::Manifest;
use crate::money::Fen;
use crate::record::{Flags, Position, Record};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    pub id: PacketId,
    pub amount: Fen,
    pub flags: Flags,
    pub key: KeyId,
    pub position: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("key {0} is revoked")]
    Revoked(KeyId),
    #[error("the build has no key {0}")]
    UnknownKey(KeyId),
    #[error("key {0} is not whitelisted")]
    NotWhitelisted(KeyId),
    /// The record cannot be checked yet: as far as this machine knows, its slot has not begun.
    #[error("key {0} is not available on this node yet")]
    Locked(KeyId),
    /// The record was altered or forged, or belongs to another build or position.
    #[error("the record is not genuine under key {0}")]
    BadTag(KeyId),
    /// The record is genuine, but no plan may contain it. This is a bug in minting.
    #[error("the record under key {0} is genuine but holds no valid packet")]
    BadContent(KeyId),
}

#[derive(Clone)]
pub struct OpenKeyring {
    build: BuildId,
    amendment: Option<AmendmentId>,
    /// Keys of files that an amendment has replaced. They count as unknown.
    retired: Arc<BTreeSet<KeyId>>,
    list: KeyList,
    // Index is the key id - 1; `None` until the key is here.
    ciphers: Vec<Option<Arc<RecordCipher>>>,
    // The same keys for files of version 1, which replace those above. Empty for later files.
    version1: Vec<Arc<Version1Cipher>>,
}

impl OpenKeyring {
    /// Returns the keys 1 to `key_count` of `build`, derived from its secret.
    pub fn new(secret: &BuildSecret, build: BuildId, key_count: u16, list: KeyList) -> OpenKeyring {
        let cipher = |key| Some(Arc::new(RecordCipher::new(&secret.data_key(build, key), build, key)));
        let ciphers = (1..=key_count).map(KeyId).map(cipher).collect();
        OpenKeyring { ciphers, ..OpenKeyring::locked(build, 0, list) }
    }

    /// Returns all keys of a build that may be amended.
    pub fn of(secret: &BuildSecret, manifest: &Manifest, list: KeyList) -> OpenKeyring {
        if manifest.amendments.is_empty() {
            return OpenKeyring::new(secret, manifest.build, manifest.key_count, list);
        }
        let mut ring = OpenKeyring::locked_of(manifest, list);
        for lot in &manifest.lots {
            let secret = secret.of_amendment(lot.amendment);
            for key in lot.keys() {
                let cipher = RecordCipher::new(&secret.data_key(manifest.build, key), manifest.build, key);
                ring.put(key, Some(cipher));
            }
        }
        ring
    }

    /// Returns a keyring that holds no keys yet, of a build that may be amended.
    pub fn locked_of(manifest: &Manifest, list: KeyList) -> OpenKeyring {
        let amendment = manifest.edition().amendment;
        let unused = manifest.keys.iter().filter(|key| amendment.is_some() && key.count == 0);
        let retired = Arc::new(unused.map(|key| key.key).collect());
        OpenKeyring { amendment, retired, ..OpenKeyring::locked(manifest.build, manifest.key_count, list) }
    }

    fn put(&mut self, key: KeyId, cipher: Option<RecordCipher>) {
        let index = usize::from(key.0).checked_sub(1);
        if let Some(place) = index.and_then(|index| self.ciphers.get_mut(index)) {
            *place = cipher.map(Arc::new);
        }
    }

    /// Returns the same keyring for a build whose ticket files have this version.
    #[must_use]
    pub fn for_version(self, version: u16, secret: &BuildSecret) -> OpenKeyring {
        let count = if version == FIRST_FILE_VERSION { self.ciphers.len() } else { 0 };
        let cipher = |key| Arc::new(Version1Cipher::new(&secret.data_key(self.build, KeyId(key))));
        let version1 = (1..=u16::MAX).take(count).map(cipher).collect();
        OpenKeyring { version1, ..self }
    }

    /// Returns a keyring of `build` that holds no keys yet.
    pub fn locked(build: BuildId, key_count: u16, list: KeyList) -> OpenKeyring {
        let ciphers = vec![None; usize::from(key_count)];
        OpenKeyring { build, amendment: None, retired: Arc::default(), list, ciphers, version1: Vec::new() }
    }

    /// Returns the same keyring with the data keys of one more slot.
    #[must_use]
    pub fn with_slot(&self, keys: &SlotKeys) -> OpenKeyring {
        let mut ring = self.clone();
        for (key, data_key) in &keys.data {
            ring.put(*key, Some(RecordCipher::new(data_key, self.build, *key)));
        }
        ring
    }

    /// Returns the same keyring without the data keys of a slot.
    #[must_use]
    pub fn without_slot(&self, sealed: &SealedSlots, slot: SlotNo) -> OpenKeyring {
        let mut ring = self.clone();
        sealed.ids(slot).iter().for_each(|key| ring.put(*key, None));
        ring
    }

    /// Returns the same keys with a new key list, such as after a revocation during the event.
    #[must_use]
    pub fn with_list(&self, list: KeyList) -> OpenKeyring {
        OpenKeyring { list, ..self.clone() }
    }

    pub fn build(&self) -> BuildId {
        self.build
    }

    pub fn edition(&self) -> Edition {
        Edition { build: self.build, amendment: self.amendment }
    }

    fn cipher(&self, key: KeyId) -> Result<&RecordCipher, RecordError> {
        let refusal = self.list.check(key);
        if refusal == Err(KeyRefusal::Revoked) {
            return Err(RecordError::Revoked(key));
        }
        let index = usize::from(key.0).checked_sub(1).ok_or(RecordError::UnknownKey(key))?;
        let place = self.ciphers.get(index).filter(|_| !self.retired.contains(&key));
        let place = place.ok_or(RecordError::UnknownKey(key))?;
        refusal.map_err(|_| RecordError::NotWhitelisted(key))?;
        let cipher = place.as_ref().ok_or(RecordError::Locked(key))?;
        assert!(cipher.key() == key, "the clear key id chooses the key");
        Ok(cipher)
    }

    /// Opens the record at a position. After an error, no field of the record can be trusted.
    pub fn open(&self, at: Position, record: &Record) -> Result<Packet, RecordError> {
        let cipher = self.cipher(record.key_id())?;
        if let Some(old) = self.version1.get(usize::from(cipher.key().0) - 1) {
            return self.packet(at, record, old.open(self.build, at.slot, record));
        }
        let mut secret = None;
        cipher.open((at.slot, at.file), &[(at.index, *record)], |_, opened| secret = opened);
        self.packet(at, record, secret)
    }

    /// Opens all records of a file, at a tenth of the cost of opening each alone. `put` receives each
    /// record's index and outcome, grouped by key and then by batch.
    pub fn open_all(
        &self,
        (slot, file): (SlotNo, FileNo),
        records: &[[u8; RECORD_LEN]],
        mut put: impl FnMut(usize, Result<Packet, RecordError>),
    ) {
        if !self.version1.is_empty() {
            for (index, record) in (0..).zip(records) {
                put(index as usize, self.open(Position { slot, file, index }, &Record(*record)));
            }
            return;
        }
        // Key, batch and place in one number: records of one key then go through its cipher together, and
        // those of one batch follow each other, for callers that count them.
        let mut order: Vec<u64> = (0u64..)
            .zip(records)
            .map(|(at, [k0, k1, b0, b1, ..])| u64::from(u32::from_be_bytes([*k0, *k1, *b0, *b1])) << 32 | at)
            .collect();
        order.sort_by_key(|entry| entry >> 32);
        let place = |entry: u64| (entry & u64::from(u32::MAX)) as usize;
        for same in order.chunk_by(|a, b| a >> 48 == b >> 48) {
            let key = Record(records[place(same[0])]).key_id();
            let cipher = match self.cipher(key) {
                Ok(cipher) => cipher,
                Err(error) => {
                    same.iter().for_each(|entry| put(place(*entry), Err(error)));
                    continue;
                }
            };
            for part in same.chunks(LANES) {
                let mut lanes = [(0, Record([0; RECORD_LEN])); LANES];
                for (lane, entry) in lanes.iter_mut().zip(part) {
                    *lane = (*entry as u32, Record(records[place(*entry)]));
                }
                cipher.open((slot, file), &lanes[..part.len()], |at, secret| {
                    let (index, record) = lanes[at];
                    put(index as usize, self.packet(Position { slot, file, index }, &record, secret));
                });
            }
        }
    }

    /// Returns the packet of a record with this secret, which is `None` when the tag did not match.
    #[inline]
    fn packet(
        &self,
        position: Position,
        record: &Record,
        secret: Option<Secret>,
    ) -> Result<Packet, RecordError> {
        let key = record.key_id();
        let [a0, a1, a2, flags] = secret.ok_or(RecordError::BadTag(key))?;
        let amount = Fen::new(u64::from(u32::from_be_bytes([0, a0, a1, a2])));
        match Flags::from_bits(flags) {
            Some(flags) if !amount.is_zero() => {
                Ok(Packet { id: record.packet_id(self.build), amount, flags, key, position })
            }
            _ => Err(RecordError::BadContent(key)),
        }
    }
}

#[cfg(test)]
mod tests;
