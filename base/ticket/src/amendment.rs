//! The parts of a manifest that record its amendments. See `docs/design/amendments.md`.
//!
//! An amended manifest lists only the files and slots of the current plan, so their numbers have gaps. Its
//! batches state what was funded, and their files may hold less.
//!
//! Invariant: files, keys and slots of an amendment get numbers that no earlier edition has used.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use world::UnixMs;

use crate::campaign::TaxRate;
use crate::digest::Digest;
pub use crate::edition::{AmendmentId, Edition};
use crate::id::{BatchId, FileNo, KeyId, SlotNo};
use crate::money::Fen;
use crate::term::TermName;

/// Maximum number of amendments of one event, including those that were taken back.
pub const AMENDMENTS_MAX: usize = 64;

/// A number of packets and their money.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Packets {
    pub count: u64,
    pub amount_fen: Fen,
}

impl Packets {
    pub fn checked_add(self, other: Packets) -> Option<Packets> {
        let count = self.count.checked_add(other.count)?;
        Some(Packets { count, amount_fen: self.amount_fen.checked_add(other.amount_fen)? })
    }

    pub fn checked_sub(self, other: Packets) -> Option<Packets> {
        let count = self.count.checked_sub(other.count)?;
        Some(Packets { count, amount_fen: self.amount_fen.checked_sub(other.amount_fen)? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileBatch {
    pub batch: BatchId,
    pub count: u32,
    pub amount_fen: Fen,
}

impl FileBatch {
    pub fn packets(&self) -> Packets {
        Packets { count: u64::from(self.count), amount_fen: self.amount_fen }
    }
}

/// The packets that are credited as they settle, listed in `instant.bin`. Without any, `min_fen` is [`Fen::MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstantEntry {
    pub min_fen: Fen,
    pub count: u64,
    pub amount_fen: Fen,
    pub size_bytes: u64,
    pub digest: Digest,
}

/// The files that one edition minted for one slot. They share their data keys, and are kept or replaced together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lot {
    pub slot: SlotNo,
    /// The amendment that minted it; `None` for the original build.
    pub amendment: Option<AmendmentId>,
    /// Number of data keys before its own.
    pub keys_before: u16,
    pub key_count: u16,
    /// Dense number of its first packet. The others follow, file after file.
    pub first_packet: u64,
}

impl Lot {
    pub fn keys(&self) -> impl Iterator<Item = KeyId> + use<> {
        let before = self.keys_before;
        (1..=self.key_count).filter_map(move |number| before.checked_add(number).map(KeyId))
    }
}

/// Records that no node had claimed when their slot was over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CarriedRange {
    pub from: u32,
    pub to: u32,
    /// Generation of the claim that would take the range.
    pub generation: u16,
}

impl CarriedRange {
    pub fn indices(&self) -> Range<u32> {
        self.from..self.to
    }
}

/// The part of a file whose money was minted again for later slots. Its records must never be issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Carried {
    pub file: FileNo,
    pub ranges: Vec<CarriedRange>,
    pub batches: Vec<FileBatch>,
}

/// The state of a running event, as far as planning an amendment depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Progress {
    pub now_ms: UnixMs,
    /// Digest of the manifest in force.
    pub manifest: Digest,
    /// Slots that have not begun.
    pub open: BTreeSet<SlotNo>,
    /// Ranges to carry over, by file; empty if nothing is to be carried.
    pub unclaimed: BTreeMap<FileNo, Vec<CarriedRange>>,
}

/// One sponsor's packets in one slot, before and after an amendment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PacketChange {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sponsor_code: Option<String>,
    pub sponsor_id: u32,
    pub sponsor: String,
    /// The slot's id.
    pub slot: String,
    pub before: Packets,
    pub after: Packets,
}

/// Money that a sponsor adds with an amendment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deposit {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_code: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sponsor_code: Option<String>,
    pub batch: BatchId,
    pub sponsor_id: u32,
    pub sponsor: String,
    pub amount_fen: Fen,
}

/// Money that an amendment moves from one of a sponsor's batches to another. No cash moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Move {
    pub sponsor_id: u32,
    pub from: BatchId,
    pub to: BatchId,
    pub amount_fen: Fen,
}

/// The value of a term of the plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Term {
    pub text: String,
    /// Start and end, if it holds for a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub during_ms: Option<[UnixMs; 2]>,
}

/// A change of a term other than packets: the scheme, a slot's times, a page, or a batch's details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TermChange {
    /// The sponsor whom it concerns, if it concerns only one.
    pub sponsor_id: Option<u32>,
    pub what: String,
    /// `None` if the thing is new.
    pub before: Option<Term>,
    /// `None` if the thing is removed.
    pub after: Option<Term>,
}

/// The difference between two editions. The second treasurer approves it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Changes {
    /// By sponsor, then in the order of the slots.
    pub packets: Vec<PacketChange>,
    /// By batch.
    pub deposits: Vec<Deposit>,
    /// By the batch that gains. Only manifests of format 5 have any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    pub terms: Vec<TermChange>,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        *self == Changes::default()
    }

    /// Returns the rates of the tax before and after, if they differ.
    pub fn tax_rates(&self) -> Option<[Option<TaxRate>; 2]> {
        let change = self.terms.iter().find(|term| TermName::parse(&term.what) == Some(TermName::Tax))?;
        Some([&change.before, &change.after].map(|term| term.as_ref()?.text.parse().ok()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Amendment {
    pub id: AmendmentId,
    /// The cluster's time when it was planned.
    pub made_ms: UnixMs,
    /// Digest of the manifest that it amends.
    pub base: Digest,
    /// The scheme from this amendment on.
    pub scheme: String,
    /// Numbers that the next amendment's files and slots begin with.
    pub next_file: FileNo,
    pub next_slot: SlotNo,
    /// Dense numbers of the packets that it minted. No later amendment uses them.
    pub first_packet: u64,
    pub minted: Packets,
    /// Its packets that are credited at once, listed in `instant-ID.bin`.
    pub instant: InstantEntry,
    /// By file.
    pub carried: Vec<Carried>,
    pub changes: Changes,
}
