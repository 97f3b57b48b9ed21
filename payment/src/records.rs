//! The records of a build: whatever treasurers have to remember about it outside the cluster.
//!
//! A *file* never changes, and is read from this machine's disk. A *note* is small, and can be replaced. Without a
//! backup store, both lie in the build directory. With one, they are entries of its log, and the disk has a copy.
//!
//! Invariant: a write returns only when the directory or the store has it for good.
//!
//! Not here: the store (`admin::backup`), and the formats of the records.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use world::blocking::off_the_scheduler;
use world::disk::Disk;

/// The reason why the backup store does not take or give records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// It does not answer, and may or may not have taken a write.
    Down,
    /// Another command has changed the same note meanwhile.
    Contended,
    /// This machine lacks a key or a right.
    Denied,
    /// An object is missing or altered.
    Damaged,
    /// The store belongs to a cluster that was restored from this one.
    TakenOver,
    /// The store belongs to another cluster, which this one may have been restored from.
    NotOwned,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    #[error("cannot write {}: {why}; that directory must be writable and have free space", .path.display())]
    Unwritable { path: PathBuf, why: String },
    #[error("cannot read {}: {why}; copy it back from a backup of the build directory", .path.display())]
    Unreadable { path: PathBuf, why: String },
    #[error("{message}")]
    Store { fault: StoreFault, message: String },
}

impl LogError {
    pub fn store(fault: StoreFault, message: impl Into<String>) -> LogError {
        LogError::Store { fault, message: message.into() }
    }

    pub fn fault(&self) -> Option<StoreFault> {
        match self {
            LogError::Store { fault, .. } => Some(*fault),
            LogError::Unwritable { .. } | LogError::Unreadable { .. } => None,
        }
    }

    /// Returns true if the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self.fault(), Some(StoreFault::Down | StoreFault::Contended))
    }
}

/// A write to the records. Its name is a relative path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    File { name: String, bytes: Vec<u8> },
    Note { name: String, bytes: Vec<u8> },
    RemoveNote { name: String },
}

/// A log in the backup store. It copies the files that it reads or writes to this machine.
#[async_trait]
pub trait RecordLog: Send + Sync {
    /// Returns the notes whose names begin with `prefix`, as of the last call to the store.
    fn notes(&self, prefix: &str) -> Vec<(String, Vec<u8>)>;

    /// Reads what others have appended.
    async fn refresh(&self) -> Result<(), LogError>;

    async fn append(&self, changes: Vec<Change>) -> Result<(), LogError>;
}

#[derive(Clone)]
pub struct RecordFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    log: Option<Arc<dyn RecordLog>>,
}

impl RecordFolder {
    /// Returns the records that lie in a build directory.
    pub fn in_directory(disk: Arc<dyn Disk>, build_dir: &Path) -> RecordFolder {
        RecordFolder { disk, path: build_dir.to_owned(), log: None }
    }

    /// Returns the records of a log that copies its files to the folder `copy`.
    pub fn in_store(disk: Arc<dyn Disk>, copy: &Path, log: Arc<dyn RecordLog>) -> RecordFolder {
        RecordFolder { disk, path: copy.to_owned(), log: Some(log) }
    }

    pub fn is_in_store(&self) -> bool {
        self.log.is_some()
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns the folder on this machine that has the files.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads what other machines have recorded.
    pub async fn refresh(&self) -> Result<(), LogError> {
        match &self.log {
            Some(log) => log.refresh().await,
            None => Ok(()),
        }
    }

    pub fn note(&self, name: &str) -> Result<Option<Vec<u8>>, LogError> {
        if let Some(log) = &self.log {
            return Ok(log.notes(name).into_iter().find(|(found, _)| found == name).map(|(_, bytes)| bytes));
        }
        if !self.has_file(name) {
            return Ok(None);
        }
        self.read_file(name).map(Some)
    }

    pub fn has_note(&self, name: &str) -> bool {
        match &self.log {
            Some(log) => log.notes(name).iter().any(|(found, _)| found == name),
            None => self.has_file(name),
        }
    }

    /// Returns a note, and the versions of it that the store has taken over from directories.
    pub fn note_versions(&self, name: &str) -> Result<Vec<Vec<u8>>, LogError> {
        let adopted = self.log.iter().flat_map(|log| log.notes(&adopted_prefix(name)));
        Ok(self.note(name)?.into_iter().chain(adopted.map(|(_, bytes)| bytes)).collect())
    }

    /// Returns the store's notes whose names begin with `prefix`; none for a directory.
    pub fn stored_notes(&self, prefix: &str) -> Vec<(String, Vec<u8>)> {
        self.log.as_ref().map(|log| log.notes(prefix)).unwrap_or_default()
    }

    pub fn has_file(&self, name: &str) -> bool {
        self.disk.exists(&self.path.join(name))
    }

    pub fn read_file(&self, name: &str) -> Result<Vec<u8>, LogError> {
        let path = self.path.join(name);
        self.disk.read(&path).map_err(|error| LogError::Unreadable { path, why: error.to_string() })
    }

    /// Returns the sorted names in a folder, which need not exist.
    pub fn list(&self, folder: &str) -> Result<Vec<String>, LogError> {
        let path = self.path.join(folder);
        if !self.disk.exists(&path) {
            return Ok(Vec::new());
        }
        self.disk.list(&path).map_err(|error| LogError::Unreadable { path, why: error.to_string() })
    }

    pub async fn set_note(&self, name: &str, bytes: &[u8]) -> Result<(), LogError> {
        if self.note(name).is_ok_and(|kept| kept.as_deref() == Some(bytes)) {
            return Ok(());
        }
        self.write(vec![Change::Note { name: name.to_owned(), bytes: bytes.to_vec() }]).await
    }

    pub async fn remove_note(&self, name: &str) -> Result<(), LogError> {
        if !self.has_note(name) {
            return Ok(());
        }
        self.write(vec![Change::RemoveNote { name: name.to_owned() }]).await
    }

    /// Makes the changes in their order. After an error, the first ones may be made.
    pub async fn write(&self, changes: Vec<Change>) -> Result<(), LogError> {
        match &self.log {
            _ if changes.is_empty() => Ok(()),
            Some(log) => log.append(changes).await,
            None => off_the_scheduler(|| changes.iter().try_for_each(|change| self.write_to_disk(change))),
        }
    }

    fn write_to_disk(&self, change: &Change) -> Result<(), LogError> {
        let (Change::File { name, .. } | Change::Note { name, .. } | Change::RemoveNote { name }) = change;
        let path = self.path.join(name);
        let written = match change {
            Change::File { bytes, .. } | Change::Note { bytes, .. } => {
                // The first attempt fails if another command writes the same record at the same moment.
                self.publish(&path, bytes).or_else(|_| self.publish(&path, bytes))
            }
            Change::RemoveNote { .. } => self.disk.remove(&path),
        };
        written.map_err(|error| LogError::Unwritable { path, why: error.to_string() })
    }

    fn publish(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.disk.create_dir_all(path.parent().unwrap_or(&self.path))?;
        self.disk.publish(path, bytes)
    }
}

/// Returns the beginning of the names under which the store keeps a note that it has taken over from directories.
pub fn adopted_prefix(name: &str) -> String {
    format!("adopted/{name}/")
}
