//! The description of a build: the manifest for finance, and the roster for access nodes.
//!
//! ```text
//!   manifest.json      everything: files, batches, sums, keys     planning, payment, reconcile
//!   roster.json        files, slots, pages; no secret amount      access nodes
//!   NAME.json.sig      Ed25519 over domain | 0 | the file's bytes, as hex
//! ```
//! Both are JSON with a `format` field and without unknown fields. Format 2 adds `period_limits`; a build without such
//! limits has format 1. An amended build has format 3 (`amendment`). Only a build with a `campaign`, or with text
//! codes for batches or sponsors, has format 4, amended or not. Format 5 adds an amendment's `moves`.
//! Format 6 adds a brand's game, further texts and further pictures. Format 7 adds the listed `deposits`.
//!
//! Invariant: a loaded document is signed by the planner and consistent. Every total equals the sum of its
//! parts, to the fen and to the packet, and each file has at most one holder per zone.

mod editions;
mod validate;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use world::disk::Disk;
use world::{NodeId, UnixMs};

pub use self::editions::Planned;
use crate::amendment::{Amendment, AmendmentId, Lot};
pub use crate::amendment::{FileBatch, InstantEntry};
use crate::campaign::{Campaign, TaxRate};
use crate::control::from_json;
use crate::deposit::ListedDeposit;
use crate::digest::Digest;
use crate::edition::file_name;
use crate::error::FileError;
use crate::id::{BatchId, BuildId, FileNo, KeyId, SlotNo};
use crate::money::Fen;
use crate::record::Kind;
use crate::sign::{Signature, SigningKey, VerifyingKey};
use crate::steering::SlotWindow;
use crate::user_limits::{PeriodLimits, UserLimits};

pub const MANIFEST_FORMAT: u32 = 1;
/// Format of a build with limits for each slot or day.
pub const MANIFEST_FORMAT_WITH_PERIODS: u32 = 2;
/// Format of an amended build.
pub const MANIFEST_FORMAT_AMENDED: u32 = 3;
/// Format of a build with a campaign or with text codes.
pub const MANIFEST_FORMAT_CAMPAIGN: u32 = 4;
/// Format of a build in which an amendment has moved money between a sponsor's batches.
pub const MANIFEST_FORMAT_MOVES: u32 = 5;
/// Format of a build whose brand has rain, or texts or pictures beyond those of format 4.
pub const MANIFEST_FORMAT_EXTENDED_BRAND: u32 = 6;
/// Format of a build that lists deposits.
pub const MANIFEST_FORMAT_DEPOSITS: u32 = 7;

/// Returns the format of a manifest or roster that holds these limits.
pub fn format_for(period_limits: &PeriodLimits) -> u32 {
    if period_limits.is_empty() { MANIFEST_FORMAT } else { MANIFEST_FORMAT_WITH_PERIODS }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileEntry {
    pub no: FileNo,
    /// The amendment that minted it; `None` for the original build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amendment: Option<AmendmentId>,
    pub slot: SlotNo,
    pub home: NodeId,
    /// Nodes that hold the file, at most one per zone: the home node, then the others in takeover order.
    pub holders: Vec<NodeId>,
    pub count: u32,
    pub size_bytes: u64,
    pub digest: Digest,
}

impl FileEntry {
    /// Returns the file's path in a build directory, such as `files/000012.hbt`.
    pub fn path_in(&self, dir: &Path) -> PathBuf {
        dir.join("files").join(file_name(&format!("{:06}.hbt", self.no.0), self.amendment))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlotEntry {
    pub slot: SlotNo,
    pub id: String,
    pub start_ms: UnixMs,
    pub end_ms: UnixMs,
    pub count: u64,
    /// Unused, but part of the format. Packets always become due evenly.
    #[serde(default)]
    pub curve: [u32; 0],
}

/// Part of a batch that access nodes know: enough to show its page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PageEntry {
    pub batch: BatchId,
    /// Number of the sponsor, by which limits per sponsor count.
    #[serde(rename = "merchant_id")]
    pub sponsor_id: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sponsor_code: Option<String>,
    pub sponsor: String,
    pub kind: Kind,
    /// The resource that is shown; empty when none.
    pub page: String,
}

/// A page shown with a shake that wins nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsolationEntry {
    pub page: String,
    #[serde(default, rename = "merchant_id", skip_serializing_if = "Option::is_none")]
    pub sponsor_id: Option<u32>,
    pub weight: u32,
    pub exposures_max: Option<u64>,
}

/// Rules for part of a slot. Activating the event schedules them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WindowEntry {
    pub slot: SlotNo,
    pub start_ms: UnixMs,
    pub end_ms: UnixMs,
    /// Values by key, as [`crate::rules::Rules::set`] takes them.
    pub rules: BTreeMap<String, String>,
}

