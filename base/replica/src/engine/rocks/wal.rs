//! Checks the write-ahead files of a RocksDB instance before RocksDB opens them.
//!
//! RocksDB's tolerant recovery handles a truncated tail. But it rejects a tail that a power cut filled with
//! zeros, and it silently skips a run of zeros between two records. This module truncates a tail that was
//! never acknowledged, and rejects all other damage.
//!
//! Invariant: bytes are truncated only if no valid record follows them, and only after a copy is saved next
//! to the file. Files change only while this process holds the [`InstanceLock`].
//!
//! Not here: tables and manifests, whose blocks RocksDB checks itself. The manifest is read only to detect
//! the loss of the newest write-ahead file ([`manifest`]).

mod manifest;
mod scan;

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::engine::{EngineError, REPLACE};
pub(super) use manifest::lost_the_newest;
use scan::{BLOCK, Blocks};
pub use scan::{Damage, Kind};

/// The file that a process locks while it works on an instance. It holds nothing.
const LOCK_FILE: &str = "HELD";
/// Attempts to take the lock. An exiting process, or a fork before its exec, can hold it briefly.
const LOCK_TRIES: u32 = 50;
const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A lock held from before the first read of an instance's files until the instance is closed. RocksDB takes
/// its own lock too late: a second process would mistake a record that is being written for a torn one.
#[derive(Debug)]
pub(super) struct InstanceLock {
    _file: File,
}

