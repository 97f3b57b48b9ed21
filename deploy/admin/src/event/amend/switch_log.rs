//! Keeps, outside the cluster, which edition of a build is in force. A restored cluster has forgotten that.
//!
//! ```text
//!   BUILD/switches.json    {"format":1,"event":{…},"asked":[…],"planned":[…],"directories":[…]}
//! ```
//! Every directory of the build that can be found gets the same log, so an old one knows of its successors. A
//! backup store keeps one log for all of them.
//!
//! Invariant: a switch is logged before it is requested. It stays in `asked` while its outcome is unknown.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use ticket::amendment::AmendmentId;
use ticket::control::{EventRecord, FORMAT, decode, encode};
use ticket::digest::Digest;
use ticket::sign::VerifyingKey;
use world::disk::PARTIAL_SUFFIX;

use crate::error::{Context, ErrorKind, Result};
use crate::event::distribute::BuildDir;

const FILE_NAME: &str = "switches.json";

/// The switch to an amendment, or back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Switch {
    pub amendment: AmendmentId,
    /// Digest of the manifest that it amends.
    pub base: Digest,
    pub undo: bool,
}

impl Switch {
    /// Returns the switch to the amendment in `build`; `None` for an original.
    pub fn to(build: &BuildDir) -> Option<Switch> {
        let amendment = build.manifest.amendment()?;
        Some(Switch { amendment: amendment.id, base: amendment.base, undo: false })
    }

