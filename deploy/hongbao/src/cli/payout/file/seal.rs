//! The signature that lies beside an exported file.

use std::path::Path;

use admin::error::{Context, ErrorKind, Result};
use payment::payout::file::signature;
use serde_json::json;
use shell::output::{Format, print};
use ticket::digest::Digest;
use ticket::manifest::signature_path;
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use world::disk::{Disk, RealDisk};

fn digest(file: &Path) -> Result<Digest> {
    signature::digest(&RealDisk, file)
        .context(ErrorKind::NotFound, format_args!("reading {}", file.display()))
}

/// Signs a file, and returns its digest.
pub(super) fn sign(file: &Path, key: &SigningKey) -> Result<Digest> {
    let digest = digest(file)?;
    let beside = signature_path(file);
    let written = RealDisk.publish(&beside, format!("{}\n", signature::sign(digest, key)).as_bytes());
    written.context(ErrorKind::Other, format_args!("writing {}", beside.display()))?;
    Ok(digest)
}

/// Returns the digest of a file. `Unverified` unless the signature beside it is the key's.
fn check(file: &Path, key: &VerifyingKey) -> Result<Digest> {
    let digest = digest(file)?;
    let beside = signature_path(file);
    let doing = format!("reading {}", beside.display());
    let stored = RealDisk.read(&beside).context(ErrorKind::NotFound, &doing)?;
    let stored = String::from_utf8_lossy(&world::text::normalized(&stored)).trim().parse::<Signature>();
    let is_signed = signature::verify(digest, &stored.context(ErrorKind::Unverified, &doing)?, key).is_ok();
    ErrorKind::Unverified.unless(is_signed, || {
        format!("{} was changed after the export, or signed with another key; do not pay it", file.display())
    })?;
    Ok(digest)
}

/// Refuses to replace an export that was changed since, because its status column may hold the only results.
pub(super) fn check_replaceable(file: &Path, key: &VerifyingKey) -> Result<()> {
    let is_changed = check(file, key).is_err_and(|failure| failure.kind == ErrorKind::Unverified);
    ErrorKind::Conflict.unless(!is_changed, || {
        format!(
            "{} was changed after its export, or is of another build; give --out another name",
            file.display()
        )
    })
}

/// Runs `payout verify`. Exits with 8 if the file was altered, or signed with another key.
pub(super) fn verify(file: &Path, key: &Path, format: Format) -> Result<()> {
    let key = VerifyingKey::load(&RealDisk, key).context(ErrorKind::Invalid, "reading the key")?;
    let digest = check(file, &key)?;
    let verified = json!({ "file": file.display().to_string(), "digest": digest });
    print(format, &verified, |_| format!("signed and unaltered: {}, BLAKE3 {digest}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_that_was_edited_is_neither_verified_nor_replaced() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("orders.csv");
        let key = SigningKey::from_bytes([7; 32]);
        let public = key.verifying_key();
        check_replaceable(&file, &public).expect("there is no file");
        std::fs::write(&file, "ada,100").expect("written");
        let digest = sign(&file, &key).expect("signed");
        assert_eq!(check(&file, &public).expect("as signed"), digest);
        check_replaceable(&file, &public).expect("as signed");
        std::fs::write(&file, "eve,100").expect("altered");
        assert_eq!(check(&file, &public).expect_err("altered").kind, ErrorKind::Unverified);
        assert_eq!(check_replaceable(&file, &public).expect_err("altered").kind, ErrorKind::Conflict);
    }
}
