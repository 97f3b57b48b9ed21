//! The beats of followers and of the treasury, and the records in which the cluster keeps them.
//!
//! ```text
//!   hongbao/watch/follower/<build>    FollowerRecord   deleted with the event, and in no archive
//!   hongbao/watch/treasury            TreasuryRecord   the lease, and its holder's last beat
//!   hongbao/watch/snapshot            SnapshotRecord   the last snapshot of a cluster without a store
//! ```
//! No node mirrors these records, so a beat costs one small write.
//!
//! Invariant: no money depends on them. The lease only keeps two treasuries from doing the same work.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use ticket::control::FORMAT;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Fen;
use world::UnixMs;
use world::text::excerpt;

pub const TREASURY_KEY: &str = "hongbao/watch/treasury";
pub const SNAPSHOT_KEY: &str = "hongbao/watch/snapshot";

pub(super) const FOLLOWER_SILENT_AFTER: Duration = Duration::from_secs(30);
pub(super) const LEASE_FOR: Duration = Duration::from_secs(6);
/// Time between two comparisons of a follower's mark with the books.
const MARK_EVERY_MS: u64 = 60_000;
const PROBLEMS_MAX: usize = 5;
const PROBLEM_CHARS_MAX: usize = 400;

pub fn follower_key(build: BuildId) -> String {
    format!("hongbao/watch/follower/{build}")
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FollowerBeat {
    pub build: BuildId,
    /// True if the follower has ended as approved.
    pub is_over: bool,
}

/// The money that was opened by some time. The books' sums have no dates, so this is how a node learns the age of
/// unreleased money without reading rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedMark {
    pub at_ms: UnixMs,
    pub opened_fen: Fen,
}

