//! Dead letters, delivered again for operators or written off for treasurers. Nodes do it, so that it stands in the journal.
//!
//! Not here: the purge itself, which takes a treasurer's certificate (`direct_writes.rs`).

use std::collections::BTreeMap;

use admin::api::{Letters, Stake};
use admin::error::{ErrorKind, OpError, Result};
use admin::journal;
use kvsvr::api::Kv;
use queue::api::Queue;
use queue::client::QueueClient;
use queue::limits::PURGE_LEN_MAX;
use queue::wire::pb::{PeekRequest, Queued, RedriveRequest};
use ticket::digest::Digest;
use ticket::money::Fen;
use ticket::opening::Opening;
use world::UnixMs;

use crate::authority::approvals;

/// Way to find out an outcome that is not known.
pub const CURE: &str = "look at `hongbao queue stats`, or repeat the command";

/// Returns the dead letters that one purge takes, by partition and as requests name them.
pub async fn first(queue: &QueueClient) -> Result<(Vec<Vec<Queued>>, Letters)> {
    let mut letters = Vec::new();
    for partition in 0..queue.partitions() {
        let request = PeekRequest { partition, dead: true, from: 0, most: PURGE_LEN_MAX as u32 };
        letters.push(queue.peek(request).await?.messages);
    }
    let all = || letters.iter().flatten();
    let openings = all().filter_map(|letter| Opening::decode(&letter.body).ok());
    let fen = openings.map(|opening| opening.amount.get()).fold(0, u64::saturating_add);
    let stake = Stake { packets: all().count() as u64, fen: Fen::new(fen) };
    let seqs = letters.iter().map(|letters| letters.iter().map(|letter| letter.seq).collect::<Vec<_>>());
    let digest = Digest::of(&ticket::control::encode(&seqs.collect::<Vec<_>>()));
    Ok((letters, Letters { digest, stake }))
}

/// Returns the numbers of the letters that [`first`] has found, for each partition that has any.
pub fn numbers(letters: &[Vec<Queued>]) -> BTreeMap<u32, Vec<u64>> {
    let found = (0..).zip(letters).filter(|(_, letters)| !letters.is_empty());
    found.map(|(partition, letters)| (partition, letters.iter().map(|letter| letter.seq).collect())).collect()
}

/// Has the books keep the first dead letters as evidence, and returns how many. `Conflict` unless they were `meant`.
pub async fn write_off(queue: &QueueClient, kv: &dyn Kv, meant: Letters, now: UnixMs) -> Result<u64> {
    let (letters, found) = first(queue).await?;
    ErrorKind::Conflict.unless(found == meant, || {
        format!("these dead letters are purged already, or there are others by now: {CURE}")
    })?;
    let all = (0..).zip(&letters).flat_map(|(partition, letters)| {
        letters.iter().map(move |letter| (partition, letter.seq, letter.body.clone()))
    });
    let kept = payment::purge::write_off(kv, all.collect()).await;
    kept.map_err(|error| OpError::from(error).if_unknown(CURE))?;
    journal::note([format!("{}: dead -> written off", found.stake)]);
    let noted = approvals::begin_purge(kv, found.digest, &numbers(&letters), now).await;
    noted.map_err(|error| error.if_unknown(CURE))?;
    Ok(found.stake.packets)
}

/// Redrives what is dead now, and returns how many: what dies again meanwhile stays where it is.
pub async fn redrive(queue: &QueueClient) -> Result<u64> {
    let mut redriven = 0;
    for (partition, stats) in (0..).zip(queue.stats_by_partition().await?) {
        // Messages are numbered in the order of acceptance.
        let mut from = Some(0);
        let to = stats.accepted + 1;
        while let Some(start) = from.filter(|_| stats.dead > 0) {
            let request = RedriveRequest { partition, from: start, to, most: u32::MAX };
            let reply =
                queue.redrive(request).await.map_err(|error| OpError::from(error).if_unknown(CURE))?;
            redriven += u64::from(reply.count);
            from = reply.next;
        }
    }
    journal::note([format!("{redriven} dead letters: dead -> delivered again")]);
    Ok(redriven)
}
