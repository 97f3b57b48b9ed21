//! Keeps an amendment's encrypted backup, and hands out the parts from which `plan recover` rebuilds a directory.
//!
//! Invariant: a backup is stored only if the build's signer has signed it for that edition.

use std::io;
use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, Result};
use admin::event::amend::{Secrets, verify_backup};
use ticket::edition::Edition;
use ticket::id::FileNo;

use crate::files::store::TicketStore;

impl TicketStore {
    /// Stores a backup, unless a fuller one is here: the sender's directory may have lost files.
    pub(crate) fn put_backup(&self, edition: Edition, backup: &[u8]) -> Result<()> {
        let signer = self.trusted_key(edition.build)?;
        verify_backup(backup, edition, &signer)?;
        if let Ok(kept) = self.backup(edition)
            && kept.len() >= backup.len()
            && verify_backup(&kept, edition, &signer).is_ok()
        {
            return Ok(());
        }
        self.disk.publish(&self.backup_path(edition), backup).context(ErrorKind::Other, "writing the backup")
    }

    pub(crate) fn backup(&self, edition: Edition) -> Result<Vec<u8>> {
        self.read_part(&self.backup_path(edition))
    }

    /// Returns a manifest and its signature as they are stored.
    pub(crate) fn signed_manifest(&self, edition: Edition) -> Result<Secrets> {
        let text = |name: &str| -> Result<String> {
            let bytes = self.read_part(&self.secret_path(edition, name))?;
            String::from_utf8(bytes).context(ErrorKind::Unverified, format_args!("reading {name}"))
        };
        Ok(Secrets {
            manifest: text("manifest.json")?,
            signature: text("manifest.json.sig")?,
            slot_keys: None,
        })
    }

    pub(crate) fn ticket_file(&self, edition: Edition, no: FileNo) -> Result<Vec<u8>> {
        let roster = self.pushed_roster(edition)?;
        let entry =
            roster.file(no).context(ErrorKind::NotFound, format_args!("the roster has no file {no}"))?;
        self.read_part(&entry.path_in(&self.tickets_dir(edition.build)))
    }

    fn backup_path(&self, edition: Edition) -> PathBuf {
        self.tickets_dir(edition.build).join(edition.file_name("backup.bin"))
    }

    fn read_part(&self, path: &Path) -> Result<Vec<u8>> {
        let bytes = self.disk.read(path);
        let is_absent = bytes.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let kind = if is_absent { ErrorKind::NotFound } else { ErrorKind::Other };
        bytes.context(kind, format_args!("reading {}", path.display()))
    }
}
