//! The signature that lies beside an exported file.

use std::path::Path;

use admin::error::{Context, ErrorKind, OpError, Result};
use payment::payout::file::signature;
use ticket::digest::Digest;
use ticket::manifest::signature_path;
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use world::disk::Disk;

pub(super) fn digest(disk: &dyn Disk, file: &Path) -> Result<Digest> {
    signature::digest(disk, file).context(ErrorKind::NotFound, format_args!("reading {}", file.display()))
}

/// Writes the signature of a file that has this digest, or is about to get it.
pub(super) fn sign(disk: &dyn Disk, file: &Path, digest: Digest, key: &SigningKey) -> Result<()> {
    let beside = signature_path(file);
    let written = disk.publish(&beside, format!("{}\n", signature::sign(digest, key)).as_bytes());
    written.context(ErrorKind::Other, format_args!("writing {}", beside.display()))
}

/// Returns the digest of a file. `Unverified` unless the signature beside it is the key's.
pub fn check(disk: &dyn Disk, file: &Path, key: &VerifyingKey) -> Result<Digest> {
    let digest = digest(disk, file)?;
    let beside = signature_path(file);
    let doing = format!("reading {}", beside.display());
    let stored = disk.read(&beside).context(ErrorKind::NotFound, &doing)?;
    let stored = String::from_utf8_lossy(&world::text::normalized(&stored)).trim().parse::<Signature>();
    let is_signed = signature::verify(digest, &stored.context(ErrorKind::Unverified, &doing)?, key).is_ok();
    ErrorKind::Unverified.unless(is_signed, || {
        format!("{} was changed after the export, or signed with another key; do not pay it", file.display())
    })?;
    Ok(digest)
}

/// Refuses to replace an export that was changed since, because its status column may hold the only results.
pub(super) fn check_replaceable(disk: &dyn Disk, file: &Path, key: &VerifyingKey) -> Result<()> {
    let is_changed = check(disk, file, key).is_err_and(|failure| failure.kind == ErrorKind::Unverified);
    if is_changed {
        let message = format!(
            "{} was changed after its export, or is of another build; give --out another name",
            file.display()
        );
        return Err(OpError::new(ErrorKind::Conflict, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use world::disk::RealDisk;

    use super::*;

    #[test]
    fn an_export_that_was_edited_is_neither_verified_nor_replaced() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("orders.csv");
        let key = SigningKey::from_bytes([7; 32]);
        let public = key.verifying_key();
        check_replaceable(&RealDisk, &file, &public).expect("there is no file");
        std::fs::write(&file, "ada,100").expect("written");
        let digest = digest(&RealDisk, &file).expect("readable");
        sign(&RealDisk, &file, digest, &key).expect("signed");
        assert_eq!(check(&RealDisk, &file, &public).expect("as signed"), digest);
        check_replaceable(&RealDisk, &file, &public).expect("as signed");
        std::fs::write(&file, "eve,100").expect("altered");
        assert_eq!(check(&RealDisk, &file, &public).expect_err("altered").kind, ErrorKind::Unverified);
        assert_eq!(
            check_replaceable(&RealDisk, &file, &public).expect_err("altered").kind,
            ErrorKind::Conflict
        );
    }
}
