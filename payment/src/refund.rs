//! After the event, refunds to the sponsors the money that was not credited.
//!
//! ```text
//!   1  guards: queue drained, nothing pending, rows and accounts agree      nothing is changed
//!   2  per batch, in every data group: Escrow -> Refunded                   from here on no opening earns money there
//!   3  rows and accounts are compared again
//! ```
//! Each group refunds exactly what it has left, once, and only after the event has ended (`books.rs`). Groups
//! refund independently, so an opening that is settled meanwhile still earns its money in a group that has
//! not refunded yet.
//!
//! Invariant: a batch counts as refunded only when every group has refunded its part. Until then all of its
//! remainder counts as escrow.

mod payouts;
mod statement;

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use kvsvr::api::{Kv, KvError};
use queue::api::{Queue, QueueError, Stats};
use serde::Serialize;
use ticket::control::EVENT_KEY;
use ticket::id::BatchId;
use ticket::manifest::{BatchEntry, Manifest};
use ticket::money::{self, Fen, Tally, yuan};

use crate::books::Command;
use crate::bulk::{self, Walk};
use crate::events::{self, Backlog};
use crate::keyspace::{self, BuildTag};
use crate::ledger::{Account, AccountKind, Ledger};
use crate::row::{Row, RowState};

pub use payouts::Payouts;
pub use statement::{Shares, SponsorShares, Statement, check_purses, spent, statement};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Outlook {
    pub fen: Fen,
    pub packets: u64,
    pub batches: u64,
}

/// Reason why some batches were not refunded. Fix it and call again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefundError {
    #[error("{0}")]
    Guard(String),
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error("a request to the queue failed: {0}")]
    Queue(#[from] QueueError),
}

/// Advice for every sign that the books are wrong.
const RECONCILE: &str = "run `hongbao reconcile run` for details";

fn guard<T>(sentence: String) -> Result<T, RefundError> {
    Err(RefundError::Guard(sentence))
}

/// Refunds every batch of `manifest` that is not refunded yet. Returns the total refund, including that of
/// earlier calls.
pub fn refund<'a>(
    kv: &'a dyn Kv,
    queue: &'a dyn Queue,
    manifest: &'a Manifest,
) -> BoxFuture<'a, Result<Fen, RefundError>> {
    Box::pin(async move {
        check_drained(kv, queue, manifest.build.tag()).await?;
        let due = dues(kv, manifest).await?;
        let refunds: Vec<_> = due.keys().map(|batch| Command::Refund(manifest.build.tag(), *batch)).collect();
        let event = events::stored(kv, manifest.build).await?;
        let witness = event.as_ref().map_or(EVENT_KEY.into(), |event| String::from_utf8_lossy(&event.key));
        bulk::execute(kv, &refunds, Some(&witness)).await.map_err(|error| match error {
            KvError::Refused(why) | KvError::Denied(why) => RefundError::Guard(why),
            error => error.into(),
        })?;
        let refunded = dues(kv, manifest).await?;
        assert!(refunded.len() == due.len(), "{} batches are refunded of {}", refunded.len(), due.len());
        let fen = money::sum(refunded.values().map(|due| due.fen)).expect("dues are at most the budgets");
        assert!(fen <= manifest.amount_fen, "{fen} yuan go back of {} that came in", manifest.amount_fen);
        Ok(fen)
    })
}

pub fn outlook<'a>(
    kv: &'a dyn Kv,
    queue: &'a dyn Queue,
    manifest: &'a Manifest,
) -> BoxFuture<'a, Result<Outlook, RefundError>> {
    Box::pin(async move {
        check_drained(kv, queue, manifest.build.tag()).await?;
        let dues = dues(kv, manifest).await?;
        let fen = money::sum(dues.values().map(|due| due.fen)).expect("dues are at most the budgets");
        let packets = dues.values().map(|due| due.count).sum();
        assert!(fen <= manifest.amount_fen, "{fen} yuan are left of {} that came in", manifest.amount_fen);
        assert!(packets <= manifest.count, "{packets} packets are left of {} that were made", manifest.count);
        Ok(Outlook { fen, packets, batches: dues.values().filter(|due| !due.fen.is_zero()).count() as u64 })
    })
}

/// Counts the batches that are not refunded yet. Once there are none, the build's books never change again.
pub async fn unpaid(kv: &dyn Kv, manifest: &Manifest) -> Result<usize, KvError> {
    let tag = manifest.build.tag();
    let (found, _) = accounts(kv, tag).await?;
    let due = manifest.batches.iter().filter(|batch| !batch.amount_fen.is_zero());
    Ok(due.filter(|batch| found.refunded(tag, batch.batch).is_none()).count())
}

/// Checks that no opening of a build waits for its money.
pub async fn check_drained(kv: &dyn Kv, queue: &dyn Queue, tag: BuildTag) -> Result<(), RefundError> {
    let Stats { ready, in_flight, delayed, dead, .. } = Backlog::count::<RefundError>(kv, queue, tag).await?;
    if (ready, in_flight, delayed, dead) == (0, 0, 0, 0) {
        return Ok(());
    }
    let holds = format!("{ready} ready, {in_flight} in flight, {delayed} delayed and {dead} dead opens");
    guard(format!(
        "the queue still holds {holds}; wait until they are settled. \
         Retry dead ones with `hongbao queue redrive`, or discard them with `hongbao queue purge`"
    ))
}

