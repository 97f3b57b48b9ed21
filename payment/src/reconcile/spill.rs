//! Temporary files in the folder `spill` of the build directory, for what does not fit in memory.
//!
//! Commands share the folder without a lock. Every file has a name of its own, never changes, and is opened
//! as soon as it is published. An open file stays readable after it is deleted, so any command may delete
//! any published file at any time. Files that no checkpoint names are deleted as soon as they are open, and
//! a killed process does not leave them behind.
//!
//! Invariant: what is read from a file is what was written to it under this name, or an error.
//!
//! Not here: which files outlive a process (`checkpoint`).

mod run;
mod sorter;

pub(super) use run::{Run, RunEntry};
pub(super) use sorter::{Sorted, Sorter};

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use world::clock::Clock;
use world::disk::{Disk, PARTIAL_SUFFIX};

use super::Sources;

const FOLDER: &str = "spill";
/// Age at which an unfinished file is taken for that of a killed process.
const ABANDONED_AFTER_MS: u64 = 3_600_000;

/// Files that this process has named.
static NAMED: AtomicU64 = AtomicU64::new(0);

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot use the temporary file {}: {source}; the build directory must be writable, and have the free \
     space that docs/reference/limits.md names",
    path.display()
)]
pub struct SpillError {
    path: PathBuf,
    source: io::Error,
}

impl SpillError {
    /// Returns true if a file does not hold what was written to it.
    pub(super) fn is_damage(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
    }
}

#[derive(Clone)]
pub(super) struct Folder {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    path: PathBuf,
}

impl Folder {
    pub fn of(sources: &Sources) -> Folder {
        let disk = Arc::clone(&sources.disk);
        let clock = Arc::clone(&sources.clock);
        Folder { disk, clock, path: sources.records.path().join(FOLDER) }
    }

    /// Returns a name that no other file has had. Names sort by age.
    fn new_name(&self, suffix: &str) -> String {
        let number = NAMED.fetch_add(1, Ordering::Relaxed);
        format!("{:015}-{}-{number:012}{suffix}", self.clock.now().0, std::process::id())
    }

    fn error(&self, name: &str, source: io::Error) -> SpillError {
        SpillError { path: self.path.join(name), source }
    }

    /// Writes a small file, and returns its name.
    pub fn publish(&self, suffix: &str, bytes: &[u8]) -> Result<String, SpillError> {
        let name = self.new_name(suffix);
        let made = self.disk.create_dir_all(&self.path);
        let published = made.and_then(|()| self.disk.publish(&self.path.join(&name), bytes));
        published.map_err(|error| self.error(&name, error))?;
        Ok(name)
    }

    pub fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.disk.read(&self.path.join(name))
    }

    /// Lists the files, oldest first.
    pub fn names(&self) -> Vec<String> {
        if !self.disk.exists(&self.path) {
            return Vec::new();
        }
        self.disk.list(&self.path).unwrap_or_else(|error| {
            tracing::warn!(folder = %self.path.display(), %error, "cannot list the temporary files");
            Vec::new()
        })
    }

    /// Deletes a file, unless another command has done so.
    pub fn remove(&self, name: &str) {
        let path = self.path.join(name);
        if let Err(error) = self.disk.remove(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "cannot delete a temporary file that names users");
        }
    }

    /// Deletes all files but those that are `kept`, and those that a process may still be writing.
    pub fn sweep(&self, kept: impl Fn(&str) -> bool) {
        let now_ms = self.clock.now().0;
        let is_being_written = |name: &str| {
            let named_ms = name.split('-').next().and_then(|time| time.parse::<u64>().ok());
            let is_recent = named_ms.is_some_and(|named_ms| named_ms.abs_diff(now_ms) < ABANDONED_AFTER_MS);
            is_recent && name.ends_with(PARTIAL_SUFFIX)
        };
        for name in self.names().iter().filter(|name| !kept(name) && !is_being_written(name)) {
            self.remove(name);
        }
    }
}

#[cfg(test)]
mod tests;
