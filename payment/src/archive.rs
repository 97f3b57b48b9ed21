//! The archive of an event: one signed file with the event's books, records and journals of issue. It stands
//! in for the cluster when reconcile and the exports read an event (docs/reference/formats.md#archives).
//!
//! ```text
//!   finance's signature -> summary -> index -> blocks of pairs (`table`)
//!
//!   key of a pair                     value
//!   0 | key of a record               as in the system group; the event's record is under `hongbao/event`
//!   1 | data group u32 | key          as in that group
//!   2 | name of a chunk               a chunk of a journal of issue
//! ```
//! Invariants: an archive that opens has no altered, missing or added byte. Memory holds the index, which is a
//! thousandth of the file, a few blocks, and the records of one build.
//!
//! Not here: ticket files and keys, which stay in the build directory.

pub mod balances;
mod reader;
mod table;
#[cfg(test)]
mod tests;
mod writer;

use std::io;

use kvsvr::api::KvError;
use queue::api::QueueError;
use serde::{Deserialize, Serialize};
use ticket::control::decode;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use world::UnixMs;

pub use self::reader::{Archive, build_of};
pub use self::table::FORMAT as FILE_FORMAT;
pub use self::writer::{Subject, is_current, write};
use crate::deletion::Totals;

const DOMAIN: &str = "hongbao/archive";
const RECORDS: u8 = 0;
const BOOKS: u8 = 1;
const JOURNALS: u8 = 2;

fn record_key(key: &[u8]) -> Vec<u8> {
    [&[RECORDS], key].concat()
}

fn books_key(group: u32, key: &[u8]) -> Vec<u8> {
    [&[BOOKS][..], &group.to_be_bytes(), key].concat()
}

/// An archive's summary of itself. Nodes judge a deletion by it, without the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub format: u32,
    pub build: BuildId,
    pub event: String,
    /// Digest of the manifest that was in force at the end.
    pub manifest: Digest,
    pub signer: VerifyingKey,
    pub archived_ms: UnixMs,
    pub totals: Totals,
    /// Kinds of findings that reconcile had in the cluster, as `--accept` names them.
    pub findings: Vec<String>,
    /// True if the cluster had a back end for payouts.
    pub has_backend: bool,
    pub data_groups: u32,
    /// Rows and evidence, by partition of the queue.
    pub settled: Vec<u64>,
    /// Digest of the accounts and the sums of payouts, which change whenever money moves.
    pub balances: Digest,
    /// Digest of the books and records, which [`is_current`] compares with a cluster's.
    pub content: Digest,
    pub index: Digest,
    pub index_bytes: u64,
}

/// A summary as it was signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedSummary {
    pub summary: String,
    pub signature: Signature,
}

impl SignedSummary {
    pub fn new(summary: &Summary, key: &SigningKey) -> SignedSummary {
        let summary = serde_json::to_string(summary).expect("a summary is always valid JSON");
        SignedSummary { signature: key.sign(DOMAIN, summary.as_bytes()), summary }
    }

    /// Returns the archive's id, which depends on every byte before the signature.
    pub fn id(&self) -> Digest {
        Digest::of(self.summary.as_bytes())
    }

    /// Reads the summary, and checks that the key which it names has signed it. The caller checks that key.
    pub fn open(&self) -> Result<Summary, ArchiveError> {
        let bytes = self.summary.as_bytes();
        let summary: Summary =
            decode("the summary", bytes).map_err(|error| ArchiveError::Damaged(error.to_string()))?;
        let verified = summary.signer.verify(DOMAIN, bytes, &self.signature);
        verified.map_err(|error| ArchiveError::Damaged(error.to_string()))?;
        Ok(summary)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("the archive was altered or is incomplete: {0}")]
    Damaged(String),
    #[error("the file is not an archive that this version of hongbao reads")]
    Foreign,
    #[error("the archive of build {0} is signed with another key")]
    OtherSigner(BuildId),
    #[error("money moved while the archive was written: repeat the command when the payouts are over")]
    Moved,
    #[error("the books are damaged: {0}; run `hongbao reconcile run`")]
    Books(String),
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error("a request to the queue failed: {0}")]
    Queue(#[from] QueueError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