/// Returns what `spent`, the credits of a batch, leaves of its budget.
fn remainder(batch: &BatchEntry, spent: Tally) -> Result<Tally, RefundError> {
    let left = (batch.amount_fen.checked_sub(spent.fen), batch.count.checked_sub(spent.count));
    if let (Some(fen), Some(packets)) = left {
        return Ok(Tally { count: packets, fen });
    }
    let Tally { count: packets, fen } = spent;
    let BatchEntry { batch, count, amount_fen, .. } = batch;
    guard(format!(
        "batch {batch} has credited {packets} packets worth {fen} yuan, \
         which exceeds its budget of {count} packets and {amount_fen} yuan; {RECONCILE}"
    ))
}

/// Returns the refund that is due for each batch, checked against the accounts.
async fn dues(kv: &dyn Kv, manifest: &Manifest) -> Result<BTreeMap<BatchId, Tally>, RefundError> {
    let (credited, pending) = credited(kv, manifest).await?;
    if 0 < pending {
        return guard(format!(
            "{pending} packets are pending; first run `hongbao reconcile run --credit`, or `--release` to \
             pay the winners too"
        ));
    }
    let tag = manifest.build.tag();
    let found = sound_accounts(kv, tag).await?;
    let mut dues = BTreeMap::new();
    for batch in manifest.batches.iter().filter(|batch| !batch.amount_fen.is_zero()) {
        let spent = credited.get(&batch.batch).copied().unwrap_or_default();
        let due = remainder(batch, spent)?;
        let balance = |kind| found.balance(Account { tag, batch: batch.batch, kind });
        let booked = i128::from(balance(AccountKind::Escrow)) + i128::from(balance(AccountKind::Refunded));
        if booked != i128::from(due.fen.get()) || balance(AccountKind::Pending) != 0 {
            return guard(format!(
                "batch {} has {} yuan in packets that were not credited, \
                 but its accounts show {} yuan left and {} yuan pending; \
                 check that this build was activated, and {RECONCILE}",
                batch.batch,
                yuan(due.fen.get()),
                yuan(booked),
                yuan(balance(AccountKind::Pending))
            ));
        }
        dues.insert(batch.batch, due);
    }
    Ok(dues)
}

async fn credited(kv: &dyn Kv, manifest: &Manifest) -> Result<(BTreeMap<BatchId, Tally>, u64), RefundError> {
    let mut credited: BTreeMap<BatchId, Tally> = BTreeMap::new();
    let mut pending = 0u64;
    let mut walk = Walk::new(kv, keyspace::of_build(keyspace::ROW, manifest.build.tag()));
    while let Some(pairs) = walk.next().await? {
        for (key, value) in pairs {
            let packet = keyspace::parse_packet(keyspace::ROW, &key);
            let Some(row) = packet.and_then(|packet| Row::decode(packet, &value).ok()) else {
                return guard(format!(
                    "the row under key {} cannot be read; {RECONCILE}",
                    key.escape_ascii()
                ));
            };
            let batch = row.packet.batch;
            match row.state {
                RowState::Pending => pending += 1,
                RowState::Rejected(_) => {}
                RowState::Credited => {
                    let sum = credited.entry(batch).or_default();
                    let Some(fen) = sum.fen.checked_add(row.amount) else {
                        return guard(format!(
                            "the credits of batch {batch} are too large to add up; {RECONCILE}"
                        ));
                    };
                    *sum = Tally { fen, count: sum.count + 1 };
                }
            }
        }
    }
    Ok((credited, pending))
}

async fn sound_accounts(kv: &dyn Kv, tag: BuildTag) -> Result<Ledger, RefundError> {
    let (found, unreadable) = accounts(kv, tag).await?;
    match unreadable.first() {
        None => Ok(found),
        Some(what) => guard(format!("{what}; {RECONCILE}")),
    }
}

/// Reads the accounts of a build, and says which of them cannot be read.
pub async fn accounts(kv: &dyn Kv, tag: BuildTag) -> Result<(Ledger, Vec<String>), KvError> {
    let mut found = Ledger::default();
    let mut unreadable = Vec::new();
    let mut refunds: BTreeMap<Account, u32> = BTreeMap::new();
    bulk::each_family(kv, &keyspace::of_build(keyspace::ACCOUNT, tag), |key, value| {
        let Some((account, balance)) = keyspace::parse_account(key).zip(keyspace::parse_balance(value))
        else {
            return unreadable.push(format!("the account under key {} cannot be read", key.escape_ascii()));
        };
        if account.kind == AccountKind::Refunded {
            *refunds.entry(account).or_default() += 1;
        }
        unreadable.extend(found.add_found(account, balance).err().map(|error| error.to_string()));
    })
    .await?;
    for (refunded, groups) in refunds {
        if groups < kv.data_groups() {
            unreadable.extend(found.reopen(refunded).err().map(|error| error.to_string()));
        }
    }
    Ok((found, unreadable))
}

#[cfg(test)]
mod tests;
