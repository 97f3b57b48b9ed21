//! The cipher for records: AES-256-GCM with a 96-bit tag. Only minting and opening can reach it.
//!
//! It produces the same bytes as the crate `aes-gcm`, but is several times as fast for the millions of tiny
//! records in a build. Work that all records share is done once per key, and the rest is done in batches:
//! ```text
//!   counter blocks 1 and 2 of 32 records --AES, together--> mask and stream of each
//!   ciphertext = secret ^ stream
//!   tag        = mask ^ GHASH(domain, slot, file, index | ciphertext | lengths)
//! ```
//! GHASH is linear in its message, so a record's hash can be assembled from precomputed parts (Shoup 1996).
//! One part covers what all records of a file share. Each group of four of the other 64 bits adds one row of
//! a per-key table. Rows are selected by public bits, never by a secret.
//!
//! A forged record passes a 96-bit tag with probability 2^-94 per attempt. With much shorter tags, forgeries
//! could reveal the hash key.
//!
//! Invariant: only this module builds the nonce and the associated data. Their fields have fixed widths, so
//! different values never produce the same bytes.

use aes::cipher::{BlockCipherEncrypt, KeyInit};
use aes::{Aes256Enc, Block};
use zeroize::Zeroize;

use crate::ghash::Ghash;
use crate::id::{BatchId, BuildId, FileNo, KeyId, SERIAL_MAX, SlotNo};
use crate::key_format::SecretBytes;
#[cfg(feature = "open")]
use crate::limits::RECORD_LEN;
use crate::limits::{RECORD_SECRET_LEN, RECORD_TAG_LEN};
#[cfg(feature = "open")]
use crate::record::Record;

/// Six bytes, so that the associated data fills exactly one hash block. The key id is authenticated through
/// the key that it selects, and the batch through the nonce.
const AAD_DOMAIN: &[u8; 6] = b"hb/rec";
const AAD_LEN: usize = 16;
const _: () = assert!(AAD_DOMAIN.len() + 2 + 4 + 4 == AAD_LEN, "one GHASH block");

/// Number of records that pass through AES together. It is large enough to fill any processor's pipeline.
pub(crate) const LANES: usize = 32;

/// A record's amount and flags, in clear or encrypted.
pub(crate) type Secret = [u8; RECORD_SECRET_LEN];
pub(crate) type Tag = [u8; RECORD_TAG_LEN];

/// Contribution of each value of each four bits of a word to the hash, highest bits first.
type Rows = [[u128; 16]; 8];

#[cfg(feature = "mint")]
#[derive(Clone, Copy, Debug)]
pub struct Draft {
    pub(crate) index: u32,
    pub(crate) serial: u64,
    pub(crate) secret: Secret,
}

/// AES-256-GCM under one data key; the key schedule and the tables are made once.
pub(crate) struct RecordCipher {
    aes: Aes256Enc,
    ghash: Ghash,
    indexes: Rows,
    secrets: Rows,
    build_tag: [u8; 4],
    key: KeyId,
}

impl RecordCipher {
    pub(crate) fn new(data_key: &SecretBytes, build: BuildId, key: KeyId) -> RecordCipher {
        let aes = Aes256Enc::new((&**data_key).into());
        let ghash = Ghash::new(&aes);
        let indexes = rows(|index| ghash.of([index.into(), 0, 0]));
        let secrets = rows(|secret| ghash.of([0, u128::from(secret) << 96, 0]));
        RecordCipher { aes, ghash, indexes, secrets, build_tag: build.tag(), key }
    }

    pub(crate) fn key(&self) -> KeyId {
        self.key
    }

    /// Computes the blocks of one record: the first masks its tag, the second encrypts its secret.
    #[inline]
    fn counters(&self, batch: BatchId, serial: u64) -> [Block; 2] {
        assert!(serial <= SERIAL_MAX, "serial {serial} is wider than 48 bits");
        let tag = u128::from(u32::from_be_bytes(self.build_tag));
        let nonce = tag << 96 | u128::from(batch.0) << 80 | u128::from(serial) << 32;
        [1, 2].map(|counter| (nonce | counter).to_be_bytes().into())
    }

    /// Returns the hash of a record of this file whose index and ciphertext are zero.
    #[inline]
    fn hash_of_file(&self, (slot, file): (SlotNo, FileNo)) -> u128 {
        let mut message = [[0; 16]; 3];
        message[0][..6].copy_from_slice(AAD_DOMAIN);
        message[0][6..8].copy_from_slice(&slot.0.to_be_bytes());
        message[0][8..12].copy_from_slice(&file.0.to_be_bytes());
        message[2][..8].copy_from_slice(&(8 * AAD_LEN as u64).to_be_bytes());
        message[2][8..].copy_from_slice(&(8 * RECORD_SECRET_LEN as u64).to_be_bytes());
        self.ghash.of(message.map(u128::from_be_bytes))
    }

    /// Encrypts packets of one file and batch. `put` receives the number of each draft, its ciphertext and its tag.
    #[cfg(feature = "mint")]
    #[inline]
    pub(crate) fn seal(
        &self,
        file: (SlotNo, FileNo),
        batch: BatchId,
        packets: &[Draft],
        mut put: impl FnMut(usize, Secret, Tag),
    ) {
        let shared = self.hash_of_file(file);
        let mut blocks = [[Block::default(); 2]; LANES];
        for (part, from) in packets.chunks(LANES).zip((0..).step_by(LANES)) {
            for (draft, blocks) in part.iter().zip(&mut blocks) {
                *blocks = self.counters(batch, draft.serial);
            }
            self.aes.encrypt_blocks(blocks[..part.len()].as_flattened_mut());
            for ((draft, [mask, stream]), at) in part.iter().zip(&blocks).zip(from..) {
                let secret = u32::from_be_bytes(draft.secret) ^ high(stream);
                let hash = shared ^ sum(&self.indexes, draft.index) ^ sum(&self.secrets, secret);
                let tag = hash ^ u128::from_be_bytes((*mask).into());
                let [tag @ .., _, _, _, _] = tag.to_be_bytes();
                put(at, secret.to_be_bytes(), tag);
            }
        }
    }

