//! Deletes an event from the store and from each machine's copy, once no snapshot needs it.
//!
//! ```text
//!   note deleted/BUILD --> its logs, editions and papers --> its other notes, and builds/BUILD last
//! ```
//! Invariant: the first note stays for good. So no machine puts the log back, and the build is never listed again.

use payment::records::RecordLog;
use ticket::id::BuildId;

use super::lanes::LANES_MAX;
use super::log::{DELETED_PREFIX, ENTRIES};
use super::store::{BUILD_PREFIX, Store};
use crate::error::Result;

impl Store {
    fn deleted_builds(&self) -> Vec<BuildId> {
        let notes = self.main.notes(DELETED_PREFIX).into_iter();
        notes.filter_map(|(name, _)| name[DELETED_PREFIX.len()..].parse().ok()).collect()
    }

    /// Returns the catalogue's notes, except those of a deletion that is under way.
    pub(super) fn live_notes(&self) -> Vec<(String, Vec<u8>)> {
        let deleted: Vec<String> = self.deleted_builds().iter().map(BuildId::to_string).collect();
        let mut notes = self.main.notes("");
        notes.retain(|(name, _)| {
            name.starts_with(DELETED_PREFIX) || !deleted.iter().any(|build| name.contains(build))
        });
        notes
    }

    /// Deletes this machine's copies of the deleted builds.
    pub(super) fn forget_deleted(&self) {
        for build in self.deleted_builds() {
            if self.site.disk.exists(&self.site.cache.join(build.to_string())) {
                self.log_of(build).forget();
            }
        }
        self.forget_in_earlier_copies();
    }

    /// Does the same in the copies of the stores that this one has replaced, which nothing else would ever open.
    fn forget_in_earlier_copies(&self) {
        let disk = &self.site.disk;
        let deleted: Vec<String> = self.deleted_builds().iter().map(BuildId::to_string).collect();
        let Some(all) = self.all_copies.as_ref().filter(|_| !deleted.is_empty()) else { return };
        let copies = disk.list(all).unwrap_or_default().into_iter().map(|name| all.join(name));
        let earlier = copies.filter(|copy| *copy != self.site.cache);
        for folder in earlier.flat_map(|copy| [copy.join(ENTRIES), copy]) {
            for name in disk.list(&folder).unwrap_or_default() {
                if deleted.iter().any(|build| name.starts_with(build)) {
                    // The next refresh tries again.
                    let _ = disk.remove_dir_all(&folder.join(name));
                }
            }
        }
    }

    /// Deletes the events that the cluster has deleted, and that no snapshot needs.
    pub async fn remove_deleted(&self) -> Result<()> {
        let snapshots = self.snapshots()?;
        for build in snapshots.first().iter().flat_map(|newest| &newest.deleted) {
            let is_listed = self.catalogue().has_note(&format!("{BUILD_PREFIX}{build}"));
            if is_listed && !snapshots.iter().any(|snapshot| snapshot.needs(*build)) {
                self.remove_build(*build).await?;
            }
        }
        Ok(())
    }

    async fn remove_build(&self, build: BuildId) -> Result<()> {
        let vault = &self.site.vault;
        let catalogue = self.catalogue();
        catalogue.set_note(&format!("{DELETED_PREFIX}{build}"), b"").await?;
        self.forget_deleted();
        let id = build.to_string();
        // The log that lists the lanes may be gone after an interruption.
        for log in (1..LANES_MAX).map(|lane| format!("{id}.{lane}")).chain([id.clone()]) {
            for folder in ["log", "blobs", "damaged/log"] {
                vault.remove_folder(&format!("{folder}/{log}")).await?;
            }
        }
        let listing = format!("{BUILD_PREFIX}{id}");
        for (name, note) in self.main.notes("") {
            if name.contains(&id) && !name.starts_with(DELETED_PREFIX) && name != listing {
                for object in self.objects_of(&name, &note).await?.0 {
                    vault.remove(&object).await?;
                }
                catalogue.remove_note(&name).await?;
            }
        }
        tracing::info!("build {build} is deleted from the backup store");
        Ok(catalogue.remove_note(&listing).await?)
    }
}
