//! The stock and the demand that the issuer and the driver share. The shelf holds the claimed ranges in
//! memory.
//!
//! The claim in the store is the reservation, so a crash skips what was not issued and never repeats a record.
//!
//! An *eligible* shake is one that wins if the node has stock. The rate of such shakes decides how much the
//! node claims. If one finds no stock although some could be claimed, it wakes the driver at once.
//!
//! The records of a stopped sponsor are *withheld*: a shake passes over them to the next record that is due.
//! They stay claimed, so nobody issues them, and they are refunded. So are records that several shakes in a row could
//! not open (`sponsor_wins`).
//!
//! Invariants: an index is issued at most once, only when it is due, and never after its range is closed. The
//! demand is 0 after two leads without an eligible shake.

mod cursor;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use ticket::control::ClaimPlace;
use ticket::file::RecordRange;
use ticket::id::BatchId;
use tokio::sync::Notify;
use world::UnixMs;

use crate::claim::HeldFile;
use crate::pacing::Share;
use cursor::Cursor;

/// The fate of the records that one process has claimed in a slot, without those that it returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotStatus {
    pub issued: u64,
    /// Records claimed and not issued yet.
    pub held: u64,
    /// Records of stopped sponsors that were passed over.
    #[serde(default)]
    pub withheld: u64,
}

impl SlotStatus {
    /// Adds the records that `other` has issued or withheld.
    pub(crate) fn add_used(&mut self, other: &SlotStatus) {
        self.issued += other.issued;
        self.withheld += other.withheld;
    }
}

pub struct ShelfRange {
    pub place: ClaimPlace,
    pub to: u32,
    /// Records of the sequence before the file.
    offset: u32,
    sequence: u32,
    pub records: RecordRange,
    cursor: Cursor,
}

impl ShelfRange {
    pub fn new(place: ClaimPlace, to: u32, file: &HeldFile, records: RecordRange) -> ShelfRange {
        assert!(place.from < to, "a range outside its file");
        assert!(to <= file.entry.count, "a range outside its file");
        let has_all = records.record(place.from).is_some() && records.record(to - 1).is_some();
        assert!(has_all, "records are missing");
        let cursor = Cursor::new(place.from);
        ShelfRange { place, to, offset: file.offset, sequence: file.sequence, records, cursor }
    }

    pub fn position(&self) -> u32 {
        self.cursor.position()
    }

    pub fn status(&self) -> SlotStatus {
        let (position, withheld) = self.cursor.read();
        SlotStatus {
            issued: u64::from(position - self.place.from - withheld),
            held: u64::from(self.to - position),
            withheld: u64::from(withheld),
        }
    }

    /// Returns the number of unissued records that are due at this share of the slot.
    pub fn ready(&self, share: Share) -> u32 {
        self.due_to(share).saturating_sub(self.position())
    }

    /// Returns the number of unissued records that fall due after this share of the slot.
    pub fn ahead(&self, share: Share) -> u32 {
        self.to - self.due_to(share).max(self.position())
    }

    /// Takes the next record, if one is due at this share of the slot. Withholds the records of `stopped`
    /// batches that come before it.
    pub fn take(&self, share: Share, stopped: &BTreeSet<BatchId>) -> Option<u32> {
        let to = self.due_to(share);
        let index = if stopped.is_empty() { self.cursor.take(to) } else { self.take_except(to, stopped) }?;
        assert!(self.place.from <= index, "index {index} left outside its claim");
        assert!(index < self.to, "index {index} left outside its claim");
        Some(index)
    }

    #[cold]
    fn take_except(&self, to: u32, stopped: &BTreeSet<BatchId>) -> Option<u32> {
        self.cursor.take_first(to, |index| !stopped.contains(&self.batch(index)))
    }

    /// Returns the record that [`ShelfRange::take`] would take, and withholds those of `stopped` batches before it.
    pub fn peek(&self, share: Share, stopped: &BTreeSet<BatchId>) -> Option<u32> {
        let to = self.due_to(share);
        let first = (self.position()..to).find(|index| !stopped.contains(&self.batch(*index)));
        self.cursor.take_first(first.unwrap_or(to), |_| false);
        first
    }

