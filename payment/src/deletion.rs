//! The records that are left of a deleted event.
//!
//! ```text
//!   hongbao/deleted/<build>           DeletionRecord   treasurers have deleted the event; written once
//!   hongbao/deleted/<build>/erased    no value         books, queue and records no longer hold the event
//! ```
//! Invariant: between these two writes, nobody counts the event's rows, which may be partly erased.
//!
//! Not here: who writes these records, and the files on the nodes' disks (crate `node`).

use std::collections::BTreeMap;

use kvsvr::api::{KeyValue, Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{self, decode};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::keys::endorsement;
use ticket::money::Fen;
use world::UnixMs;

pub use crate::books::DELETED_PREFIX;
use crate::payout::mandate::mandate_key;

pub const BOOKED_PREFIX: &str = "hongbao/booked/";
const ERASED: &str = "/erased";

pub fn deleted_key(build: BuildId) -> String {
    format!("{DELETED_PREFIX}{build}")
}

pub fn erased_key(build: BuildId) -> String {
    format!("{DELETED_PREFIX}{build}{ERASED}")
}

/// Returns the prefixes of the records that register a build's journals. Each start of a node may add one.
pub(crate) fn journal_key_prefixes(build: BuildId) -> [String; 2] {
    [control::issuers_prefix(build), endorsement::prefix(build)]
}

/// Returns the key of the record that says up to which amendment a build's deposits are booked.
pub fn booked_key(build: BuildId) -> String {
    format!("{BOOKED_PREFIX}{build}")
}

/// Returns the prefixes of all records that belong to a build or its amendments, and are deleted with it.
pub fn record_prefixes(build: BuildId) -> Vec<String> {
    let mut prefixes = vec![
        booked_key(build),
        // Before the entry that lifts it.
        crate::unchecked::key(build),
        crate::cash::prefix(build),
        control::claims_prefix(build),
        control::exposures_key(build),
        control::instant_key(build),
        control::key_list_key(build),
        crate::payout::held_ids::key(build),
        mandate_key(build),
    ];
    prefixes.extend(journal_key_prefixes(build));
    prefixes
}

/// The final sums of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    #[serde(rename = "funded_fen")]
    pub funded: Fen,
    #[serde(rename = "credited_fen")]
    pub credited: Fen,
    #[serde(rename = "refunded_fen")]
    pub refunded: Fen,
    #[serde(rename = "paid_fen")]
    pub paid: Fen,
    #[serde(rename = "lapsed_fen")]
    pub lapsed: Fen,
    /// Credited packets.
    pub packets: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionRecord {
    pub format: u32,
    pub build: BuildId,
    pub event: String,
    /// Id of the archive that holds the event's data.
    pub archive: Digest,
    pub by: String,
    pub at_ms: UnixMs,
    pub totals: Totals,
    /// The event's rows and evidence, by partition of the queue. The queue's counts still include them, so
    /// reconcile needs them for every later event.
    pub settled: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub record: DeletionRecord,
    /// Revision at which the event was erased from all groups; `None` while that is under way.
    pub erased_at: Option<i64>,
}

/// Reads the deletion of a build; `None` if it was not deleted.
pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<Option<Deletion>, KvError> {
    Ok(read_below(kv, &deleted_key(build)).await?.pop())
}

/// Reads all deletions, in the order of their builds' ids.
pub async fn read_all(kv: &dyn Kv) -> Result<Vec<Deletion>, KvError> {
    read_below(kv, DELETED_PREFIX).await
}

async fn read_below(kv: &dyn Kv, prefix: &str) -> Result<Vec<Deletion>, KvError> {
    parse(kv.range(prefix.as_bytes()).await?.pairs.iter())
}

/// Parses pairs from below [`DELETED_PREFIX`].
pub fn parse<'p>(pairs: impl Iterator<Item = &'p KeyValue>) -> Result<Vec<Deletion>, KvError> {
    let (marks, records): (Vec<_>, Vec<_>) = pairs.partition(|pair| pair.key.ends_with(ERASED.as_bytes()));
    let marks: BTreeMap<&[u8], i64> = marks.iter().map(|mark| (&mark.key[..], mark.mod_revision)).collect();
    let mut deletions = Vec::with_capacity(records.len());
    for pair in records {
        let record: DeletionRecord = decode(&String::from_utf8_lossy(&pair.key), &pair.value)
            .map_err(|error| KvError::Unavailable(error.to_string()))?;
        let erased_at = marks.get(erased_key(record.build).as_bytes()).copied();
        deletions.push(Deletion { record, erased_at });
    }
    Ok(deletions)
}
