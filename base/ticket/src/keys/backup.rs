//! Encrypts the files of a build directory that nodes keep for finance, and must not read.
//!
//! ```text
//!   off len
//!     0   1  format    1
//!     1  32  salt      HKDF-SHA256(ikm = build secret, salt = BLAKE3 of the content)
//!    33   n  content   AES-256-GCM; key = HKDF-SHA256(ikm = build secret, salt), nonce = zeros
//!        16  tag
//! ```
//! Invariant: the key depends on the content, so no key encrypts two different contents.

use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};

use super::{BuildSecret, SECRET_LEN, derive};

pub const FORMAT: u8 = 1;
const NONCE: [u8; 12] = [0; 12];
const TAG_LEN: usize = 16;

impl BuildSecret {
    pub fn seal_backup(&self, mut content: Vec<u8>) -> Vec<u8> {
        let salt = derive(&self.0, blake3::hash(&content).as_bytes(), &[b"hongbao/backup-salt/v1"]);
        let cipher = self.backup_cipher(salt.as_slice());
        let tag = cipher.encrypt_inout_detached((&NONCE).into(), &[FORMAT], content.as_mut_slice().into());
        let tag: [u8; TAG_LEN] = tag.expect("a backup is within AES-GCM's limits").into();
        [[FORMAT].as_slice(), salt.as_slice(), content.as_slice(), tag.as_slice()].concat()
    }

    /// Decrypts a backup. Returns `None` if it is damaged, or has another format or build.
    pub fn open_backup(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (salt, rest) = sealed.strip_prefix(&[FORMAT])?.split_first_chunk::<SECRET_LEN>()?;
        let (content, tag) = rest.split_last_chunk::<TAG_LEN>()?;
        let mut content = content.to_vec();
        let cipher = self.backup_cipher(salt);
        cipher
            .decrypt_inout_detached((&NONCE).into(), &[FORMAT], content.as_mut_slice().into(), tag.into())
            .ok()?;
        Some(content)
    }

    fn backup_cipher(&self, salt: &[u8]) -> Aes256Gcm {
        let key = derive(&self.0, salt, &[b"hongbao/backup/v1"]);
        Aes256Gcm::new((&*key).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_opens_only_whole_and_with_its_secret() {
        let secret = BuildSecret::from_bytes([1; SECRET_LEN]);
        let sealed = secret.seal_backup(b"budget".to_vec());
        assert_eq!(secret.open_backup(&sealed), Some(b"budget".to_vec()));
        assert_eq!(BuildSecret::from_bytes([2; SECRET_LEN]).open_backup(&sealed), None);
        for at in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[at] ^= 1;
            assert_eq!(secret.open_backup(&altered), None, "byte {at}");
            assert_eq!(secret.open_backup(&sealed[..at]), None, "{at} bytes");
        }
    }
}