    /// Takes the first wanted record that is due and lies before `end`, and withholds those before it. If none is
    /// wanted, it withholds all.
    pub fn take_wanted(&self, share: Share, end: u32, is_wanted: impl Fn(BatchId) -> bool) -> Option<u32> {
        self.cursor.take_first(self.due_to(share).min(end), |index| is_wanted(self.batch(index)))
    }

    pub fn batch(&self, index: u32) -> BatchId {
        self.records.record(index).expect("a range has all its records").batch()
    }

    /// Closes the range, and returns the first index that was neither issued nor withheld.
    pub fn close(&self) -> u32 {
        let first = self.cursor.close();
        assert!(self.place.from <= first, "a position outside the claim");
        assert!(first <= self.to, "a position outside the claim");
        first
    }

    fn due_to(&self, share: Share) -> u32 {
        share.of(self.sequence).saturating_sub(self.offset).min(self.to)
    }
}

/// Shortest time that a rate is taken over, in milliseconds.
const SPAN_MS_MIN: u64 = 10;

#[derive(Debug, Default)]
pub struct Demand {
    /// 0: never.
    claimable_at_ms: AtomicU64,
    wake: Notify,
}

impl Demand {
    /// Notes an eligible shake that found no record. If some can be claimed, wakes the driver and returns true.
    pub fn miss(&self, now: UnixMs) -> bool {
        let claimable = (1..=now.0).contains(&self.claimable_at_ms.load(Ordering::Relaxed));
        if claimable {
            self.wake.notify_one();
        }
        claimable
    }

    /// Sets when the next claim is possible. `None` means that nothing is left or the store does not answer.
    pub fn set_claimable_at(&self, at: Option<UnixMs>) {
        self.claimable_at_ms.store(at.map_or(0, |at| at.0.max(1)), Ordering::Relaxed);
    }

