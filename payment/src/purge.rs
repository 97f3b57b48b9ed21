//! Dead letters that treasurers give up: their users were promised money, and get none.
//!
//! Invariant: the books keep a letter as evidence before it leaves the queue, so that every report names it.

use bytes::Bytes;
use kvsvr::api::{Kv, KvError};
use ticket::opening::Opening;

use crate::books::Command;
use crate::{bulk, keyspace};

/// Has the books keep these messages as evidence, each by partition, number and body. Repeating it changes nothing.
pub async fn write_off(kv: &dyn Kv, letters: Vec<(u32, u64, Bytes)>) -> Result<(), KvError> {
    let command = |(partition, seq, body): (u32, u64, Bytes)| match Opening::decode(&body) {
        Ok(_) => Command::Purge(body),
        Err(_) => Command::Purge(keyspace::unread(partition, seq, &body)),
    };
    bulk::execute(kv, &letters.into_iter().map(command).collect::<Vec<_>>(), None).await
}
