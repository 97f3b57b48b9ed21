//! The winners of a build: its credited and pending rows, a page at a time, checked against the accounts. Reads only.
//!
//! One command writes a row and its accounts, so at rest their sums are equal. During settlement they are
//! read at different moments, and only bounds can be checked:
//! ```text
//!   accounts of a batch, before and after the rows    its rows must add up to
//!   the same ........................................ credited = Payable, pending = Pending
//!   different ....................................... Payable before <= credited <= Payable after
//! ```
//! Invariant: memory holds one page of rows and a few sums for each batch, however many winners there are.
//!
//! Not here: the comparison with plan and journals (`reconcile`), and file formats (crate `hongbao`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvsvr::api::{Kv, KvError};
use queue::api::{Queue, QueueError, Stats};
use serde::Serialize;
use ticket::id::{BatchId, BuildId};
use ticket::manifest::Manifest;
use ticket::money::{PacketTally, Tally};

use crate::events::Backlog;
use crate::keyspace;
use crate::ledger::{Account, AccountKind, Ledger};
use crate::refund;
use crate::row::{Row, RowState};

/// Rows of one page. Tests have small builds and many pages.
const PAGE_ROWS: usize = if cfg!(test) { 2 } else { 4_096 };

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WinnersError {
    #[error("build {0} was never activated in this cluster")]
    NeverBegan(BuildId),
    #[error("the books are damaged: {0}")]
    Unreadable(String),
    #[error(
        "the {state} packets of batch {batch} add up to {rows_fen} fen, but its account holds {account_fen} fen"
    )]
    Mismatch { batch: BatchId, state: &'static str, rows_fen: u64, account_fen: i64 },
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Queue(#[from] QueueError),
}

/// Sums of rows, by their state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Sums {
    /// Credited and pending together.
    #[serde(with = "PacketTally")]
    pub total: Tally,
    #[serde(with = "PacketTally")]
    pub credited: Tally,
    #[serde(with = "PacketTally")]
    pub pending: Tally,
    /// Rejected rows, which no page lists.
    #[serde(with = "PacketTally")]
    pub rejected: Tally,
}

impl Sums {
    fn add(&mut self, row: &Row) -> Result<(), WinnersError> {
        match row.state {
            RowState::Credited => count(&mut self.credited, row)?,
            RowState::Pending => count(&mut self.pending, row)?,
            RowState::Rejected(_) => return count(&mut self.rejected, row),
        }
        count(&mut self.total, row)
    }
}

fn count(part: &mut Tally, row: &Row) -> Result<(), WinnersError> {
    let overflow =
        || WinnersError::Unreadable(format!("the amount of packet {} overflows the sum", row.packet));
    part.fen = part.fen.checked_add(row.amount).ok_or_else(overflow)?;
    part.count += 1;
    Ok(())
}

/// Result of reading all winners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Summary {
    #[serde(flatten)]
    pub sums: Sums,
    /// True if the accounts did not change during the read. The sums then equal them in every batch.
    pub equals_books: bool,
    /// Acknowledged opens that wait for settlement, and so are on no page.
    pub queued: u64,
    /// Acknowledged opens that settlement gave up on. They are on no page either.
    pub dead_letters: u64,
    /// True if the pages hold every open that was acknowledged and not rejected.
    pub complete: bool,
}

/// A read of all winners of one build, by data group and within it by packet id.
pub struct Winners<'a> {
    kv: &'a dyn Kv,
    queue: &'a dyn Queue,
    manifest: &'a Manifest,
    /// Counts of the queue at the start. `None` for a refunded build: the queue then holds the next event's opens.
    queue_before: Option<Backlog>,
    accounts_before: Ledger,
    group: u32,
    last_key: Option<Bytes>,
    sums: Sums,
    batches: BTreeMap<BatchId, Sums>,
}

