//! Writes messages of another queue into the key space of a partition that no group serves yet.
//!
//! Invariant: the key space is the one that accepting the same messages, and settling them, would have left.

use replica::codec::store;
use replica::engine::{EngineError, View};
use replica::machine::Txn;

use super::QueueMachine;
use crate::api::Cap;
use crate::receipt::LeaseId;
use crate::table;
use crate::wire::pb::{Known, Queued, Route};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Live,
    Dead,
    Acked,
}

pub struct Imported<'m> {
    pub route: &'m [u8],
    /// The scopes under which the message counts. Their limits are ignored.
    pub caps: &'m [Cap],
    /// The message, without its number. Of an acked one, only the dedup id is kept.
    pub message: Queued,
    pub fate: Fate,
}

/// Numbers of messages in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    pub accepted: u64,
    pub live: u64,
    pub dead: u64,
}

/// Adds a message to one of a queue's `partitions`, and returns its number. Returns `None` for a duplicate.
pub fn import(
    txn: &mut Txn<'_>,
    partitions: u32,
    imported: Imported<'_>,
) -> Result<Option<u64>, EngineError> {
    let Imported { route, caps, message, fate } = imported;
    let mut known = Route::read(txn, route)?;
    if known.known(txn, route, &message.dedup_id)?.is_some() {
        return Ok(None);
    }
    let unlimited: Vec<Cap> =
        caps.iter().map(|cap| Cap { scope: cap.scope.clone(), limit: u32::MAX }).collect();
    // A route with more scopes than it can count keeps those that it has.
    let _ = known.count(&unlimited);
    let mut tally = table::read_tally(txn)?;
    tally.partitions = partitions;
    tally.accepted += 1;
    let seq = tally.accepted;
    known.remember(txn, &tally, route, Known { seq, dedup_id: message.dedup_id.clone() }, !caps.is_empty());
    let message = Queued { seq, ..message };
    match fate {
        Fate::Live => {
            tally.live += 1;
            tally.live_bytes += message.bytes();
            txn.put(table::live_key(seq), store(&message));
        }
        Fate::Dead => {
            tally.dead += 1;
            txn.put(table::dead_key(seq), store(&message));
        }
        Fate::Acked => {
            tally.acked += 1;
            // No leadership gives this lease.
            txn.put(table::acked_key(seq), store(&LeaseId::default()));
        }
    }
    txn.put(table::tally_key(), table::store_tally(&tally));
    Ok(Some(seq))
}

/// Returns true if the partition has accepted this dedup id of the route.
pub fn knows(view: &dyn View, route: &[u8], dedup_id: &[u8]) -> Result<bool, EngineError> {
    Ok(Route::read(view, route)?.known(view, route, dedup_id)?.is_some())
}

/// Loads a partition as a member does at its start, and counts its messages.
pub fn held(view: &dyn View) -> Result<Held, EngineError> {
    let tally = QueueMachine::load(view)?.tally;
    Ok(Held { accepted: tally.accepted, live: tally.live, dead: tally.dead })
}
