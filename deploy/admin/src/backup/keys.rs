//! The keys of a backup store.
//!
//! ```text
//!   recovery.key   hongbao-key-recovery-1 HEX(seed 32 | X25519 secret 32 | X25519 public 32)     in a safe
//!   backup.key     hongbao-key-backup-1   HEX(secret 32 | X25519 public 32)                      with treasurers
//!   bucket.key     hongbao-key-bucket-1   ACCESS_KEY SECRET_KEY
//! ```
//! The seed gives the store's secret, and the key that appoints treasurers. The cluster's directory has the CA's key,
//! so it is sealed to the X25519 key with HPKE (RFC 9180), and treasurers cannot read it.
//!
//! Invariant: nothing leads from `backup.key` to the recovery key.

use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as HPKE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke, HpkePrivateKey, HpkePublicKey};
use ticket::digest::Digest;
use ticket::sign::SigningKey;
use world::disk::RealDisk;
use world::rng;
use zeroize::Zeroizing;

use crate::config::read_secret;
use crate::error::{Context, ErrorKind, OpError, Result};

const RECOVERY_LABEL: &str = "hongbao-key-recovery-1";
const STORE_LABEL: &str = "hongbao-key-backup-1";
const BUCKET_LABEL: &str = "hongbao-key-bucket-1";
const KEY_LEN: usize = 32;
const OBJECT_FORMAT: u8 = 1;
const DIRECTORY_INFO: &[u8] = b"hongbao cluster directory 1";

type Secret = Zeroizing<[u8; KEY_LEN]>;

/// The key that opens everything in a store.
pub struct RecoveryKey {
    seed: Secret,
    opening: Secret,
    sealing: [u8; KEY_LEN],
}

/// The key with which treasurers read and write a store.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreKey {
    secret: Secret,
    sealing: [u8; KEY_LEN],
}

/// The access keys of a bucket.
pub struct BucketKeys {
    pub access_key: String,
    pub secret_key: Zeroizing<String>,
}

world::hidden!(RecoveryKey, StoreKey, BucketKeys);

fn derive(purpose: &str, secret: &Secret) -> Secret {
    Zeroizing::new(blake3::derive_key(purpose, &**secret))
}

fn to_text(label: &str, parts: &[&[u8]]) -> Zeroizing<String> {
    let digits = Zeroizing::new(HEX.encode(&Zeroizing::new(parts.concat())));
    Zeroizing::new(format!("{label} {}\n", *digits))
}

/// Reads a key file of `N` parts. A key that was copied from paper may have spaces and line breaks.
fn load_parts<const N: usize>(path: &Path, label: &str, what: &str) -> Result<[Secret; N]> {
    let text = Zeroizing::new(read_secret(&RealDisk, path)?);
    let digits =
        text.strip_prefix(label).map(|rest| Zeroizing::new(String::from_iter(rest.split_whitespace())));
    let bytes = digits.and_then(|digits| HEX.decode(digits.as_bytes()).ok()).map(Zeroizing::new);
    let Some(bytes) = bytes.filter(|bytes| bytes.len() == N * KEY_LEN) else {
        let message = format!("{} does not hold {what}, which begins with {label}", path.display());
        return Err(OpError::new(ErrorKind::Invalid, message));
    };
    let (parts, _) = bytes.as_chunks::<KEY_LEN>();
    Ok(std::array::from_fn(|number| Zeroizing::new(parts[number])))
}

impl RecoveryKey {
    pub fn generate() -> Result<RecoveryKey> {
        let doing = "generating the recovery key";
        let seed = Zeroizing::new(rng::secret_bytes().context(ErrorKind::Other, doing)?);
        let (public, private) = HPKE.generate_key_pair().context(ErrorKind::Other, doing)?;
        let opening = Zeroizing::new(private.secret_bytes().try_into().expect("an X25519 key has 32 bytes"));
        let sealing = public.0[..].try_into().expect("an X25519 key has 32 bytes");
        Ok(RecoveryKey { seed, opening, sealing })
    }

    pub fn load(path: &Path) -> Result<RecoveryKey> {
        let [seed, opening, sealing] = load_parts(path, RECOVERY_LABEL, "a recovery key")?;
        Ok(RecoveryKey { seed, opening, sealing: *sealing })
    }

    pub fn to_text(&self) -> Zeroizing<String> {
        to_text(RECOVERY_LABEL, &[&*self.seed, &*self.opening, &self.sealing])
    }

    pub fn store_key(&self) -> StoreKey {
        StoreKey { secret: derive("hongbao 2027 backup store", &self.seed), sealing: self.sealing }
    }

    /// Returns the key that signs the appointment of a treasurer.
    pub fn signing_key(&self) -> SigningKey {
        SigningKey::from_bytes(*derive("hongbao 2027 backup appointment", &self.seed))
    }

