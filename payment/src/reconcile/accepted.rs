//! Compares the queue with the books. In each partition, every accepted opening has left a row or evidence,
//! is still waiting, or is a dead letter. Nothing else has left a row or evidence.
//!
//! ```text
//!   acked, before   <=   rows + evidence   <=   accepted, after
//! ```
//! The check holds while the event runs, because a row is written after its opening is accepted and before it
//! is acked. At rest both bounds are equal.
//!
//! Rows and evidence of all events are counted, because the queue's counts also cover all events. For a
//! deleted event, the counts in its deletion record stand in for them.
//!
//! Limits: an attacker who acks openings and writes as much evidence for the same partition is detected only
//! by the number of forgeries. Memory grows by a 16-byte digest for each `not_claimed` or `duplicate`
//! rejection. Only an attacker who holds a proof key can cause many of those.

use std::collections::{BTreeMap, BTreeSet};

use kvsvr::api::{Kv, KvError};
use queue::api::Stats;
use queue::partitioner::partition_of;
use ticket::id::{PacketId, UserId};

use super::audit::{Auditor, read_row};
use super::ranked::Section;
use super::report::Finding;
use crate::bulk::each;
use crate::deletion::Deletion;
use crate::keyspace::{self, BuildTag};
use crate::open::route_of;
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState};

/// The count of rows and evidence in each partition. All evidence must be fed in before the first row.
pub(super) struct Settled {
    tag: BuildTag,
    funded: BTreeSet<BuildTag>,
    /// Builds that are being erased. What is left of them is not counted.
    erasing: BTreeSet<BuildTag>,
    counts: Vec<u64>,
    /// Digests of the openings whose evidence is counted, and that may also have a row. Claims change between
    /// two deliveries, a dead letter may be settled after its purge, and a duplicate may be reinstated.
    counted: BTreeSet<[u8; 16]>,
    /// Amounts of this build's purged openings that have no row.
    purged: BTreeMap<(PacketId, UserId), u64>,
}

impl Settled {
    pub async fn new(kv: &dyn Kv, tag: BuildTag, partitions: usize) -> Result<Settled, KvError> {
        let mut funded = BTreeSet::from([tag]);
        each(kv, keyspace::FUND.to_vec(), |key, _| {
            funded.extend(keyspace::parse_fund(key).map(|(tag, _)| tag));
        })
        .await?;
        Ok(Settled {
            tag,
            funded,
            erasing: BTreeSet::new(),
            counts: vec![0; partitions],
            counted: BTreeSet::new(),
            purged: BTreeMap::new(),
        })
    }

    /// Counts the rows and evidence that deleted events had. Call it before any are fed in.
    pub fn add_deleted(&mut self, deletions: &[Deletion]) {
        for Deletion { record, erased_at } in deletions {
            let counts = self.counts.iter_mut().zip(&record.settled);
            counts.for_each(|(count, deleted)| *count = count.saturating_add(*deleted));
            self.erasing.extend(erased_at.is_none().then(|| record.build.tag()));
        }
    }

    pub fn partitions(&self) -> usize {
        self.counts.len()
    }

    fn partition(&self, packet: PacketId, user: UserId) -> usize {
        let count = u32::try_from(self.partitions()).expect("they have u32 numbers");
        partition_of(&route_of(packet.build_tag, user), count) as usize
    }

    /// Returns true for a packet of a build that was never funded here.
    pub fn is_foreign(&self, packet: PacketId) -> bool {
        !self.funded.contains(&packet.build_tag) && !self.erasing.contains(&packet.build_tag)
    }

    /// Counts a rejection of any build. What cannot be read is a finding elsewhere.
    pub fn evidence(&mut self, auditor: &mut Auditor<'_>, key: &[u8], value: &[u8]) {
        let Some((packet, user)) = keyspace::parse_rejected(key) else { return };
        if self.is_foreign(packet) {
            auditor.list_at(Section::ForeignEvidence, 0);
            auditor.finding(Finding::Foreign { packet, user });
        }
        if !self.erasing.contains(&packet.build_tag) {
            self.count_evidence(packet, user, value);
        }
    }

