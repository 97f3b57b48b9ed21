//! Packs the files of an amended directory that nodes do not need, so that they can keep them for finance.
//!
//! ```text
//!   backup    signature (64) | content, encrypted as in `ticket::keys::backup`
//!   content   JSON: {"budget.csv": BASE64, "earlier/0/manifest.json": BASE64, …}
//! ```
//! Invariants: only the build's secret opens a backup. It holds only files that match their manifest.

use std::collections::BTreeMap;

use bytes::Bytes;
use data_encoding::BASE64;
use ticket::digest::Digest;
use ticket::edition::{Edition, file_name};
use ticket::keys::BuildSecret;
use ticket::manifest::Manifest;
use ticket::sign::{SIGNATURE_LEN, Signature, SigningKey, VerifyingKey};

use crate::error::{Context, ErrorKind, Result};
use crate::event::distribute::BuildDir;

const DOMAIN: &str = "hongbao/backup";
/// In base64, this fits the 64 MiB of a request. Files beyond it are left out.
const CONTENT_BYTES_MAX: u64 = 40 << 20;

/// A file of an amended directory that is neither a ticket file, a key nor the newest manifest.
pub(super) struct SideFile {
    /// Path below the directory.
    pub name: String,
    /// `None` for a signature, and for an input whose manifest is lost.
    pub digest: Option<Digest>,
}

/// Lists the side files of an edition, the most useful first. `earlier` reads an earlier manifest by its number.
pub(super) fn side_files(manifest: &Manifest, earlier: impl Fn(usize) -> Option<Manifest>) -> Vec<SideFile> {
    let mut files = Vec::new();
    let mut add = |name: String, digest: Option<Digest>| files.push(SideFile { name, digest });
    add("budget.csv".to_owned(), Some(manifest.budget_digest));
    add("script.toml".to_owned(), Some(manifest.script_digest));
    for (number, amendment) in manifest.amendments.iter().enumerate() {
        let base = earlier(number);
        add(format!("earlier/{number}/manifest.json"), Some(amendment.base));
        add(format!("earlier/{number}/manifest.json.sig"), None);
        add(format!("earlier/{number}/budget.csv"), base.as_ref().map(|base| base.budget_digest));
        add(format!("earlier/{number}/script.toml"), base.as_ref().map(|base| base.script_digest));
        add(file_name("instant.bin", Some(amendment.id)), Some(amendment.instant.digest));
    }
    files
}

fn signed_text(edition: Edition, sealed: &[u8]) -> Vec<u8> {
    format!("{edition} {}", Digest::of(sealed)).into_bytes()
}

/// Checks that the build's signer made a backup for this edition, and returns its encrypted content.
pub fn verify_backup<'a>(backup: &'a [u8], edition: Edition, signer: &VerifyingKey) -> Result<&'a [u8]> {
    let parts = backup.split_first_chunk::<SIGNATURE_LEN>();
    let (signature, sealed) = parts.context(ErrorKind::Invalid, "the backup is cut off")?;
    let verified = signer.verify(DOMAIN, &signed_text(edition, sealed), &Signature(*signature));
    verified.context(ErrorKind::Unverified, "checking the backup's signature")?;
    Ok(sealed)
}

/// Encrypts and signs files, which are given by name and in base64.
fn seal(
    content: &BTreeMap<String, String>,
    edition: Edition,
    secret: &BuildSecret,
    key: &SigningKey,
) -> Result<Bytes> {
    let content = serde_json::to_vec(content).context(ErrorKind::Other, "packing the backup")?;
    let sealed = secret.seal_backup(content);
    let signature = key.sign(DOMAIN, &signed_text(edition, &sealed));
    Ok([signature.0.as_slice(), sealed.as_slice()].concat().into())
}

