//! Money that stands in the KV before an event: what the sponsors paid in, and the packets that are
//! credited as they settle.
//!
//! Invariant: each batch is funded with exactly its budget in the signed manifest, once; when [`preload`]
//! answers `Ok`, the KV holds all entries of the list and no others, worth what the manifest says.
//! Repeating either changes nothing, whatever became of the earlier calls.

use std::fmt::Display;

use kvsvr::api::{Kv, KvError};
use ticket::id::PacketId;
use ticket::manifest::Manifest;
use ticket::money::{self, Fen};

use crate::books::Command;
use crate::bulk;
use crate::keyspace;

/// Reason why not all of it stands in the KV. Call again, unless it says what to mend first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FundError {
    #[error("the KV: {0}")]
    Kv(#[from] KvError),
    #[error("{0}")]
    Differs(String),
}

/// Funds all batches of `manifest` that are not yet.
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
    check_preloaded(kv, manifest).await
}

/// Checks number and sum of the preloaded packets: one that the plan does not have would be credited unseen.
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
    let holds = format!("the KV holds {found} instant packets of {found_fen} fen");
    Err(FundError::Differs(format!("{holds}, the manifest says {count} of {fen} fen")))
}