    /// Decrypts up to [`LANES`] records of one file that use this key. Each comes with its index in the file.
    /// `put` receives each record's position in `records` and its secret, or `None` if the tag does not
    /// match.
    #[cfg(feature = "open")]
    #[inline]
    pub(crate) fn open(
        &self,
        file: (SlotNo, FileNo),
        records: &[(u32, Record)],
        mut put: impl FnMut(usize, Option<Secret>),
    ) {
        assert!(records.len() <= LANES, "{} records at once", records.len());
        let mut blocks = [[Block::default(); 2]; LANES];
        for ((_, record), blocks) in records.iter().zip(&mut blocks) {
            *blocks = self.counters(record.batch(), record.serial());
        }
        self.aes.encrypt_blocks(blocks[..records.len()].as_flattened_mut());
        let shared = self.hash_of_file(file);
        for ((at, (index, record)), [mask, stream]) in records.iter().enumerate().zip(&blocks) {
            let [.., s0, s1, s2, s3, _, _, _, _, _, _, _, _, _, _, _, _] = record.0;
            let secret = u32::from_be_bytes([s0, s1, s2, s3]);
            let hash = shared ^ sum(&self.indexes, *index) ^ sum(&self.secrets, secret);
            let expected = (hash ^ u128::from_be_bytes((*mask).into())).to_be_bytes();
            // Compare every byte, so that timing does not reveal where a forgery differs.
            let tag = record.0[RECORD_LEN - RECORD_TAG_LEN..].iter();
            let wrong = expected.iter().zip(tag).fold(0, |wrong, (a, b)| wrong | (a ^ b));
            put(at, (wrong == 0).then_some((secret ^ high(stream)).to_be_bytes()));
        }
    }
}

impl Drop for RecordCipher {
    /// Wipes the tables: the hash key follows from them. AES and GHASH wipe their own keys.
    fn drop(&mut self) {
        self.indexes.zeroize();
        self.secrets.zeroize();
    }
}

/// Builds the lookup table of a linear function of a 32-bit word. Calls `of` only for single bits.
fn rows(of: impl Fn(u32) -> u128) -> Rows {
    std::array::from_fn(|group| {
        let mut row = [0u128; 16];
        for value in 1..16usize {
            let lowest = value & value.wrapping_neg();
            row[value] = match value ^ lowest {
                0 => of((value as u32) << (28 - 4 * group)),
                rest => row[rest] ^ row[lowest],
            };
        }
        row
    })
}

#[inline]
fn sum(rows: &Rows, word: u32) -> u128 {
    let mut sum = 0;
    for (group, row) in rows.iter().enumerate() {
        sum ^= row[(word >> (28 - 4 * group)) as usize & 15];
    }
    sum
}

#[inline]
fn high(block: &Block) -> u32 {
    u32::from_be_bytes([block[0], block[1], block[2], block[3]])
}

#[cfg(test)]
mod tests {
    use aes_gcm::aead::consts::U12;
    use aes_gcm::aes::Aes256;
    use aes_gcm::{AeadInOut, AesGcm, KeyInit};
    use proptest::prelude::*;

    use super::*;
    use crate::id::PacketId;
    use crate::keys::BuildSecret;

    const BUILD: BuildId = BuildId([0x5a; 16]);

    /// Seals the same record with the crate `aes-gcm`: the reference.
    fn reference(
        secret: &BuildSecret,
        (slot, file, key, batch): (u16, u32, u16, u16),
        draft: &Draft,
    ) -> (Secret, Tag) {
        let gcm = AesGcm::<Aes256, U12, U12>::new((&*secret.data_key(BUILD, KeyId(key))).into());
        let nonce =
            PacketId { build_tag: BUILD.tag(), batch: BatchId(batch), serial: draft.serial }.to_bytes();
        let aad =
            [&AAD_DOMAIN[..], &slot.to_be_bytes(), &file.to_be_bytes(), &draft.index.to_be_bytes()].concat();
        let mut sealed = draft.secret;
        let tag = gcm.encrypt_inout_detached((&nonce).into(), &aad, sealed.as_mut_slice().into());
        (sealed, tag.expect("four bytes are within AES-GCM's limits").into())
    }

    fn drafts() -> impl Strategy<Value = Draft> {
        (0..=SERIAL_MAX, any::<(u32, Secret)>()).prop_map(|(serial, (index, secret))| Draft {
            index,
            serial,
            secret,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_record_is_aes_256_gcms(
            secret: [u8; 32], slot: u16, file: u32, key in 1u16.., batch: u16,
            packets in proptest::collection::vec(drafts(), 1..3 * LANES),
        ) {
            let secret = BuildSecret::from_bytes(secret);
            let cipher = RecordCipher::new(&secret.data_key(BUILD, KeyId(key)), BUILD, KeyId(key));
            let mut sealed = Vec::new();
            let file_of = (SlotNo(slot), FileNo(file));
            cipher.seal(file_of, BatchId(batch), &packets, |at, secret, tag| sealed.push((at, secret, tag)));
            prop_assert_eq!(sealed.len(), packets.len());
            for ((at, draft), found) in packets.iter().enumerate().zip(&sealed) {
                let (secret, tag) = reference(&secret, (slot, file, key, batch), draft);
                prop_assert_eq!(*found, (at, secret, tag));
            }
        }
    }
}