    /// Returns true if this could be the event's next switch.
    pub fn can_follow(&self, event: &EventRecord) -> bool {
        if self.undo {
            event.edition().amendment == Some(self.amendment)
        } else {
            event.manifest == self.base
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SwitchLog {
    format: u32,
    /// The event after the newest switch that is known to have happened.
    pub event: Option<EventRecord>,
    /// Requests whose outcome is unknown.
    pub asked: BTreeSet<Switch>,
    pub planned: BTreeSet<Switch>,
    /// Absolute paths at which directories of the build were seen.
    directories: BTreeSet<String>,
}

impl SwitchLog {
    fn read(build: &BuildDir) -> Result<SwitchLog> {
        let path = build.records.path().join(FILE_NAME);
        let doing = format!("reading {} (every directory of the build has a copy)", path.display());
        let mut log = SwitchLog::default();
        for bytes in build.records.note_versions(FILE_NAME).context(ErrorKind::Other, &doing)? {
            log.merge(decode(FILE_NAME, &bytes).context(ErrorKind::Unverified, &doing)?);
        }
        // No directory can deploy an amendment without the store's knowing.
        if build.records.is_in_store() {
            log.planned.clear();
        }
        Ok(log)
    }

    /// Takes in a record of the event, unless a later one is known.
    pub fn observe(&mut self, event: &EventRecord) {
        let order = |it: &EventRecord| (it.steering.switches(), it.steering.restored_ms, it.steering.version);
        if self.event.as_ref().is_none_or(|known| order(known) < order(event)) {
            self.event = Some(event.clone());
        }
    }

    fn merge(&mut self, other: SwitchLog) {
        if let Some(event) = &other.event {
            self.observe(event);
        }
        self.asked.extend(other.asked);
        self.planned.extend(other.planned);
        self.directories.extend(other.directories);
    }
}

fn is_logged(build: &BuildDir) -> bool {
    build.records.is_in_store() || build.records.has_note(FILE_NAME)
}

/// The directories of one build that can be found, and what their logs say together.
pub(super) struct Directories {
    /// The caller's own comes first.
    pub found: Vec<BuildDir>,
    pub log: SwitchLog,
}

impl Directories {
    /// Searches at `others`, beside `own`, and at the paths that the logs name.
    pub fn around(own: &BuildDir, others: &[PathBuf]) -> Result<Directories> {
        let mut directories = Directories { found: Vec::new(), log: SwitchLog::default() };
        let mut candidates: VecDeque<PathBuf> = others.iter().cloned().chain(own.neighbours()).collect();
        let mut visited = BTreeSet::from([absolute(&own.path)]);
        candidates.extend(directories.add(own.clone())?);
        while let Some(path) = candidates.pop_front() {
            if visited.insert(absolute(&path))
                && let Some(build) = load_relative(own, &path)
            {
                candidates.extend(directories.add(build)?);
            }
        }
        Ok(directories)
    }

    /// Adds a directory, and returns the paths that its log names.
    fn add(&mut self, build: BuildDir) -> Result<Vec<PathBuf>> {
        let log = SwitchLog::read(&build)?;
        let named = log.directories.iter().map(PathBuf::from).collect();
        // Version 0.2.0 logged nothing, so it may have deployed this amendment.
        self.log.asked.extend(Switch::to(&build).filter(|_| !is_logged(&build)));
        self.log.merge(log);
        self.log.directories.insert(absolute(&build.path));
        self.found.push(build);
        Ok(named)
    }

    /// Returns a directory with the edition that `event` runs.
    pub fn of(&self, event: &EventRecord) -> Option<&BuildDir> {
        self.found.iter().find(|build| build.digest == event.manifest)
    }

    /// Writes the log to every directory. Only the caller's own has to be writable.
    pub async fn save(&mut self) -> Result<()> {
        self.log.format = FORMAT;
        let bytes = encode(&self.log);
        for (place, build) in self.found.iter().enumerate() {
            match build.records.set_note(FILE_NAME, &bytes).await {
                Ok(()) => {}
                Err(error) if place == 0 => return Err(error.into()),
                Err(error) => tracing::warn!("{error}"),
            }
        }
        Ok(())
    }
}

fn absolute(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    path.to_string_lossy().into_owned()
}

/// Loads the directory at `path` if it holds an edition of the same build as `own`.
fn load_relative(own: &BuildDir, path: &Path) -> Option<BuildDir> {
    let signer = VerifyingKey::load(&*own.disk, &path.join("keys/sign.pub")).ok()?;
    if signer != own.signer || path.to_string_lossy().ends_with(PARTIAL_SUFFIX) {
        return None;
    }
    own.load_relative(path).ok()
}

impl BuildDir {
    /// Returns every directory of this build that can be found, beginning with this one.
    pub fn editions(&self) -> Result<Vec<BuildDir>> {
        Ok(Directories::around(self, &[])?.found)
    }

    /// Returns the event as of the last logged switch. Only the cluster knows what is in force now.
    pub fn logged_event(&self) -> Result<Option<EventRecord>> {
        Ok(Directories::around(self, &[])?.log.event)
    }
}

/// Logs that `amended` was just planned from `base`, and is not deployed. A backup store needs no such note.
pub fn note_planned(base: &BuildDir, amended: &BuildDir) -> Result<()> {
    let Some(switch) = Switch::to(amended).filter(|_| !base.records.is_in_store()) else { return Ok(()) };
    let mut directories = Directories::around(amended, std::slice::from_ref(&base.path))?;
    directories.log.asked.remove(&switch);
    directories.log.planned.insert(switch);
    directories.save().now_or_never().expect("a directory is written without waiting")
}

/// Adds a record of the build's event to its log of switches, unless that has a later one.
pub async fn note_event(build: &BuildDir, event: &EventRecord) -> Result<()> {
    let mut directories = Directories::around(build, &[])?;
    directories.log.observe(event);
    directories.save().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_frozen() {
        let switch =
            format!(r#"{{"amendment":"0303030303030303","base":"{}","undo":true}}"#, "02".repeat(32));
        let text =
            format!(r#"{{"format":1,"event":null,"asked":[{switch}],"planned":[],"directories":["/b"]}}"#);
        let log: SwitchLog = decode(FILE_NAME, text.as_bytes()).expect("a log");
        assert_eq!(encode(&log), text.as_bytes());
    }
}