    pub async fn missed(&self) {
        self.wake.notified().await;
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Meter {
    older: Mark,
    newer: Mark,
    /// False while the marks date from a time in which nobody could win.
    is_running: bool,
    last_eligible: u64,
    risen_at_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    at_ms: u64,
    eligible: u64,
}

impl Meter {
    /// Leaves the time until the next reading out of the rate.
    pub fn pause(&mut self) {
        self.is_running = false;
    }

    /// Returns how many packets users will request within one lead, at the rate of the last lead. Call it at
    /// least twice per lead. Times count from any fixed moment.
    pub fn read(&mut self, now_ms: u64, eligible: u64, lead_ms: u64) -> u32 {
        assert!(0 < lead_ms, "a lead without time");
        if self.last_eligible < eligible {
            self.last_eligible = eligible;
            self.risen_at_ms = Some(now_ms);
        }
        let mark = Mark { at_ms: now_ms, eligible };
        if !self.is_running {
            self.is_running = true;
            self.older = mark;
            self.newer = mark;
        }
        if self.newer.at_ms + lead_ms / 2 <= now_ms {
            self.older = self.newer;
            self.newer = mark;
        }
        let is_idle = self.risen_at_ms.is_none_or(|at_ms| at_ms + 2 * lead_ms <= now_ms);
        if is_idle {
            return 0;
        }
        let span_ms = now_ms.saturating_sub(self.older.at_ms).max(SPAN_MS_MIN);
        let shakes = u128::from(eligible.saturating_sub(self.older.eligible));
        let demand = shakes * u128::from(lead_ms) / u128::from(span_ms);
        u32::try_from(demand).unwrap_or(u32::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    mod orders;

    use ticket::id::{FileNo, SlotNo};

    use super::*;
    use crate::testkit::{Deployment, node, record};

    const FROM: u32 = 10;
    const TO: u32 = 60;

    /// Records 10 to 60 of a file of 100 whose sequence has 50 records before it.
    fn range() -> ShelfRange {
        let files: &[(u16, &[&str], u32)] = &[(0, &["a1"], 50), (0, &["a1"], 100)];
        let deployment = Deployment::new(files, 0);
        let place = ClaimPlace { slot: SlotNo(0), file: FileNo(1), from: FROM, generation: 0 };
        let (file, records) = deployment.read(node("a1"), FileNo(1), FROM..TO);
        ShelfRange::new(place, TO, &file, records)
    }

    /// Returns the share at which this many of the sequence's 150 records are due.
    fn share(due: u64) -> Share {
        crate::pacing::Pace::even(UnixMs(0), UnixMs(150)).share(UnixMs(due))
    }

    #[test]
    fn records_leave_in_order_as_they_fall_due_until_the_close() {
        let range = range();
        assert_eq!(range.take(share(60), &BTreeSet::new()), None, "record 10 is the 61st of the sequence");
        assert_eq!(range.take(share(61), &BTreeSet::new()), Some(10));
        assert_eq!(range.take(share(61), &BTreeSet::new()), None);
        assert_eq!((range.ready(share(150)), range.position()), (49, 11));
        assert_eq!([0, 61, 80, 150].map(|due| range.ahead(share(due))), [49, 49, 30, 0]);
        assert_eq!(range.records.record(10), Some(record(FileNo(1), 10)));
        assert_eq!(range.records.record(TO), None);
        assert_eq!((range.close(), range.close()), (11, 11));
        assert_eq!((range.take(share(150), &BTreeSet::new()), range.position()), (None, 11), "it is closed");
    }

    #[test]
    fn a_stopped_batch_is_passed_over_and_the_other_records_fall_due_as_before() {
        let range = range();
        let stopped = [0, 1, 2, 4].map(BatchId).into();
        assert_eq!(range.take(share(62), &stopped), None, "records 10 and 11 are due");
        assert_eq!(range.status(), SlotStatus { issued: 0, held: 48, withheld: 2 });
        assert_eq!(range.take(share(64), &stopped), Some(13));
        assert_eq!(range.take(share(150), &stopped), Some(15));
        assert_eq!(range.take(share(150), &BTreeSet::new()), Some(16));
        assert_eq!(range.close(), 17);
        assert_eq!(range.take(share(150), &stopped), None, "it is closed");
        assert_eq!(range.status(), SlotStatus { issued: 3, held: 43, withheld: 4 });
    }

    const LEAD_MS: u64 = 200;

    /// Reads every 20 ms while `rate` shakes a second arrive from `from_ms` to `to_ms`; returns the last demand.
    fn play(meter: &mut Meter, eligible: &mut u64, (from_ms, to_ms): (u64, u64), rate: u64) -> u32 {
        let mut demand = 0;
        for now_ms in (from_ms..to_ms).step_by(20) {
            *eligible += rate / 50;
            demand = meter.read(now_ms, *eligible, LEAD_MS);
        }
        demand
    }

    #[test]
    fn the_demand_follows_the_rate_and_ends_with_it() {
        let mut meter = Meter::default();
        let mut eligible = 0;
        assert_eq!(play(&mut meter, &mut eligible, (1_000, 2_000), 0), 0);
        let steady = play(&mut meter, &mut eligible, (2_000, 3_000), 1_000);
        assert!((180..=240).contains(&steady), "{steady} packets of a lead at 1000 a second");
        assert!(0 < play(&mut meter, &mut eligible, (3_000, 3_300), 0), "one lead without shakes");
        assert_eq!(play(&mut meter, &mut eligible, (3_300, 3_600), 0), 0, "two leads without shakes");
        assert!(1 <= meter.read(50_000, eligible + 1, LEAD_MS), "a single shake");
    }

    #[test]
    fn the_time_before_a_slot_and_in_a_pause_does_not_lower_the_demand() {
        const HOUR_MS: u64 = 3_600_000;
        let mut meter = Meter::default();
        let mut eligible = 0;
        assert_eq!(play(&mut meter, &mut eligible, (HOUR_MS, HOUR_MS + 40), 1_000), 200);
        meter.pause();
        assert_eq!(play(&mut meter, &mut eligible, (2 * HOUR_MS, 2 * HOUR_MS + 40), 1_000), 200);
    }

    #[test]
    fn a_miss_wakes_the_driver_only_when_something_can_be_claimed() {
        let demand = Demand::default();
        assert!(!demand.miss(UnixMs(9)));
        demand.set_claimable_at(Some(UnixMs(10)));
        assert!(!demand.miss(UnixMs(9)));
        assert!(demand.miss(UnixMs(10)));
        demand.set_claimable_at(None);
        assert!(!demand.miss(UnixMs(10)));
    }
}
