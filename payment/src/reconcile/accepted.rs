//! The queue against the books: of each partition, every opening that it accepted left a row or evidence, waits, or is a dead
//! letter, and nothing else left any.
//!
//! ```text
//!   acked, before   <=   rows + evidence   <=   accepted, after
//! ```
//! Nothing has to stand still for it: a row is written before its opening is acked, and after it was accepted. At rest both
//! sides are the same.
//!
//! Counted are the rows and evidence of all events, as the queue's own counts are of all.
//!
//! Limits: who acks openings and writes down as much evidence for their partition is found by the number of forgeries alone.
//! Memory grows by a digest of 16 bytes for each `not_claimed` or `duplicate` rejection; only who holds a key of proofs can
//! cause many.

use std::collections::{BTreeMap, BTreeSet};

use kvsvr::api::{Kv, KvError};
use queue::api::Stats;
use queue::partitioner::partition_of;
use ticket::id::{PacketId, UserId};

use super::audit::{Auditor, read_row};
use super::report::Finding;
use crate::bulk::each;
use crate::keyspace::{self, BuildTag};
use crate::open::route_of;
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState};

/// Counts the rows and the evidence that the openings of each partition left. One of a build that was never funded here is a
/// finding, and so is one of this build that was purged.
pub(super) async fn settled(
    kv: &dyn Kv,
    auditor: &mut Auditor<'_>,
    tag: BuildTag,
    partitions: usize,
) -> Result<Vec<u64>, KvError> {
    let mut builds = BTreeSet::from([tag]);
    each(kv, keyspace::FUND.to_vec(), |key, _| {
        builds.extend(keyspace::parse_fund(key).map(|(tag, _)| tag));
    })
    .await?;
    let mut settled = vec![0; partitions];
    let count = u32::try_from(partitions).expect("they have u32 numbers");
    let mut see = |packet: PacketId, user: UserId| {
        settled[partition_of(&route_of(packet.build_tag, user), count) as usize] += 1;
        if !builds.contains(&packet.build_tag) {
            auditor.finding(Finding::Foreign { packet, user });
        }
    };
    // Claims change between two deliveries, so an opening may leave both: evidence that it was not claimed, and a row.
    // So may a dead letter that is purged, and a duplicate that is reinstated.
    let mut unclaimed = BTreeSet::new();
    let mut purged = BTreeMap::new();
    let said = |row: &Row| {
        let pending = Row { state: RowState::Pending, ..row.clone() }.encode();
        let mut digest = [0; 16];
        blake3::Hasher::new()
            .update(&row.packet.to_bytes())
            .update(&pending)
            .finalize_xof()
            .fill(&mut digest);
        digest
    };
    // What cannot be read was a finding before.
    each(kv, keyspace::REJECTED.to_vec(), |key, value| {
        let Some((packet, user)) = keyspace::parse_rejected(key) else { return };
        see(packet, user);
        let Ok(Rejection { reason, opening }) = Rejection::decode(packet, user, value) else { return };
        if matches!(reason, Reason::NotClaimed | Reason::Purged | Reason::Duplicate) {
            unclaimed.insert(said(&Row::of(&opening, RowState::Pending)));
        }
        if reason == Reason::Purged && packet.build_tag == tag {
            purged.insert((packet, user), opening.amount.get());
        }
    })
    .await?;
    each(kv, keyspace::ROW.to_vec(), |key, value| {
        let Ok(row) = read_row(key, value) else { return };
        // It was settled after all, and nobody must pay it by other means.
        purged.remove(&(row.packet, row.user));
        if unclaimed.is_empty() || !unclaimed.contains(&said(&row)) {
            see(row.packet, row.user);
        }
    })
    .await?;
    each(kv, keyspace::UNDECODABLE.to_vec(), |_, kept| {
        let partition = kept.first_chunk().map_or(0, |partition| u32::from_be_bytes(*partition));
        settled[(partition % count) as usize] += 1;
    })
    .await?;
    purged
        .into_iter()
        .for_each(|((packet, user), fen)| auditor.finding(Finding::Purged { packet, user, fen }));
    Ok(settled)
}

/// Compares the counts from before and after the rows were read.
pub(super) fn compare(auditor: &mut Auditor<'_>, before: &[Stats], after: &[Stats], settled: &[u64]) {
    for (partition, ((before, after), settled)) in (0..).zip(before.iter().zip(after).zip(settled)) {
        let least = before.acked;
        let most = after.accepted;
        let settled = *settled;
        if most < settled || settled < least {
            auditor.finding(Finding::Queue { partition, least, most, settled });
        }
    }
}