    /// Opens what [`StoreKey::seal_for_recovery`] has sealed.
    pub fn open(&self, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (encapsulated, ciphertext) = sealed.split_at_checked(KEY_LEN)?;
        let encapsulated = EncapsulatedSecret(encapsulated.to_vec());
        let private = HpkePrivateKey::from(self.opening.to_vec());
        HPKE.open(&encapsulated, DIRECTORY_INFO, &[], ciphertext, &private).ok().map(Zeroizing::new)
    }
}

impl StoreKey {
    pub fn load(path: &Path) -> Result<StoreKey> {
        let [secret, sealing] = load_parts(path, STORE_LABEL, "the key of a backup store")?;
        Ok(StoreKey { secret, sealing: *sealing })
    }

    pub fn to_text(&self) -> Zeroizing<String> {
        to_text(STORE_LABEL, &[&*self.secret, &self.sealing])
    }

    /// Returns a name for the store that reveals nothing about its key.
    pub(super) fn fingerprint(&self) -> String {
        HEX.encode(&derive("hongbao 2027 backup fingerprint", &self.secret)[..8])
    }

    /// Returns a digest of a content by which an outsider cannot recognise it.
    pub(super) fn name_of(&self, content: &[u8]) -> Digest {
        Digest(*blake3::keyed_hash(&derive("hongbao 2027 backup names", &self.secret), content).as_bytes())
    }

    fn cipher(&self) -> RandomizedNonceKey {
        let key = derive("hongbao 2027 backup objects", &self.secret);
        RandomizedNonceKey::new(&AES_256_GCM_SIV, &*key).expect("the key has the cipher's length")
    }

    /// Returns `format 1 | nonce 12 | ciphertext | tag 16`. It opens only under the same name.
    pub(super) fn seal(&self, name: &str, mut content: Vec<u8>) -> Vec<u8> {
        let nonce = self.cipher().seal_in_place_append_tag(Aad::from(name), &mut content);
        let nonce = nonce.expect("an object is far below the cipher's limit");
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        [&[OBJECT_FORMAT][..], nonce, &content].concat()
    }

    pub(super) fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, ciphertext) = sealed.strip_prefix(&[OBJECT_FORMAT])?.split_first_chunk::<NONCE_LEN>()?;
        let mut content = ciphertext.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let len = self.cipher().open_in_place(nonce, Aad::from(name), &mut content).ok()?.len();
        content.truncate(len);
        Some(content)
    }

    /// Encrypts a content so that only the recovery key opens it.
    pub fn seal_for_recovery(&self, content: &[u8]) -> Result<Vec<u8>> {
        let sealed = HPKE.seal(DIRECTORY_INFO, &[], content, &HpkePublicKey(self.sealing.to_vec()));
        let (encapsulated, ciphertext) =
            sealed.context(ErrorKind::Other, "encrypting for the recovery key")?;
        Ok([encapsulated.0, ciphertext].concat())
    }
}

impl BucketKeys {
    pub fn load(path: &Path) -> Result<BucketKeys> {
        let text = Zeroizing::new(read_secret(&RealDisk, path)?);
        let [BUCKET_LABEL, access_key, secret_key] = Vec::from_iter(text.split_whitespace())[..] else {
            let message =
                format!("{} must hold the words {BUCKET_LABEL} ACCESS_KEY SECRET_KEY", path.display());
            return Err(OpError::new(ErrorKind::Invalid, message));
        };
        Ok(BucketKeys {
            access_key: access_key.to_owned(),
            secret_key: Zeroizing::new(secret_key.to_owned()),
        })
    }

    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(format!("{BUCKET_LABEL} {} {}\n", self.access_key, *self.secret_key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_key_is_read_as_it_was_copied_from_paper() {
        let key = RecoveryKey::generate().expect("generated");
        let text = key.to_text();
        let (head, digits) = text.split_at(RECOVERY_LABEL.len() + 40);
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("recovery.key");
        std::fs::write(&path, format!("{head}\r\n  {}", digits.to_uppercase())).expect("written");
        assert_eq!(RecoveryKey::load(&path).expect("read").store_key(), key.store_key());
        assert_eq!(StoreKey::load(&path).expect_err("another kind").kind, ErrorKind::Invalid);
    }

    #[test]
    fn an_object_opens_only_unaltered_and_under_its_own_name_and_key() {
        let key = RecoveryKey::generate().expect("generated").store_key();
        let mut sealed = key.seal("log/main/1", b"ann0".to_vec());
        assert_eq!(key.open("log/main/1", &sealed), Some(b"ann0".to_vec()));
        assert_eq!(key.open("log/main/2", &sealed), None);
        assert_eq!(RecoveryKey::generate().expect("generated").store_key().open("log/main/1", &sealed), None);
        sealed[14] ^= 1;
        assert_eq!(key.open("log/main/1", &sealed), None);
    }

    #[test]
    fn only_its_own_recovery_key_opens_the_clusters_directory() {
        let key = RecoveryKey::generate().expect("generated");
        let sealed = key.store_key().seal_for_recovery(b"the CA").expect("sealed");
        assert_eq!(key.open(&sealed).expect("opened").as_slice(), b"the CA");
        assert!(RecoveryKey::generate().expect("generated").open(&sealed).is_none());
    }
}