impl InstanceLock {
    /// Locks the instance in `dir`; returns `None` when another process holds it.
    pub(super) fn take(dir: &Path) -> io::Result<Option<InstanceLock>> {
        let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK_FILE))?;
        for _ in 0..LOCK_TRIES {
            match file.try_lock() {
                Ok(()) => return Ok(Some(InstanceLock { _file: file })),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_PAUSE),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    fn is_taken(dir: &Path) -> io::Result<bool> {
        match File::open(dir.join(LOCK_FILE)).map(|file| file.try_lock_shared()) {
            Ok(Ok(())) => Ok(false),
            Ok(Err(TryLockError::WouldBlock)) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Ok(Err(TryLockError::Error(error))) | Err(error) => Err(error),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalFile {
    pub name: String,
    pub length: u64,
    pub records: u64,
    pub damage: Option<Damage>,
}

/// Reads all write-ahead files of the instance in `dir`, oldest first, and changes nothing.
fn survey(dir: &Path) -> io::Result<Vec<WalFile>> {
    let mut files = Vec::new();
    let mut blank = Vec::new();
    let mut next_sequence = 0;
    for (name, path) in names(dir)? {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let read = |number: u64| {
            let from = number * BLOCK as u64;
            let mut block = vec![0; (length - from).min(BLOCK as u64) as usize];
            file.read_exact_at(&mut block, from)?;
            Ok(block)
        };
        let scan = Blocks { length, read }.scan(next_sequence)?;
        next_sequence = scan.next_sequence;
        blank.push(scan.blank);
        files.push(WalFile { name, length, records: scan.records, damage: scan.damage });
    }
    // A file is written only after all earlier files are synced.
    let mut later_began = false;
    for (file, blank) in files.iter_mut().zip(blank).rev() {
        if let Some(damage) = file.damage.as_mut()
            && later_began
            && !matches!(damage.kind, Kind::Followed { .. })
        {
            damage.kind = Kind::Followed { at: None };
        }
        later_began |= !blank;
    }
    Ok(files)
}

/// Write-ahead files by number; none when there is no directory.
fn names(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if let Some(number) = name.strip_suffix(".log").and_then(|number| number.parse::<u64>().ok()) {
            names.push((number, name, entry.path()));
        }
    }
    names.sort();
    Ok(names.into_iter().map(|(_, name, path)| (name, path)).collect())
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub file: String,
    pub length: u64,
    pub cut_bytes: u64,
    pub copy: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum TrimError {
    #[error("a process holds {0}: stop the node first")]
    Held(PathBuf),
    /// The damaged record was durable once, and may have been acknowledged.
    #[error("{0}")]
    Refused(String),
    #[error("{path}: {source}")]
    Disk { path: PathBuf, source: io::Error },
}

/// Truncates tails that a power cut tore, and rejects all other damage.
pub(super) fn repair(dir: &Path, _held: &InstanceLock) -> Result<(), EngineError> {
    let failed = |error: io::Error| EngineError::Failed(format!("{}: {error}", dir.display()));
    let cuts = cut_damage(dir, |kind| kind == Kind::Torn).map_err(failed)?;
    for cut in cuts.map_err(EngineError::Corrupt)? {
        tracing::warn!(
            file = %dir.join(&cut.file).display(),
            from = cut.length,
            bytes = cut.cut_bytes,
            copy = %cut.copy.display(),
            "truncated the last record of the Raft log, which a power cut tore before it was acknowledged"
        );
    }
    Ok(())
}

/// Reads all write-ahead files of an instance that no process holds, and changes nothing.
pub fn inspect(dir: &Path) -> Result<Vec<WalFile>, TrimError> {
    let failed = |source| TrimError::Disk { path: dir.to_owned(), source };
    // What is being written looks torn.
    if InstanceLock::is_taken(dir).map_err(failed)? {
        return Err(TrimError::Held(dir.to_owned()));
    }
    survey(dir).map_err(failed)
}

/// Truncates a damaged tail of the log in `dir`, even if it is not clearly torn. This is for an operator who
/// knows that the machine lost power. Returns what was removed. After an error, nothing was removed.
pub fn trim(dir: &Path) -> Result<Vec<Cut>, TrimError> {
    let failed = |source| TrimError::Disk { path: dir.to_owned(), source };
    let held = InstanceLock::take(dir).map_err(failed)?;
    let _held = held.ok_or_else(|| TrimError::Held(dir.to_owned()))?;
    let cuts = cut_damage(dir, |kind| !matches!(kind, Kind::Followed { .. })).map_err(failed)?;
    cuts.map_err(TrimError::Refused)
}

/// Cuts off all damage if every piece is of a kind that `may_go`; returns the refusal otherwise.
fn cut_damage(dir: &Path, may_go: impl Fn(Kind) -> bool) -> io::Result<Result<Vec<Cut>, String>> {
    let files = survey(dir)?;
    let damaged = || files.iter().filter_map(|file| Some((file, file.damage?)));
    if let Some((file, damage)) = damaged().find(|(_, damage)| !may_go(damage.kind)) {
        return Ok(Err(refusal(dir, file, damage)));
    }
    damaged().map(|(file, damage)| cut(dir, file, damage)).collect::<io::Result<_>>().map(Ok)
}

/// Rejects an instance that never writes a write-ahead log if its write-ahead files are not empty.
pub(super) fn refuse_any_record(dir: &Path) -> Result<(), EngineError> {
    let files = survey(dir).map_err(|error| EngineError::Failed(format!("{}: {error}", dir.display())))?;
    match files.iter().find(|file| file.length > 0) {
        None => Ok(()),
        Some(file) => Err(EngineError::Corrupt(format!(
            "{} holds {} bytes, but this node never writes there, so the data is foreign. {REPLACE}",
            dir.join(&file.name).display(),
            file.length
        ))),
    }
}

fn refusal(dir: &Path, file: &WalFile, damage: Damage) -> String {
    let Damage { from, at, kind } = damage;
    let place = format!(
        "the Raft log in {} is damaged: the record at offset {from} of the {}-byte file {} is invalid from \
         offset {at}",
        dir.display(),
        file.length,
        dir.join(&file.name).display()
    );
    match kind {
        Kind::Followed { at: next } => {
            let next = next.map_or("in a later file".to_owned(), |next| format!("at offset {next}"));
            format!(
                "{place}, and a valid record follows {next}. The damaged record was therefore durable, and \
                 this node cannot start without the writes that it acknowledged. {REPLACE}"
            )
        }
        Kind::Torn | Kind::Unclear => format!(
            "{place}. This is the last record. Either a power cut tore it before it was acknowledged, or it \
             was corrupted later. If you know that this machine has just lost power, check the record with \
             `hongbao kv log inspect` and remove it with `hongbao kv log trim`. Otherwise: {REPLACE}"
        ),
    }
}

fn cut(dir: &Path, file: &WalFile, damage: Damage) -> io::Result<Cut> {
    let open = File::options().read(true).write(true).open(dir.join(&file.name))?;
    let mut rest = vec![0; (file.length - damage.from) as usize];
    open.read_exact_at(&mut rest, damage.from)?;
    let copy = dir.join(format!("{}.cut-off-at-{}", file.name, damage.from));
    world::disk::publish_with(&copy, |copy| copy.write_all(&rest))?;
    open.set_len(damage.from)?;
    open.sync_all()?;
    Ok(Cut { file: file.name.clone(), length: damage.from, cut_bytes: rest.len() as u64, copy })
}

#[cfg(test)]
mod tests;
