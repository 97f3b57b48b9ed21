//! The main log's list of the store's contents, and the choice of snapshots to keep. Pure.
//!
//! ```text
//!   builds/BUILD              an event's id and name
//!   editions/BUILD/MANIFEST   the list of a build directory's files
//!   snapshots/ID              a snapshot
//!   pages/VERSION             the list of the files of the sponsors' pages
//!   directory                 the cluster's directory
//!   desk/…                    the papers of the treasury's office
//!   audits/ID                 a cluster whose audit journal has a log
//!   deleted/BUILD             a build whose objects are deleted
//!   damage                    present while the store has damage that nobody could mend
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use payment::payout::settings::DAY;
use serde::{Deserialize, Serialize};
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::UnixMs;

use super::blob::Blob;

/// The number of latest snapshots that are kept.
pub(super) const LATEST_KEPT: usize = 3;
/// The number of days of which the last snapshot is kept too.
const DAYS_KEPT: usize = 7;
/// The age at which a snapshot with a deleted event expires, also if no further ones are saved.
const DELETED_KEPT_FOR: Duration = DAY.saturating_mul(7);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBuild {
    pub build: BuildId,
    pub event: String,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSnapshot {
    pub id: String,
    /// Its place among the store's snapshots. Clocks of different clusters need not agree.
    pub number: u64,
    pub saved_ms: UnixMs,
    /// The id of the cluster that it was taken of; empty for an imported file.
    pub cluster: String,
    /// The manifest in force of each event that it is sure to have.
    pub manifests: BTreeMap<BuildId, Digest>,
    /// Those of these events that had ended.
    pub ended: BTreeSet<BuildId>,
    /// Those that were deleted.
    #[serde(default)]
    pub deleted: BTreeSet<BuildId>,
    /// The length of the log of each event that had ended, and owed no winner anything.
    #[serde(default)]
    pub log_ends: BTreeMap<BuildId, u64>,
    /// The past events whose logs had that length at the snapshot before, too. So it has all that they hold.
    #[serde(default)]
    pub settled: BTreeSet<BuildId>,
    /// A digest that stays the same while the cluster does not change.
    #[serde(default)]
    pub state: Option<Digest>,
    pub blob: Blob,
}

/// What was read of a cluster just before its snapshot.
#[derive(Clone, Debug, Default)]
pub struct SnapshotFacts {
    pub events: Vec<EventRecord>,
    pub active: Option<BuildId>,
    pub deleted: BTreeSet<BuildId>,
    /// As in [`StoredSnapshot`].
    pub log_ends: BTreeMap<BuildId, u64>,
}

impl SnapshotFacts {
    /// Returns the past events whose logs have not grown since an `earlier` snapshot. A command that logged a step just
    /// before that one has long booked it.
    pub(super) fn settled_since(&self, earlier: Option<&StoredSnapshot>) -> BTreeSet<BuildId> {
        let is_settled = |(build, end): &(&BuildId, &u64)| {
            Some(**build) != self.active
                && earlier.is_some_and(|earlier| earlier.log_ends.get(build) == Some(end))
        };
        self.log_ends.iter().filter(is_settled).map(|(build, _)| *build).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDirectory {
    pub saved_ms: UnixMs,
    /// The digest of the settings in its `cluster.toml`.
    pub settings: Digest,
    /// Its files, sealed with the operators' key.
    pub blob: Blob,
}

impl StoredSnapshot {
    pub fn is_imported(&self) -> bool {
        self.cluster.is_empty()
    }

    /// Returns true if it has exactly these events, each with its plan and its end.
    pub fn has_events(&self, events: &[EventRecord]) -> bool {
        let has = |event: &EventRecord| {
            self.manifests.get(&event.build) == Some(&event.manifest)
                && self.ended.contains(&event.build) == (event.state == EventState::Ended)
        };
        self.manifests.len() == events.len() && events.iter().all(has)
    }

    /// Returns true if a restore from it would bring this event back, or may.
    pub fn needs(&self, build: BuildId) -> bool {
        self.is_imported() || (self.manifests.contains_key(&build) && !self.deleted.contains(&build))
    }

    /// Returns true if it has every event that `other` has, perhaps with another plan.
    pub fn covers(&self, other: &StoredSnapshot) -> bool {
        other.manifests.keys().all(|build| self.manifests.contains_key(build))
    }

    /// Returns true if a restore can take it in place of the `newest`. The log has everything since, except the
    /// beginning and the deletion of an event.
    pub fn is_spare_of(&self, newest: &StoredSnapshot) -> bool {
        !newest.is_imported() && self.covers(newest) && self.deleted == newest.deleted
    }

    /// Returns true if a later snapshot of its cluster has an event that it lacks.
    pub(super) fn is_overtaken_by(&self, other: &StoredSnapshot) -> bool {
        self.cluster == other.cluster && self.saved_ms < other.saved_ms && !self.covers(other)
    }
}

/// Returns the snapshots that are no longer needed. `snapshots` has the newest first.
pub fn expired_snapshots(snapshots: &[StoredSnapshot], now: UnixMs) -> Vec<&StoredSnapshot> {
    let deleted = snapshots.first().map(|newest| &newest.deleted);
    let mut days = BTreeSet::new();
    let mut expired = Vec::new();
    for (place, snapshot) in snapshots.iter().enumerate() {
        let day = snapshot.saved_ms.0 / (DAY.as_secs() * 1_000);
        let is_last_of_day = days.len() < DAYS_KEPT && days.insert(day);
        let has_deleted = deleted.into_iter().flatten().any(|build| snapshot.needs(*build));
        if (place >= LATEST_KEPT && !is_last_of_day)
            || (has_deleted && now.since(snapshot.saved_ms) > DELETED_KEPT_FOR)
        {
            expired.push(snapshot);
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUILD: BuildId = BuildId([7; 16]);

    fn snapshot(hour: u64) -> StoredSnapshot {
        let stored = serde_json::json!({
            "id": hour.to_string(), "number": hour, "saved_ms": hour * 3_600_000, "cluster": "dev",
            "manifests": { BUILD.to_string(): Digest::of(b"plan") }, "ended": [],
            "blob": { "folder": "", "parts": [], "bytes": 0 },
        });
        serde_json::from_value(stored).expect("a note as 0.4.0 wrote it")
    }

    #[test]
    fn the_latest_three_snapshots_are_kept_and_the_last_of_seven_days() {
        let snapshots: Vec<StoredSnapshot> = (0..240).rev().map(snapshot).collect();
        let expired = expired_snapshots(&snapshots, UnixMs(u64::MAX));
        let kept = snapshots.iter().filter(|snapshot| !expired.contains(snapshot));
        let hours: Vec<u64> = kept.map(|snapshot| snapshot.number).collect();
        assert_eq!(hours, [239, 238, 237, 215, 191, 167, 143, 119, 95]);
    }

    #[test]
    fn a_snapshot_with_a_deleted_event_expires_after_a_week_without_further_ones() {
        let snapshots = [StoredSnapshot { deleted: [BUILD].into(), ..snapshot(1) }, snapshot(0)];
        assert_eq!(expired_snapshots(&snapshots, UnixMs(0).plus(DAY * 7)).len(), 0);
        assert_eq!(expired_snapshots(&snapshots, UnixMs(0).plus(DAY * 9)), [&snapshots[1]]);
    }

    #[test]
    fn an_event_is_settled_once_it_is_past_and_its_log_has_stood_still_between_two_snapshots() {
        let earlier = StoredSnapshot { log_ends: [(BUILD, 9)].into(), ..snapshot(0) };
        let facts =
            |end, active| SnapshotFacts { log_ends: [(BUILD, end)].into(), active, ..Default::default() };
        assert_eq!(facts(9, None).settled_since(Some(&earlier)), [BUILD].into());
        assert_eq!(facts(10, None).settled_since(Some(&earlier)).len(), 0);
        assert_eq!(facts(9, Some(BUILD)).settled_since(Some(&earlier)).len(), 0);
        assert_eq!(facts(9, None).settled_since(None).len(), 0);
    }
}
