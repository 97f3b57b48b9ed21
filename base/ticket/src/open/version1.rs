//! The cipher of records in ticket files of version 1. Such records are only read, to close the books of a
//! migrated event.
//!
//! ```text
//!   AAD = "hb/record1" | slot u16 | key id u16 | batch u16
//! ```
//! Key and nonce are those of version 2. The associated data lacks the file and the index, so such a record
//! opens at any position of its slot.
//!
//! Not here: minting.

use aes_gcm::aead::consts::U12;
use aes_gcm::aes::Aes256;
use aes_gcm::{AeadInOut, AesGcm, KeyInit};

use crate::cipher::Secret;
use crate::id::{BuildId, SlotNo};
use crate::key_format::SecretBytes;
use crate::limits::{RECORD_SECRET_LEN, RECORD_TAG_LEN};
use crate::record::Record;

const AAD_DOMAIN: &[u8] = b"hb/record1";

pub(super) struct Version1Cipher(AesGcm<Aes256, U12, U12>);

impl Version1Cipher {
    pub(super) fn new(data_key: &SecretBytes) -> Version1Cipher {
        Version1Cipher(AesGcm::new((&**data_key).into()))
    }

    /// Decrypts a record's secret. Returns `None` if its tag does not match.
    pub(super) fn open(&self, build: BuildId, slot: SlotNo, record: &Record) -> Option<Secret> {
        let (rest, tag) = record.as_bytes().split_last_chunk::<RECORD_TAG_LEN>()?;
        let mut secret = *rest.last_chunk::<RECORD_SECRET_LEN>()?;
        let nonce = record.packet_id(build).to_bytes();
        let numbers = [slot.0, record.key_id().0, record.batch().0].map(u16::to_be_bytes);
        let aad = [AAD_DOMAIN, numbers.as_flattened()].concat();
        let opened =
            self.0.decrypt_inout_detached((&nonce).into(), &aad, secret.as_mut_slice().into(), tag.into());
        opened.ok().map(|()| secret)
    }
}
