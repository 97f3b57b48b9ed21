//! Writes off dead letters that treasurers purge. Their users were promised money and are not credited.
//!
//! Invariant: the books store a dead letter as evidence before it leaves the queue, so every report lists it.

use bytes::Bytes;
use kvsvr::api::{Kv, KvError};
use ticket::opening::Opening;

use crate::books::Command;
use crate::{bulk, keyspace};

/// Stores messages as evidence, each given as partition, sequence number and body. It is idempotent.
pub async fn write_off(kv: &dyn Kv, letters: Vec<(u32, u64, Bytes)>) -> Result<(), KvError> {
    let command = |(partition, seq, body): (u32, u64, Bytes)| match Opening::decode(&body) {
        Ok(_) => Command::Purge(body),
        Err(_) => Command::Purge(keyspace::unread(partition, seq, &body)),
    };
    bulk::execute(kv, &letters.into_iter().map(command).collect::<Vec<_>>(), None).await
}
