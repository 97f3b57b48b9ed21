//! The key space of a partition.
//!
//! ```text
//!   key               value, as in the proto files
//!   00                Tally         behind the format of the key space
//!   01 | seq u64      Queued        a live message
//!   02 | seq u64      Queued        a dead letter
//!   03 | route        Route         counts for its caps, and its first dedup ids (`machine::packed_route`)
//!   04 | length of the route u16 | route | dedup id
//!                     Known         each later dedup id of the route
//!   05 | seq u64      LeaseId       an acked message: the lease under which it was acked
//!   06 | first u64    Batch         messages that one entry accepted
//!   07 | first u64    Remainder     which of them the batch still holds; absent if all
//!   08 | last u64     AckedRange    acked messages, and their leases
//! ```
//!
//! Format 3 adds the tables from 06 on. It keeps 01 for messages that have failed and 05 for purged ones, and
//! reads whatever format 2 left there.
//!
//! A message is held by one record of 01, 02, 05, 06 or 08. Its dedup id stays under 03 or 04 until its route
//! is forgotten.
//!
//! Invariant: table numbers are frozen. An unreadable record is reported as corrupt, never guessed at.

use bytes::Bytes;
use prost::Message;
use replica::codec::load;
use replica::engine::{EngineError, View};

use crate::wire::pb::{Queued, Tally};

const TALLY: u8 = 0;
const LIVE: u8 = 1;
const DEAD: u8 = 2;
const ROUTE: u8 = 3;
const LATER: u8 = 4;
const ACKED: u8 = 5;
const BATCH: u8 = 6;
const REMAINDER: u8 = 7;
const ACKED_RANGE: u8 = 8;

/// Format of the key space, stored as the first byte of the tally. Format 1 keeps dedup ids and counts under
/// other keys, so a version that read the wrong format would accept every message again.
pub const FORMAT: u8 = 3;
/// Format until the partition stores batches. Releases 0.1.0 and 0.2.0 refuse any other.
const FORMAT_WITHOUT_BATCHES: u8 = 2;

impl Tally {
    pub(crate) fn conserves(&self) -> bool {
        self.live + self.dead + self.acked == self.accepted
    }
}

impl Queued {
    /// Returns what the message counts towards limits, bytes.
    pub(crate) fn bytes(&self) -> u64 {
        (self.key.len() + self.dedup_id.len() + self.body.len()) as u64
    }
}

/// Decodes a stored value. Bad bytes from the disk are reported as corruption and never cause a panic.
pub(crate) fn read<M: Message + Default>(what: &str, stored: Bytes) -> Result<M, EngineError> {
    load(stored).map_err(|error| EngineError::Corrupt(format!("{what}: {error}")))
}

pub(crate) fn store_tally(tally: &Tally) -> Bytes {
    let format = if tally.stores_batches { FORMAT } else { FORMAT_WITHOUT_BATCHES };
    [&[format], &tally.encode_to_vec()[..]].concat().into()
}

/// Reads the tally, and with it the format of all other records.
pub(crate) fn read_tally(view: &dyn View) -> Result<Tally, EngineError> {
    let Some(stored) = view.get(&tally_key())? else { return Ok(Tally::default()) };
    match stored.split_first() {
        Some((&(FORMAT | FORMAT_WITHOUT_BATCHES), tally)) => Tally::decode(tally)
            .map_err(|error| EngineError::Corrupt(format!("the tally of a queue: {error}"))),
        // Not `Corrupt`, which would tell the operator to replace a disk that is not damaged.
        Some((&later, _)) if later > FORMAT => Err(EngineError::Failed(format!(
            "the queue was written in format {later}, but this version reads up to format {FORMAT}. Upgrade this node"
        ))),
        found => Err(EngineError::Failed(format!(
            "the queue was written in format {}, but this version reads formats {FORMAT_WITHOUT_BATCHES} and \
             {FORMAT}. Stop every node, and convert the cluster with `hongbao migrate`",
            found.map_or(0, |(format, _)| *format)
        ))),
    }
}

/// Reads the message under a key of `LIVE` or `DEAD`.
pub(crate) fn read_message(key: &[u8], stored: Bytes) -> Result<Queued, EngineError> {
    let message: Queued = read("a queued message", stored)?;
    if key[1..] == message.seq.to_be_bytes() {
        return Ok(message);
    }
    Err(EngineError::Corrupt(format!("queued message {} is stored under the wrong key", message.seq)))
}

/// Reads the number in a key of `BATCH` or `REMAINDER`.
pub(crate) fn read_number(key: &[u8]) -> Result<u64, EngineError> {
    let number = key[1..].try_into().map(u64::from_be_bytes);
    number.map_err(|_| EngineError::Corrupt(format!("the key of a batch has {} bytes", key.len())))
}

fn named(table: u8, name: &[u8]) -> Vec<u8> {
    [&[table], name].concat()
}

pub(crate) fn tally_key() -> Vec<u8> {
    vec![TALLY]
}

pub(crate) fn live_key(seq: u64) -> Vec<u8> {
    named(LIVE, &seq.to_be_bytes())
}

pub(crate) fn dead_key(seq: u64) -> Vec<u8> {
    named(DEAD, &seq.to_be_bytes())
}

pub(crate) fn acked_key(seq: u64) -> Vec<u8> {
    named(ACKED, &seq.to_be_bytes())
}

pub(crate) fn batch_key(first: u64) -> Vec<u8> {
    named(BATCH, &first.to_be_bytes())
}

pub(crate) fn remainder_key(first: u64) -> Vec<u8> {
    named(REMAINDER, &first.to_be_bytes())
}

pub(crate) fn acked_range_key(last: u64) -> Vec<u8> {
    named(ACKED_RANGE, &last.to_be_bytes())
}

pub(crate) fn route_key(route: &[u8]) -> Vec<u8> {
    named(ROUTE, route)
}

/// Returns the key of a dedup id that is not among the first of its route.
pub(crate) fn later_key(route: &[u8], dedup_id: &[u8]) -> Vec<u8> {
    let len = u16::try_from(route.len()).expect("messages of it were accepted, so its length was checked");
    [&[LATER], &len.to_be_bytes()[..], route, dedup_id].concat()
}

#[cfg(test)]
mod tests {
    //! `machine/golden.txt` and `machine/tests/batches.txt` have the keys and the other values.

    use super::*;
    use replica::codec::store;

    #[test]
    fn the_tally_is_frozen() {
        let tally = Tally {
            accepted: 1,
            live: 2,
            live_bytes: 3,
            dead: 4,
            acked: 5,
            duplicates: 6,
            as_of_ms: 7,
            partitions: 8,
            stores_batches: false,
        };
        assert_eq!(
            store_tally(&tally),
            &b"\x02\x08\x01\x10\x02\x18\x03\x20\x04\x28\x05\x30\x06\x38\x07\x40\x08"[..]
        );
    }

    #[test]
    fn another_format_a_torn_value_and_one_in_another_place_are_corrupt() {
        let message = Queued { seq: 258, key: Bytes::from_static(b"k"), ..Queued::default() };
        let good = store(&message);
        assert_eq!(read_message(&live_key(258), good.clone()).expect("in its place"), message);
        let other = [&[2u8][..], &good[1..]].concat();
        for (seq, bad) in
            [(258, &other[..]), (258, &good[..good.len() - 1]), (258, &b""[..]), (259, &good[..])]
        {
            let read = read_message(&live_key(seq), Bytes::copy_from_slice(bad));
            assert!(matches!(read, Err(EngineError::Corrupt(_))), "{read:?}");
        }
    }
}
