//! Imports into the backup store what a cluster without one has left: the logs in its build directories, and a snapshot
//! file.
//!
//! ```text
//!   BUILD/begun payout.json switches.json    notes
//!   BUILD/payouts/                           the payout log, and further notes
//!   BUILD/bank-files/ journals/              files
//! ```
//! Copies of a directory diverge, and none shows that it is the newest. So the store keeps every version of a note, and
//! its readers merge them. A catch-up then finds the gaps that a missing copy leaves (`money::catch_up`).
//!
//! Invariants: only this module reads the log that a directory has kept, and nothing writes there. (The planner links it
//! unread into an amended directory, which may outlive the first.) An import only adds, so
//! it can be repeated, with the directories in any order. After an import into a restored cluster, no step
//! begins before a catch-up.

use std::collections::{BTreeSet, VecDeque};
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use admin::backup::{Store, StoredSnapshot};
use admin::connection::no_store;
use admin::error::{ErrorKind, OpError, Result};
use admin::text::rfc3339;
use async_trait::async_trait;
use payment::payout::log::{self, is_log_file};
use payment::records::{Change, LogError, RecordFolder, RecordLog, imported_prefix};
use ticket::digest::Digest;
use world::UnixMs;
use world::disk::{Disk, PARTIAL_SUFFIX};

use super::switches;
use crate::build::BuildDir;

const NOTES: [&str; 3] = ["begun", "payout.json", switches::SWITCH_LOG];
const FOLDERS: [&str; 3] = ["bank-files", "journals", log::FOLDER];
/// The folder in which a reconcile sorts a large event.
const SPILL: &str = "spill";
/// The note which says that the log has gained steps that the books of a restored cluster may lack.
pub(super) const UNCHECKED: &str = "imported-unchecked";
const FILES_PER_WRITE: usize = 256;

/// The log that a build directory has kept. It can only be read.
struct DirectoryLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

#[async_trait]
impl RecordLog for DirectoryLog {
    fn notes(&self, name: &str) -> Vec<(String, Vec<u8>)> {
        Vec::from_iter(self.disk.read(&self.dir.join(name)).ok().map(|bytes| (name.to_owned(), bytes)))
    }

    async fn refresh(&self) -> Result<(), LogError> {
        Ok(())
    }

    async fn append(&self, _changes: Vec<Change>) -> Result<(), LogError> {
        Err(no_store())
    }
}

/// Returns the records that lie in a build directory. One that was made for a store has none.
pub(super) fn records_in(disk: &Arc<dyn Disk>, dir: &Path) -> RecordFolder {
    let log = DirectoryLog { disk: Arc::clone(disk), dir: dir.to_owned() };
    RecordFolder::new(Arc::clone(disk), dir, Arc::new(log))
}

/// Returns true for an entry of a build directory that the planner has not written.
pub(super) fn is_record(name: &str) -> bool {
    NOTES.contains(&name)
        || FOLDERS.contains(&name)
        || [SPILL, super::activation::MARK, super::activation::BINDING].contains(&name)
}

/// Returns true if a directory has recorded a step.
pub(super) fn has_log(build: &BuildDir) -> bool {
    NOTES.iter().chain([&log::FOLDER]).any(|name| build.disk.exists(&build.path.join(name)))
}

/// Imports every directory of a build that can be found, with its plan, if any of them has a log.
pub(super) async fn directories(store: &Store, build: &BuildDir) -> Result<()> {
    let found = find_directories(build);
    if !found.iter().any(has_log) {
        return Ok(());
    }
    for dir in &found {
        dir.upload(store).await?;
        copy_log(dir, build).await?;
    }
    for dir in found.iter().filter(|dir| has_log(dir) && !dir.records.has_note(switches::SWITCH_LOG)) {
        switches::note_unlogged(&build.load_relative(&dir.path)?).await?;
    }
    Ok(())
}

/// Finds a build's directories beside this one, and wherever their logs have seen one. Each has its own records.
fn find_directories(build: &BuildDir) -> Vec<BuildDir> {
    let mut candidates = VecDeque::from([build.path.clone()]);
    candidates.extend(build.neighbours());
    let mut visited = BTreeSet::new();
    let mut found = Vec::new();
    while let Some(path) = candidates.pop_front() {
        if visited.insert(path::absolute(&path).unwrap_or_else(|_| path.clone()))
            && let Some(dir) = build.load_edition(&path)
        {
            // A damaged log of amendments must not stop the payments.
            candidates.extend(switches::seen_directories(&dir).unwrap_or_default());
            found.push(dir);
        }
    }
    found
}

async fn copy_log(from: &BuildDir, to: &BuildDir) -> Result<()> {
    let is_new =
        |name: &String| is_log_file(name) && !to.records.has_file(&format!("{}/{name}", log::FOLDER));
    if from.records.list(log::FOLDER)?.iter().any(is_new) {
        to.records.set_note(UNCHECKED, b"").await?;
    }
    to.payout_log().merge(&from.payout_log()).await?;
    let mut notes: Vec<String> = NOTES.map(str::to_owned).into();
    let mut files = Vec::new();
    for folder in FOLDERS {
        let names = from.records.list(folder)?;
        for name in names.iter().filter(|name| !is_log_file(name) && !name.ends_with(PARTIAL_SUFFIX)) {
            let is_note = folder == log::FOLDER || name.ends_with(".undelivered");
            let list = if is_note { &mut notes } else { &mut files };
            list.push(format!("{folder}/{name}"));
        }
    }
    files.retain(|name| !to.records.has_file(name));
    for some in files.chunks(FILES_PER_WRITE) {
        let read =
            |name: &String| Ok(Change::File { name: name.clone(), bytes: from.records.read_file(name)? });
        to.records.write(some.iter().map(read).collect::<Result<_, LogError>>()?).await?;
    }
    for name in notes.into_iter().filter(|name| from.records.has_file(name)) {
        let bytes = from.records.read_file(&name)?;
        copy_note(&to.records, name, bytes).await?;
    }
    Ok(())
}

/// Keeps a directory's version of a note, once. It becomes the note itself if the store has none.
async fn copy_note(records: &RecordFolder, name: String, bytes: Vec<u8>) -> Result<()> {
    let version = format!("{}{}", imported_prefix(&name), Digest::of(&bytes));
    if records.has_note(&version) {
        return Ok(());
    }
    let mut changes = vec![Change::Note { name: version, bytes: bytes.clone() }];
    if !records.has_note(&name) {
        changes.push(Change::Note { name, bytes });
    }
    Ok(records.write(changes).await?)
}

/// Refuses a snapshot of this time if the store has a later one, which a restore would no longer choose.
pub fn check_snapshot(store: &Store, saved_ms: UnixMs) -> Result<()> {
    let snapshots = store.snapshots()?;
    let Some(later) = snapshots.iter().find(|stored| saved_ms < stored.saved_ms) else { return Ok(()) };
    let message = format!(
        "the file is of {}, and the store has the later snapshot {} of {}: restore that one, or import the file into \
         a new store",
        rfc3339(saved_ms),
        later.number,
        rfc3339(later.saved_ms)
    );
    Err(OpError::new(ErrorKind::Conflict, message))
}

/// Makes a verified snapshot file the store's newest snapshot.
pub async fn snapshot(store: &Store, file: &Path, saved_ms: UnixMs) -> Result<StoredSnapshot> {
    store.refresh().await?;
    store.check_owner()?;
    check_snapshot(store, saved_ms)?;
    store.add_imported_snapshot(file, saved_ms).await
}
