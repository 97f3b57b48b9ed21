//! Finds the event of a build, which is the active one or a past one, and the build's part of the queue.
//!
//! All events share one queue. An opening's key begins with its build's tag, so the queue can count the
//! openings of one build. While a cluster has no past event, every message counts, also one that is no opening.
//!
//! Invariant: the openings of one event never count as outstanding for another.

use bytes::Bytes;
use kvsvr::api::{KeyValue, Kv, KvError};
use queue::api::{Queue, QueueError, Stats};
use ticket::control::{EVENT_KEY, EventRecord, PAST_PREFIX, decode, past_key};
use ticket::edition::Edition;
use ticket::id::BuildId;

use crate::keyspace::BuildTag;
use crate::ledger::{Account, AccountKind, Ledger};
use crate::{bulk, keyspace};

fn record_in(pair: &KeyValue) -> Option<EventRecord> {
    decode(EVENT_KEY, &pair.value).ok()
}

/// Reads the stored record of the build's event. An active record that is unreadable counts as the build's.
pub(crate) async fn stored(kv: &dyn Kv, build: BuildId) -> Result<Option<KeyValue>, KvError> {
    let is_its = |active: &KeyValue| record_in(active).is_none_or(|event| event.build == build);
    match kv.get(EVENT_KEY.as_bytes()).await?.filter(is_its) {
        Some(active) => Ok(Some(active)),
        None => kv.get(past_key(build).as_bytes()).await,
    }
}

/// Returns the build's event; `None` if it has no readable record.
pub async fn event_of(kv: &dyn Kv, build: BuildId) -> Result<Option<EventRecord>, KvError> {
    Ok(stored(kv, build).await?.as_ref().and_then(record_in))
}

/// Returns true if the event was amended since a node loaded this edition. That node cannot tell a forged
/// packet from one that it does not know yet.
pub(crate) async fn is_outdated(kv: &dyn Kv, edition: Edition) -> Result<bool, KvError> {
    Ok(event_of(kv, edition.build).await?.is_some_and(|event| event.edition() != edition))
}

/// Returns true if the tag is that of an event whose openings may still earn money.
pub(crate) async fn is_unfinished(kv: &dyn Kv, tag: BuildTag) -> Result<bool, KvError> {
    let active = kv.get(EVENT_KEY.as_bytes()).await?;
    let past = kv.range(PAST_PREFIX.as_bytes()).await?.pairs;
    let is_known = active.iter().chain(&past).filter_map(record_in).any(|event| event.build.tag() == tag);
    Ok(is_known && !is_refunded(kv, tag).await?)
}

/// Returns true if every data group has refunded every batch that was funded. It needs no manifest.
pub async fn is_refunded(kv: &dyn Kv, tag: BuildTag) -> Result<bool, KvError> {
    let mut funded = Vec::new();
    let mut refunds = Vec::new();
    each_account(kv, tag, |account, balance| match account.kind {
        // An amendment that was taken back leaves an empty account.
        AccountKind::Sponsor if balance != 0 => funded.push(account.batch),
        AccountKind::Refunded => refunds.push(account.batch),
        _ => {}
    })
    .await?;
    let groups_of = |batch| refunds.iter().filter(|refunded| *refunded == batch).count();
    Ok(funded.iter().all(|batch| groups_of(batch) == kv.data_groups() as usize))
}

async fn each_account(
    kv: &dyn Kv,
    tag: BuildTag,
    mut visit: impl FnMut(Account, i64) + Send,
) -> Result<(), KvError> {
    bulk::each_family(kv, &keyspace::of_build(keyspace::ACCOUNT, tag), |key, value| {
        // Reconcile and the refund report what cannot be read.
        if let Some((account, balance)) = keyspace::parse_account(key).zip(keyspace::parse_balance(value)) {
            visit(account, balance);
        }
    })
    .await
}

/// The queue's counts at one moment, as they concern one build.
#[derive(Clone, Debug)]
pub struct Backlog {
    /// Waiting and dead messages of the build. `acked` and `accepted` cover all events.
    pub partitions: Vec<Stats>,
    /// The build's money in unopened packets; `None` if the cluster has no other event.
    escrow: Option<Ledger>,
}

impl Backlog {
    /// Counts the build's messages. It reads no books, so a viewer may call it.
    pub async fn count<E>(kv: &dyn Kv, queue: &dyn Queue, tag: BuildTag) -> Result<Stats, E>
    where
        E: From<KvError> + From<QueueError>,
    {
        Ok(sum(&queue.stats_of_keys(key_prefix(kv, tag).await?).await?))
    }

    /// Reads the counts, and what [`Backlog::is_still_since`] compares.
    pub async fn read<E>(kv: &dyn Kv, queue: &dyn Queue, tag: BuildTag) -> Result<Backlog, E>
    where
        E: From<KvError> + From<QueueError>,
    {
        let prefix = key_prefix(kv, tag).await?;
        let is_shared = !prefix.is_empty();
        let partitions = queue.stats_of_keys(prefix).await?;
        let escrow = if is_shared { Some(escrow(kv, tag).await?) } else { None };
        Ok(Backlog { partitions, escrow })
    }

    pub fn total(&self) -> Stats {
        sum(&self.partitions)
    }

    /// Returns true if no opening of the build waited at either moment, and none earned money in between.
    ///
    /// The queue does not say whose messages it accepted meanwhile. But an opening that came and went has
    /// taken its amount from the escrow, unless it was rejected.
    pub fn is_still_since(&self, before: &Backlog) -> bool {
        let [first, last] = [before.total(), self.total()];
        let is_unchanged = self.escrow.is_some() && self.escrow == before.escrow;
        is_drained(&first) && is_drained(&last) && (first.accepted == last.accepted || is_unchanged)
    }
}

async fn key_prefix(kv: &dyn Kv, tag: BuildTag) -> Result<Bytes, KvError> {
    let has_past = !kv.range(PAST_PREFIX.as_bytes()).await?.pairs.is_empty();
    Ok(if has_past { Bytes::copy_from_slice(&tag) } else { Bytes::new() })
}

async fn escrow(kv: &dyn Kv, tag: BuildTag) -> Result<Ledger, KvError> {
    let mut escrow = Ledger::default();
    each_account(kv, tag, |account, balance| {
        if account.kind == AccountKind::Escrow {
            // An overflow is a finding of reconcile.
            let _ = escrow.add_found(account, balance);
        }
    })
    .await?;
    Ok(escrow)
}

fn sum(partitions: &[Stats]) -> Stats {
    partitions.iter().fold(Stats::default(), |sum, one| sum.plus(one))
}

fn is_drained(stats: &Stats) -> bool {
    [stats.ready, stats.in_flight, stats.delayed, stats.dead] == [0; 4]
}

#[cfg(test)]
mod tests;
