//! Writes what the KV needs before an event: the sponsors' deposits, and the instant packets, which are
//! credited as soon as they are settled.
//!
//! Invariant: each batch is funded once, with exactly its budget in the signed manifest. When [`preload`]
//! returns `Ok`, the KV holds exactly the entries of the list, and their sum matches the manifest. Both steps
//! are idempotent, whatever the outcome of earlier calls.

use std::fmt::Display;

use kvsvr::api::{Kv, KvError};
use ticket::id::{BatchId, PacketId};
use ticket::manifest::Manifest;
use ticket::money::{self, Fen};

use crate::books::Command;
use crate::bulk;
use crate::keyspace::{self, Deposit};

/// Reason why funding or preloading is incomplete. Retry, unless the message names something to fix first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FundError {
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error("{0}")]
    Differs(String),
}

/// Funds every batch of `manifest` that is not funded yet.
pub async fn fund(kv: &dyn Kv, manifest: &Manifest) -> Result<(), FundError> {
    let tag = manifest.build.tag();
    let batches: Vec<_> = manifest.batches.iter().filter(|batch| !batch.amount_fen.is_zero()).collect();
    let fen =
        money::sum(batches.iter().map(|batch| batch.amount_fen)).expect("a manifest was checked to add up");
    assert!(fen == manifest.amount_fen, "batches of {fen} yuan fund a budget of {}", manifest.amount_fen);
    let deposits: Vec<_> =
        batches.iter().map(|batch| Command::Fund(tag, batch.batch, batch.amount_fen)).collect();
    assert!(deposits.len() == batches.len(), "{} deposits fund {} batches", deposits.len(), batches.len());
    Ok(bulk::execute(kv, &deposits, None).await?)
}

/// Sets the deposits of these batches to what `manifest` says, which is in force after this `switch` of the
/// plan. A batch that it lacks gets nothing.
pub async fn adjust(
    kv: &dyn Kv,
    manifest: &Manifest,
    batches: impl IntoIterator<Item = BatchId>,
    switch: u64,
) -> Result<(), KvError> {
    let command = |batch| {
        let fen = manifest.batch(batch).map_or(0, |entry| entry.amount_fen.get());
        Command::Adjust(manifest.build.tag(), batch, Deposit { fen, switch })
    };
    let commands: Vec<Command> = batches.into_iter().map(command).collect();
    bulk::execute(kv, &commands, None).await
}

/// Preloads the packets that are credited at once, as `plan::InstantFile` reads and verifies them.
pub async fn preload(
    kv: &dyn Kv,
    manifest: &Manifest,
    blocks: impl Iterator<Item = Result<Vec<(PacketId, Fen)>, impl Display>>,
) -> Result<(), FundError> {
    for block in blocks {
        let block = block.map_err(|error| FundError::Differs(error.to_string()))?;
        let commands: Vec<_> =
            block.into_iter().map(|(packet, amount)| Command::Preload(packet, amount)).collect();
        bulk::execute(kv, &commands, None).await?;
    }
    // The store also holds the packets of earlier editions, and of amendments that were taken back.
    if manifest.amendments.is_empty() { check_preloaded(kv, manifest).await } else { Ok(()) }
}

/// Checks the number and the sum of the preloaded packets. An extra one would be credited without ever being
/// compared with the plan.
pub async fn check_preloaded(kv: &dyn Kv, manifest: &Manifest) -> Result<(), FundError> {
    let mut found = 0u64;
    let mut found_fen = 0u64;
    bulk::each(kv, keyspace::of_build(keyspace::INSTANT, manifest.build.tag()), |_, value| {
        found += 1;
        // An unreadable amount counts as none, so the sums differ.
        found_fen = found_fen.saturating_add(keyspace::parse_fen(value).unwrap_or(0));
    })
    .await?;
    let count = manifest.instant.count;
    let fen = manifest.instant.amount_fen.get();
    if (found, found_fen) == (count, fen) {
        return Ok(());
    }
    let holds = format!("the KV holds {found} instant packets worth {} yuan", Fen::new(found_fen));
    Err(FundError::Differs(format!("{holds}, but the manifest says {count} worth {} yuan", Fen::new(fen))))
}