impl<'a> Winners<'a> {
    pub async fn begin(
        kv: &'a dyn Kv,
        queue: &'a dyn Queue,
        manifest: &'a Manifest,
    ) -> Result<Winners<'a>, WinnersError> {
        let is_refunded = refund::unpaid(kv, manifest).await? == 0;
        let backlog = Backlog::read::<WinnersError>(kv, queue, manifest.build.tag());
        let queue_before = if is_refunded { None } else { Some(backlog.await?) };
        let accounts_before = accounts(kv, manifest).await?;
        if accounts_before.iter().next().is_none() {
            return Err(WinnersError::NeverBegan(manifest.build));
        }
        Ok(Winners {
            kv,
            queue,
            manifest,
            queue_before,
            accounts_before,
            group: 0,
            last_key: None,
            sums: Sums::default(),
            batches: BTreeMap::new(),
        })
    }

    /// Returns the next credited and pending rows, at least one; `None` after the last.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Row>>, WinnersError> {
        let prefix = keyspace::of_build(keyspace::ROW, self.manifest.build.tag());
        while self.group < self.kv.data_groups() {
            let pairs = self.kv.scan(self.group, &prefix, self.last_key.as_deref(), PAGE_ROWS).await?;
            self.last_key = pairs.last().map(|(key, _)| key.clone());
            if pairs.is_empty() {
                self.group += 1;
            }
            let mut page = Vec::with_capacity(pairs.len());
            for (key, value) in &pairs {
                let row = read_row(key, value)?;
                self.sums.add(&row)?;
                self.batches.entry(row.packet.batch).or_default().add(&row)?;
                if row.state.accepted() {
                    page.push(row);
                }
            }
            if !page.is_empty() {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// Compares the pages with the accounts. Call it after the last page.
    pub async fn finish(self) -> Result<Summary, WinnersError> {
        assert_eq!(self.group, self.kv.data_groups(), "the pages of every group were read");
        let accounts_after = accounts(self.kv, self.manifest).await?;
        let booked = accounts_after.iter().map(|(account, _)| account.batch);
        let batches: BTreeSet<BatchId> = booked.chain(self.batches.keys().copied()).collect();
        let mut equals_books = true;
        for batch in batches {
            equals_books &= self.check_batch(batch, &accounts_after)?;
        }

        let mut summary =
            Summary { sums: self.sums, equals_books, queued: 0, dead_letters: 0, complete: equals_books };
        if let Some(before) = &self.queue_before {
            let after = Backlog::read::<WinnersError>(self.kv, self.queue, self.manifest.build.tag()).await?;
            summary.queued = waiting(&after.total());
            summary.dead_letters = after.total().dead;
            summary.complete &= after.is_still_since(before);
        }
        Ok(summary)
    }

    /// Checks the rows of a batch against its accounts. Returns false if these changed during the read.
    fn check_batch(&self, batch: BatchId, accounts_after: &Ledger) -> Result<bool, WinnersError> {
        let tag = self.manifest.build.tag();
        let before = |kind| self.accounts_before.balance(Account { tag, batch, kind });
        let after = |kind| accounts_after.balance(Account { tag, batch, kind });
        let check = |state: RowState, rows: Tally, kind| {
            let rows_fen = rows.fen.get();
            if i64::try_from(rows_fen).is_ok_and(|fen| (before(kind)..=after(kind)).contains(&fen)) {
                return Ok(());
            }
            Err(WinnersError::Mismatch { batch, state: state.name(), rows_fen, account_fen: after(kind) })
        };
        let sums = self.batches.get(&batch).copied().unwrap_or_default();
        check(RowState::Credited, sums.credited, AccountKind::Payable)?;
        let is_at_rest =
            [AccountKind::Payable, AccountKind::Pending].iter().all(|kind| before(*kind) == after(*kind));
        if is_at_rest {
            check(RowState::Pending, sums.pending, AccountKind::Pending)?;
        }
        Ok(is_at_rest)
    }
}

fn waiting(stats: &Stats) -> u64 {
    stats.ready + stats.in_flight + stats.delayed
}

async fn accounts(kv: &dyn Kv, manifest: &Manifest) -> Result<Ledger, WinnersError> {
    let (accounts, unreadable) = refund::accounts(kv, manifest.build.tag()).await?;
    match unreadable.into_iter().next() {
        None => Ok(accounts),
        Some(what) => Err(WinnersError::Unreadable(what)),
    }
}

fn read_row(key: &[u8], value: &[u8]) -> Result<Row, WinnersError> {
    let no_packet =
        || WinnersError::Unreadable(format!("the key {} does not name a packet", key.escape_ascii()));
    let packet = keyspace::parse_packet(keyspace::ROW, key).ok_or_else(no_packet)?;
    Row::decode(packet, value).map_err(|error| WinnersError::Unreadable(error.to_string()))
}

#[cfg(test)]
mod tests;