/// Part of the manifest that access nodes hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Roster {
    pub format: u32,
    pub event: String,
    pub scheme: String,
    pub build: BuildId,
    /// The newest amendment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amendment: Option<AmendmentId>,
    /// Packets one user may be given in the event; 0 means any number.
    pub claims_per_user_max: u32,
    /// Packets one user may be given of one sponsor; 0 means any number.
    #[serde(rename = "claims_per_merchant_max")]
    pub claims_per_sponsor_max: u32,
    #[serde(default, skip_serializing_if = "PeriodLimits::is_empty")]
    pub period_limits: PeriodLimits,
    /// A sealed ticket may be opened until this long after its slot ended.
    pub open_grace_ms: u64,
    /// In order, not overlapping.
    pub slots: Vec<SlotEntry>,
    pub pages: Vec<PageEntry>,
    /// For shakes that win nothing; may be empty.
    pub consolations: Vec<ConsolationEntry>,
    /// In the order of their number.
    pub files: Vec<FileEntry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub campaign: Option<Campaign>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BatchEntry {
    pub batch: BatchId,
    #[serde(rename = "merchant_id")]
    pub sponsor_id: u32,
    /// The budget's codes, if they are not the numbers above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_code: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sponsor_code: Option<String>,
    pub sponsor: String,
    pub account: String,
    pub funded_on: String,
    pub kind: Kind,
    pub page: String,
    pub split: String,
    pub min_fen: Fen,
    pub max_fen: Fen,
    /// Packets and money that were funded: the most that any edition's budget named.
    pub count: u64,
    pub amount_fen: Fen,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManifestFile {
    pub entry: FileEntry,
    pub batches: Vec<FileBatch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyEntry {
    pub key: KeyId,
    pub count: u64,
    /// Money sealed with this key, which is the maximum loss if the key leaks.
    pub amount_fen: Fen,
}

/// Complete description of a build, which finance holds. For fields of the same name see [`Roster`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    pub format: u32,
    pub event: String,
    pub scheme: String,
    /// IANA name of the zone in whose time people read it; empty for UTC.
    #[serde(default)]
    pub timezone: String,
    pub build: BuildId,
    pub budget_digest: Digest,
    pub script_digest: Digest,
    pub claims_per_user_max: u32,
    #[serde(rename = "claims_per_merchant_max")]
    pub claims_per_sponsor_max: u32,
    #[serde(default, skip_serializing_if = "PeriodLimits::is_empty")]
    pub period_limits: PeriodLimits,
    pub open_grace_ms: u64,
    /// Number of data keys; they are numbered from 1.
    pub key_count: u16,
    pub key_budget_fen: Fen,
    /// True if keys and packets follow from a chosen seed and can be made again from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub seeded: bool,
    pub count: u64,
    pub amount_fen: Fen,
    pub instant: InstantEntry,
    pub slots: Vec<SlotEntry>,
    pub consolations: Vec<ConsolationEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<WindowEntry>,
    pub batches: Vec<BatchEntry>,
    /// In the order of their id, from 1. Those of replaced files protect nothing.
    pub keys: Vec<KeyEntry>,
    pub files: Vec<ManifestFile>,
    /// Only in an amended manifest: use [`Manifest::lots`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lots: Vec<Lot>,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub amendments: Vec<Amendment>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub campaign: Option<Campaign>,
    /// Without any, each sponsor's total counts as one deposit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deposits: Vec<ListedDeposit>,
}

/// Document that is published with a signature: [`Manifest`] or [`Roster`].
pub trait Signed: Serialize + DeserializeOwned {
    /// Domain of the signature, which no other kind of document has.
    const DOMAIN: &str;

    /// Checks that the document is consistent. The error names the two parts that disagree.
    fn validate(&self) -> Result<(), String>;
}

/// Returns the path of the signature of `path`: the same name with `.sig` appended.
pub fn signature_path(path: &Path) -> PathBuf {
    path.with_added_extension("sig")
}

/// Returns the bytes of a document to sign. Panics if it is inconsistent, which is a bug in the planner.
pub fn encode<T: Signed>(document: &T) -> Vec<u8> {
    document.validate().expect("a document that contradicts itself would be signed");
    let mut bytes = serde_json::to_vec_pretty(document).expect("it holds nothing JSON cannot express");
    bytes.push(b'\n');
    bytes
}

/// Publishes a document. The signature is written first, so a finished document always has one.
pub fn publish_signed<T: Signed>(
    disk: &dyn Disk,
    path: &Path,
    document: &T,
    key: &SigningKey,
) -> io::Result<()> {
    let bytes = encode(document);
    let signature = format!("{}\n", key.sign(T::DOMAIN, &bytes));
    disk.publish(&signature_path(path), signature.as_bytes())?;
    disk.publish(path, &bytes)
}

/// Loads a document, and verifies the signature beside it before parsing anything.
pub fn load_signed<T: Signed>(disk: &dyn Disk, path: &Path, key: &VerifyingKey) -> Result<T, FileError> {
    let read = |path: &Path| disk.read(path).map_err(|cause| FileError::new(path, cause));
    let bytes = read(path)?;
    let signature = read(&signature_path(path))?;
    let signature = world::text::normalized(&signature);
    let signature = std::str::from_utf8(&signature).ok().and_then(|text| text.trim_end().parse().ok());
    if signature.is_none_or(|signature: Signature| key.verify(T::DOMAIN, &bytes, &signature).is_err()) {
        let hint = "copy it from the planning machine again, or name the right key";
        return Err(FileError::new(path, format!("it is not signed by the key {key}: {hint}")));
    }
    let formats = MANIFEST_FORMAT..=MANIFEST_FORMAT_DEPOSITS;
    let document = from_json::<T>(&bytes, formats).map_err(|cause| format!("it cannot be read: {cause}"));
    let sound = document.and_then(|document| match document.validate() {
        Ok(()) => Ok(document),
        Err(reason) => Err(format!("it contradicts itself: {reason}; build the plan again")),
    });
    sound.map_err(|problem| FileError::new(path, problem))
}

impl Roster {
    pub fn default_allowance(&self) -> Option<u32> {
        self.campaign.as_ref()?.default_allowance
    }

    /// Returns the slots at the script's times.
    pub fn planned_windows(&self) -> Vec<SlotWindow> {
        let window = |SlotEntry { slot, id, start_ms, end_ms, .. }| SlotWindow { slot, id, start_ms, end_ms };
        self.slots.iter().cloned().map(window).collect()
    }

    /// Returns the limits that the plan sets for each user.
    pub fn user_limits(&self) -> UserLimits {
        UserLimits::planned(self.claims_per_user_max, self.claims_per_sponsor_max, &self.period_limits)
    }
}

impl Manifest {
    /// Returns the oldest format that can hold this manifest.
    pub fn oldest_format(&self) -> u32 {
        let has_codes =
            self.batches.iter().any(|batch| batch.batch_code.is_some() || batch.sponsor_code.is_some());
        if !self.deposits.is_empty() {
            MANIFEST_FORMAT_DEPOSITS
        } else if self.campaign.as_ref().is_some_and(|campaign| campaign.brand.is_extended()) {
            MANIFEST_FORMAT_EXTENDED_BRAND
        } else if self.amendments.iter().any(|amendment| !amendment.changes.moves.is_empty()) {
            MANIFEST_FORMAT_MOVES
        } else if self.campaign.is_some() || has_codes {
            MANIFEST_FORMAT_CAMPAIGN
        } else if self.amendments.is_empty() {
            format_for(&self.period_limits)
        } else {
            MANIFEST_FORMAT_AMENDED
        }
    }

    /// Returns the campaign's name, or else the event's id. The event's record has the name of any event.
    pub fn name(&self) -> &str {
        self.campaign.as_ref().map_or(&self.event, |campaign| &campaign.name)
    }

    pub fn organiser(&self) -> Option<&str> {
        let terms = &self.campaign.as_ref()?.terms;
        terms.are_published().then_some(terms.organiser.as_str())
    }

    pub fn tax_rate(&self) -> Option<TaxRate> {
        self.campaign.as_ref()?.terms.tax_rate
    }

    pub fn default_allowance(&self) -> Option<u32> {
        self.campaign.as_ref()?.default_allowance
    }

    /// Returns the limits that the plan sets for each user.
    pub fn user_limits(&self) -> UserLimits {
        UserLimits::planned(self.claims_per_user_max, self.claims_per_sponsor_max, &self.period_limits)
    }

    /// Returns the number of data keys of each slot of a build without amendments, or `None` if two slots share a key.
    pub fn keys_by_slot(&self) -> Option<Vec<u16>> {
        let mut keys = self.keys.iter();
        let of_slot = |slot: &SlotEntry| {
            let mut packets = slot.count;
            let mut count = 0;
            while 0 < packets {
                packets = packets.checked_sub(keys.next()?.count)?;
                count += 1;
            }
            Some(count)
        };
        self.slots.iter().map(of_slot).collect()
    }

    pub fn roster(&self) -> Roster {
        let page = |batch: &BatchEntry| PageEntry {
            batch: batch.batch,
            sponsor_id: batch.sponsor_id,
            sponsor_code: batch.sponsor_code.clone(),
            sponsor: batch.sponsor.clone(),
            kind: batch.kind,
            page: batch.page.clone(),
        };
        Roster {
            format: self.format,
            event: self.event.clone(),
            scheme: self.scheme.clone(),
            build: self.build,
            amendment: self.edition().amendment,
            claims_per_user_max: self.claims_per_user_max,
            claims_per_sponsor_max: self.claims_per_sponsor_max,
            period_limits: self.period_limits.clone(),
            open_grace_ms: self.open_grace_ms,
            slots: self.slots.clone(),
            pages: self.batches.iter().map(page).collect(),
            consolations: self.consolations.clone(),
            files: self.files.iter().map(|file| file.entry.clone()).collect(),
            campaign: self.campaign.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
