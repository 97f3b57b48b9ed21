//! Compares the queue with the books. In each partition, every accepted opening has left a row or evidence,
//! is still waiting, or is a dead letter. Nothing else has left a row or evidence.
//!
//! ```text
//!   acked, before   <=   rows + evidence   <=   accepted, after
//! ```
//! The check holds while the event runs, because a row is written after its opening is accepted and before it
//! is acked. At rest both bounds are equal.
//!
//! Rows and evidence of all events are counted, because the queue's counts also cover all events.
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
use super::report::Finding;
use crate::bulk::each;
use crate::keyspace::{self, BuildTag};
use crate::open::route_of;
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState};

/// Counts the rows and the evidence of each partition. Reports as findings the openings of builds that were
/// never funded here, and the purged openings of this build.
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