fn open(sealed: &[u8], secret: &BuildSecret) -> Result<BTreeMap<String, Vec<u8>>> {
    let content = secret.open_backup(sealed);
    let content = content.context(ErrorKind::Unverified, "keys/build.key does not open the backup")?;
    let doing = "reading the backup";
    let encoded: BTreeMap<String, String> =
        serde_json::from_slice(&content).context(ErrorKind::Unverified, doing)?;
    let mut files = BTreeMap::new();
    for (name, text) in encoded {
        files.insert(name, BASE64.decode(text.as_bytes()).context(ErrorKind::Unverified, doing)?);
    }
    Ok(files)
}

impl BuildDir {
    /// Returns the signed and encrypted side files of this directory.
    pub(crate) fn pack_backup(&self) -> Result<Bytes> {
        let mut content = BTreeMap::new();
        let mut room = CONTENT_BYTES_MAX;
        for SideFile { name, digest } in
            side_files(&self.manifest, |number| self.earlier_manifest(number).ok())
        {
            let path = self.path.join(&name);
            let fits = self.disk.load(&path).and_then(|file| file.len()).is_ok_and(|len| len <= room);
            let bytes = fits.then(|| self.disk.read(&path).ok()).flatten();
            match bytes.filter(|bytes| digest.is_none_or(|digest| digest == Digest::of(bytes))) {
                Some(bytes) => {
                    room = room.saturating_sub(bytes.len() as u64);
                    content.insert(name, BASE64.encode(&bytes));
                }
                None => tracing::warn!(
                    "the nodes keep no copy of {}: it is missing, changed or too large",
                    path.display()
                ),
            }
        }
        seal(&content, self.manifest.edition(), &self.build_secret()?, &self.finance_key()?)
    }

    /// Returns the files in the backup of another edition of this build, by name.
    pub(super) fn unpack_backup(&self, backup: &[u8], edition: Edition) -> Result<BTreeMap<String, Vec<u8>>> {
        let sealed = verify_backup(backup, edition, &self.signer)?;
        open(sealed, &self.build_secret()?)
    }

    fn build_secret(&self) -> Result<BuildSecret> {
        let secret = BuildSecret::load(&*self.disk, &self.path.join("keys/build.key"));
        secret.context(ErrorKind::Denied, "reading the build's keys")
    }

    pub(super) fn finance_key(&self) -> Result<SigningKey> {
        let key = SigningKey::load(&*self.disk, &self.path.join("keys/sign.key"));
        key.context(ErrorKind::Denied, "reading the build's keys")
    }
}

#[cfg(test)]
mod tests {
    use ticket::edition::AmendmentId;
    use ticket::id::BuildId;

    use super::*;

    /// A backup of format 1, computed from the drawn layouts with Python's `cryptography` and `blake3`.
    const SAMPLE: &str = "lDB71ZpWWC9k0lsSanpf5kMJUL/Z06GCKyQIJi/QAdqEMf/5kT+KGvY7hk5wEV+EyQqRigxngdZSjLtV0sbMCAGRXg13\
                          2/Kk1zJc+8CSoNq5J4KWnuDMSq4a0Ru+54fWk6oBm6Hv6qSZUBL5GSV2qk6Drjj6ydP+VaxCMlRo8tKKI/HPCkWB0Edu";

    #[test]
    fn the_bytes_of_a_backup_are_frozen() {
        let edition = Edition { build: BuildId([7; 16]), amendment: Some(AmendmentId([3; 8])) };
        let secret = BuildSecret::from_bytes([1; 32]);
        let key = SigningKey::from_bytes([9; 32]);
        let sample = BASE64.decode(SAMPLE.as_bytes()).expect("base64");
        let sealed = verify_backup(&sample, edition, &key.verifying_key()).expect("signed");
        let files = BTreeMap::from([("budget.csv".to_owned(), b"fen\n".to_vec())]);
        assert_eq!(open(sealed, &secret).expect("opened"), files);
        let content = files.into_iter().map(|(name, bytes)| (name, BASE64.encode(&bytes))).collect();
        assert_eq!(seal(&content, edition, &secret, &key).expect("sealed"), sample);
    }
}
