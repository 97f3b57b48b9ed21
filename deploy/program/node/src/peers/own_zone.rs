//! This node's knowledge of its own zone's record: from the store, or carried here by an operator's command.
//!
//! Invariant: the store has the last word. A carried record holds only until the store answers a question that was
//! asked after the record arrived, so nobody can take a node out that hears the quorum without passing the guards.
//! The record of a zone that is out also lies on the node's disk, and counts as carried after a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use access::mirror::Mirror;
use ticket::control::{self, ZoneRecord, ZoneState, zone_key};
use tokio::sync::watch;
use world::ZoneId;
use world::blocking::off_the_scheduler;
use world::disk::{Disk, is_absent};

const FILE_NAME: &str = "failed-over.json";

struct Known {
    record: Option<ZoneRecord>,
    /// Uptime at which the record was known to be current.
    as_of: Duration,
}

impl Known {
    fn is_older_than(&self, record: &ZoneRecord) -> bool {
        self.record.as_ref().is_none_or(|known| known.epoch < record.epoch)
    }
}

/// The file that has the zone's record while the zone is out.
struct RecordFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    content: Option<ZoneRecord>,
}

impl RecordFile {
    /// Reads the file. A node starts without one that is damaged, because the store has the record too.
    fn open(disk: Arc<dyn Disk>, data_dir: &Path) -> RecordFile {
        let path = data_dir.join(FILE_NAME);
        let read = disk
            .read(&path)
            .and_then(|bytes| control::decode(FILE_NAME, &bytes).map_err(std::io::Error::other));
        if let Some(error) = read.as_ref().err().filter(|error| !is_absent(error)) {
            tracing::warn!("cannot read {}: {error}", path.display());
        }
        RecordFile { disk, path, content: read.ok() }
    }

    /// Writes or deletes the file. A full disk must not keep a zone from being failed over.
    fn set(&mut self, content: Option<ZoneRecord>) {
        if self.content == content {
            return;
        }
        let written = off_the_scheduler(|| match &content {
            Some(record) => self.disk.publish(&self.path, &control::encode(record)),
            None => self.disk.remove(&self.path),
        });
        if let Err(error) = written {
            tracing::warn!("cannot update {}: {error}", self.path.display());
        }
        self.content = content;
    }
}

pub(crate) struct OwnZone {
    known: parking_lot::Mutex<Known>,
    file: parking_lot::Mutex<RecordFile>,
    is_out: watch::Sender<bool>,
    /// True while this node reaches no other zone; see `reach`.
    pub is_isolated: watch::Sender<bool>,
}

impl OwnZone {
    /// Starts with what the node's last process knew. `now` is the uptime.
    pub fn open(disk: Arc<dyn Disk>, data_dir: &Path, now: Duration) -> OwnZone {
        let file = RecordFile::open(disk, data_dir);
        let record = file.content.clone();
        OwnZone {
            is_out: watch::Sender::new(record.is_some()),
            known: parking_lot::Mutex::new(Known { record, as_of: now }),
            file: parking_lot::Mutex::new(file),
            is_isolated: watch::Sender::default(),
        }
    }

    pub fn record(&self) -> Option<ZoneRecord> {
        self.known.lock().record.clone()
    }

    /// Returns a flag that is true while the zone must neither lead nor serve.
    pub fn is_out(&self) -> watch::Receiver<bool> {
        self.is_out.subscribe()
    }

    /// Takes the store's answer to a question that was asked at this uptime.
    pub fn stored(&self, record: ZoneRecord, asked: Duration) {
        let known = self.known.lock();
        if known.is_older_than(&record) || known.as_of <= asked {
            let as_of = asked.max(known.as_of);
            self.replace(known, Known { record: Some(record), as_of });
        }
    }

    /// Takes a record that a command has carried here at this uptime. A node that cannot hear the quorum does not
    /// step in, because it would not learn when to stop.
    pub fn carried(&self, mut record: ZoneRecord, now: Duration) {
        if std::mem::take(&mut record.steps_in) {
            record.state = ZoneState::Failed;
        }
        let known = self.known.lock();
        if known.is_older_than(&record) {
            self.replace(known, Known { record: Some(record), as_of: now });
        }
    }

    fn replace(&self, mut known: parking_lot::MutexGuard<'_, Known>, newer: Known) {
        let is_out = newer.record.as_ref().is_some_and(|record| record.state == ZoneState::Failed);
        *known = newer;
        self.is_out.send_if_modified(|was| std::mem::replace(was, is_out) != is_out);
        drop(known);
        let mut file = self.file.lock();
        // It is read again under the file's lock, so the newest record is written last.
        file.set(self.record().filter(|record| record.state == ZoneState::Failed));
    }

    /// Follows the node's copy of the store. Never returns.
    pub async fn follow(self: Arc<Self>, mirror: Arc<Mirror>, zone: ZoneId) {
        let key = zone_key(zone);
        let mut readings = mirror.readings();
        loop {
            // The access role reports a record that cannot be read.
            if let Some(records) = mirror.records()
                && let Ok(Some(found)) = records.get::<ZoneRecord>(&key)
            {
                self.stored(found.record, records.confirmed);
            }
            readings.changed().await.expect("the mirror is held here");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn record(state: &str, epoch: u64) -> ZoneRecord {
        let record = json!({ "format": 1, "state": state, "epoch": epoch, "reason": "", "at_ms": 0 });
        serde_json::from_value(record).expect("a record")
    }

    fn second(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    fn start(dir: &tempfile::TempDir) -> OwnZone {
        OwnZone::open(Arc::new(world::disk::RealDisk), dir.path(), Duration::ZERO)
    }

    #[test]
    fn a_failover_outlasts_a_restart_until_the_store_has_ended_it() {
        let dir = tempfile::tempdir().expect("a folder");
        start(&dir).carried(record("failed", 2), second(5));
        let zone = start(&dir);
        assert!(*zone.is_out().borrow());
        zone.stored(record("active", 3), second(1));
        assert!(!*start(&dir).is_out().borrow());
    }

    #[test]
    fn a_carried_failover_holds_until_the_store_answers_a_later_question() {
        let dir = tempfile::tempdir().expect("a folder");
        let zone = start(&dir);
        zone.stored(record("active", 1), second(1));
        zone.carried(record("failed", 2), second(5));
        assert!(*zone.is_out().borrow());
        zone.stored(record("active", 1), second(4));
        assert!(*zone.is_out().borrow(), "that question is older than the failover");
        zone.stored(record("active", 1), second(6));
        assert!(!*zone.is_out().borrow(), "the store knows no such failover");
    }

    #[test]
    fn a_zone_steps_in_only_on_the_word_of_the_store() {
        let dir = tempfile::tempdir().expect("a folder");
        let zone = start(&dir);
        let steps_in = ZoneRecord { steps_in: true, ..record("active", 3) };
        zone.carried(steps_in.clone(), second(5));
        assert!(*zone.is_out().borrow());
        zone.stored(steps_in, second(6));
        assert!(!*zone.is_out().borrow());
    }

    #[test]
    fn a_late_command_does_not_undo_a_restore() {
        let dir = tempfile::tempdir().expect("a folder");
        let zone = start(&dir);
        zone.stored(record("active", 3), second(1));
        zone.carried(record("failed", 2), second(2));
        assert!(!*zone.is_out().borrow());
    }
}