    fn count_evidence(&mut self, packet: PacketId, user: UserId, value: &[u8]) {
        let partition = self.partition(packet, user);
        self.counts[partition] += 1;
        let Ok(Rejection { reason, opening }) = Rejection::decode(packet, user, value) else { return };
        if matches!(reason, Reason::NotClaimed | Reason::Purged | Reason::Duplicate) {
            self.counted.insert(digest(&Row::of(&opening, RowState::Pending)));
        }
        if reason == Reason::Purged && packet.build_tag == self.tag {
            self.purged.insert((packet, user), opening.amount.get());
        }
    }

    /// Counts the evidence of a message that was not an opening.
    pub fn unread_message(&mut self, kept: &[u8]) {
        let partition = kept.first_chunk().map_or(0, |partition| u32::from_be_bytes(*partition));
        let partition = partition as usize % self.partitions();
        self.counts[partition] += 1;
    }

    /// Returns the partition in which a row counts; `None` if its evidence or its deletion is counted instead.
    pub fn partition_of_row(&self, row: &Row) -> Option<usize> {
        let is_counted = !self.counted.is_empty() && self.counted.contains(&digest(row));
        let is_counted = is_counted || self.erasing.contains(&row.packet.build_tag);
        (!is_counted).then(|| self.partition(row.packet, row.user))
    }

    /// Adds the number of rows of each partition.
    pub fn add_rows(&mut self, rows: &[u64]) {
        assert!(rows.len() == self.partitions(), "rows of {} partitions are added", rows.len());
        self.counts.iter_mut().zip(rows).for_each(|(count, rows)| *count += rows);
    }

    /// Notes a row of this build. If its opening was purged, nobody must pay it by other means.
    pub fn own_row(&mut self, row: &Row) {
        self.purged.remove(&(row.packet, row.user));
    }

    /// Reports a row of a build that was never funded, unless its evidence was reported.
    pub fn foreign_row(&self, auditor: &mut Auditor<'_>, row: &Row, place: u64) {
        if self.partition_of_row(row).is_some() {
            auditor.list_at(Section::ForeignRows, place);
            auditor.finding(Finding::Foreign { packet: row.packet, user: row.user });
        }
    }

    /// Reports the purged openings, and compares the queue's counts from before and after the rows were read.
    pub fn finish(self, auditor: &mut Auditor<'_>, before: &[Stats], after: &[Stats]) {
        auditor.list_at(Section::Sums, 0);
        for ((packet, user), fen) in self.purged {
            auditor.finding(Finding::Purged { packet, user, fen });
        }
        for (partition, ((before, after), settled)) in (0..).zip(before.iter().zip(after).zip(self.counts)) {
            let least = before.acked;
            let most = after.accepted;
            if most < settled || settled < least {
                auditor.finding(Finding::Queue { partition, least, most, settled });
            }
        }
    }
}

/// A count of one build's rows and evidence in each partition of the queue, as reconcile makes it.
pub struct SettledCount {
    settled: Settled,
    rows_prefix: Vec<u8>,
}

impl SettledCount {
    /// Counts the evidence. The caller feeds in the rows, which it reads anyway.
    pub async fn begin(kv: &dyn Kv, tag: BuildTag, partitions: usize) -> Result<SettledCount, KvError> {
        let mut settled = Settled::new(kv, tag, partitions).await?;
        each(kv, keyspace::of_build(keyspace::REJECTED, tag), |key, value| {
            if let Some((packet, user)) = keyspace::parse_rejected(key) {
                settled.count_evidence(packet, user, value);
            }
        })
        .await?;
        Ok(SettledCount { settled, rows_prefix: keyspace::of_build(keyspace::ROW, tag) })
    }

    /// Counts a pair of the books if it is one of the build's rows.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if key.starts_with(&self.rows_prefix)
            && let Ok(row) = read_row(key, value)
            && let Some(partition) = self.settled.partition_of_row(&row)
        {
            self.settled.counts[partition] += 1;
        }
    }

    pub fn by_partition(self) -> Vec<u64> {
        self.settled.counts
    }
}

/// Returns a digest of the opening that left a row, whatever state the row is in.
fn digest(row: &Row) -> [u8; 16] {
    let pending = Row { state: RowState::Pending, ..row.clone() }.encode();
    let hash = blake3::Hasher::new().update(&row.packet.to_bytes()).update(&pending).finalize();
    *hash.as_bytes().first_chunk().expect("16 of 32 bytes")
}