impl OpenedMark {
    /// Returns true if as much is released as was opened then. Rejected packets lower what is `opened` now.
    pub fn is_released(&self, opened: Fen, released: Fen) -> bool {
        released >= self.opened_fen.min(opened)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerRecord {
    pub format: u32,
    pub beat_ms: UnixMs,
    pub is_over: bool,
    /// A mark that stays until its money is released.
    pub mark: Option<OpenedMark>,
}

impl FollowerRecord {
    pub fn is_silent(&self, now: UnixMs) -> bool {
        now.since(self.beat_ms) > FOLLOWER_SILENT_AFTER
    }

    /// Returns true if a beat at `now` is the first of its minute.
    pub fn is_mark_due(&self, now: UnixMs) -> bool {
        self.beat_ms.0 / MARK_EVERY_MS != now.0 / MARK_EVERY_MS
    }

    /// Moves the mark to the present, unless its money still waits.
    pub fn move_mark(&mut self, opened: Fen, released: Fen, now: UnixMs) {
        if self.mark.is_none_or(|mark| mark.is_released(opened, released)) {
            self.mark = Some(OpenedMark { at_ms: now, opened_fen: opened });
        }
    }
}

/// A treasury's request for the lease, with what it knows about the backups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TreasuryBeat {
    /// A name that no other process of a treasury has.
    pub instance: String,
    /// Time of the newest snapshot in the store. With `None`, the cluster keeps the last time that it was told.
    pub snapshot_ms: Option<UnixMs>,
    /// The [settings](crate::cluster::nodes::settings) of the `cluster.toml` in the store; `None` if it has none.
    pub saved_settings: Option<Digest>,
    pub certificate_expires_ms: Option<UnixMs>,
    /// Sentences for people. Every role may read them, so they must name no user.
    #[serde(default)]
    pub problems: Vec<String>,
    /// True if the instance gives the lease up. Only `instance` and `problems` are read then.
    #[serde(default)]
    pub is_leaving: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreasuryRecord {
    pub format: u32,
    pub instance: String,
    /// End of the lease.
    pub until_ms: UnixMs,
    pub snapshot_ms: Option<UnixMs>,
    pub saved_settings: Option<Digest>,
    pub certificate_expires_ms: Option<UnixMs>,
    pub problems: Vec<String>,
}

impl TreasuryRecord {
    /// Returns true while the lease lasts. One from a clock that was far ahead would otherwise never end.
    pub fn is_running(&self, now: UnixMs) -> bool {
        now < self.until_ms && self.until_ms <= now.plus(2 * LEASE_FOR)
    }

    /// Returns true just after a treasury with problems has offered its lease to a standby. Without one, it comes back.
    pub fn is_yielding(&self, now: UnixMs) -> bool {
        !self.problems.is_empty() && self.until_ms <= now && now.since(self.until_ms) < LEASE_FOR
    }

    /// Returns the record after a beat; `None` if the beat changes nothing.
    pub fn after(stored: Option<TreasuryRecord>, beat: &TreasuryBeat, now: UnixMs) -> Option<TreasuryRecord> {
        let problems = beat.problems.iter().take(PROBLEMS_MAX);
        let problems = problems.map(|text| excerpt(text, PROBLEM_CHARS_MAX)).collect();
        if beat.is_leaving {
            let own = stored.filter(|stored| stored.instance == beat.instance && stored.is_running(now))?;
            return Some(TreasuryRecord { until_ms: now, problems, ..own });
        }
        if stored.as_ref().is_some_and(|stored| stored.instance != beat.instance && stored.is_running(now)) {
            return None;
        }
        Some(TreasuryRecord {
            format: FORMAT,
            instance: beat.instance.clone(),
            until_ms: now.plus(LEASE_FOR),
            snapshot_ms: beat.snapshot_ms.or(stored.and_then(|stored| stored.snapshot_ms)),
            saved_settings: beat.saved_settings,
            certificate_expires_ms: beat.certificate_expires_ms,
            problems,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub format: u32,
    pub saved_ms: UnixMs,
    /// A revision of the system group. The snapshot has the events' records through it, and no later change of them.
    pub revision: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: UnixMs = UnixMs(1_000_000);

    fn beat(instance: &str) -> TreasuryBeat {
        TreasuryBeat { instance: instance.to_owned(), ..TreasuryBeat::default() }
    }

    fn leaving(instance: &str) -> TreasuryBeat {
        TreasuryBeat { is_leaving: true, ..beat(instance) }
    }

    fn held_by_first() -> Option<TreasuryRecord> {
        TreasuryRecord::after(None, &TreasuryBeat { snapshot_ms: Some(UnixMs(7)), ..beat("first") }, START)
    }

    #[test]
    fn a_standby_changes_nothing_while_the_lease_lasts() {
        assert_eq!(TreasuryRecord::after(held_by_first(), &beat("second"), START), None);
        assert_eq!(TreasuryRecord::after(held_by_first(), &leaving("second"), START), None);
    }

    #[test]
    fn a_standby_takes_an_expired_lease_and_keeps_the_time_of_the_last_snapshot() {
        let taken = TreasuryRecord::after(held_by_first(), &beat("second"), START.plus(LEASE_FOR));
        let taken = taken.expect("the lease has expired");
        assert_eq!(taken.instance, "second");
        assert_eq!(taken.snapshot_ms, Some(UnixMs(7)));
    }

    #[test]
    fn a_lease_that_is_given_up_is_free_at_once() {
        let left = TreasuryRecord::after(held_by_first(), &leaving("first"), START);
        assert!(TreasuryRecord::after(left, &beat("second"), START).is_some());
    }

    #[test]
    fn a_lease_from_a_clock_that_was_far_ahead_is_free() {
        assert!(TreasuryRecord::after(held_by_first(), &beat("second"), UnixMs(0)).is_some());
    }

    #[test]
    fn problems_are_stored_short_and_without_control_characters() {
        let problems = vec![format!("a\x1b{}", "b".repeat(PROBLEM_CHARS_MAX)); PROBLEMS_MAX + 1];
        let stored = TreasuryRecord::after(None, &TreasuryBeat { problems, ..beat("first") }, START);
        let expected = format!("a {}", "b".repeat(PROBLEM_CHARS_MAX - 2));
        assert_eq!(stored.expect("the lease is free").problems, vec![expected; PROBLEMS_MAX]);
    }

    #[test]
    fn a_mark_stays_until_its_money_is_released() {
        let mut follower = FollowerRecord { format: FORMAT, beat_ms: START, is_over: false, mark: None };
        follower.move_mark(Fen::new(100), Fen::ZERO, UnixMs(1));
        follower.move_mark(Fen::new(200), Fen::new(99), UnixMs(2));
        assert_eq!(follower.mark, Some(OpenedMark { at_ms: UnixMs(1), opened_fen: Fen::new(100) }));
        follower.move_mark(Fen::new(300), Fen::new(100), UnixMs(3));
        assert_eq!(follower.mark, Some(OpenedMark { at_ms: UnixMs(3), opened_fen: Fen::new(300) }));
    }
}
