//! The records in the KV's system group. They say who may issue which packets, and when.
//!
//! ```text
//!   hongbao/event                      EventRecord   the active build, its slots in wall time, state and rules
//!   hongbao/past/<build>               EventRecord   an event that the next one has replaced: closed or ended
//!   hongbao/ended/<build>              marks a build whose event has ended; no value
//!   hongbao/keylist/<build>            KeyList       data keys that may be used, and those that were revoked
//!   hongbao/instant/<edition>          InstantRecord the instant amounts of a build or amendment are loaded
//!   hongbao/booked/<build>             the switch of the plan whose deposits are booked: crate `node`
//!   hongbao/exposures/<build>          ExposureRecord  how often pages were shown, unless there is a sum
//!   hongbao/exposures/<build>/sum      ViewCounts    how often pages were shown at all nodes
//!   hongbao/exposures/<build>/<node>   ViewCounts    one node's part of that sum
//!   hongbao/resources                  ResourceRecord  versions of the resources, and who gets which
//!   hongbao/revoked                    RevokedRecord   certificates that no node trusts any more
//!   hongbao/sessions                   SessionRecord   keys that vouch for users' sessions, and revoked sessions
//!   hongbao/name-key                   NameKeyRecord   derives users' numbers from their names, written once
//!   hongbao/zone/<z>                   ZoneRecord    active or failed, and the epoch that fences it
//!   hongbao/boot/<node>                BootRecord    starts of a node, ever: part of every seal nonce
//!   hongbao/issuer/<build>/<node>/<boot epoch>       IssuerRecord  verifies the process's journal, written once
//!   hongbao/endorsed/<build>/<endorsement>           a node vouches for such a key: `keys/endorsement.rs`
//!   hongbao/payout/<build>, hongbao/payer[/<shard>]  mandates, and the payers' leases: crate `payment`
//!   hongbao/nodes                                    nodes that were added or removed: crate `admin`
//!   hongbao/journal, people, approval                who may do what, and who did: crate `admin`
//!   hongbao/claim/<build tag>/<slot>/<file>/<from>/<generation>            ClaimRecord   written once
//!   hongbao/claim/<build tag>/<slot>/<file>/<from>/<generation>/returned   ReturnRecord  written once
//! ```
//! A claim is the right to issue a range of one ticket file. Records that the owner returns can be claimed
//! again in the next generation. See `claims` for how claims and returns combine.
//!
//! Values are JSON objects with a `format` field, so that a person can read them with `hongbao kv get`.
//!
//! Invariant: every write is conditional on the epoch or revision that its writer saw.

mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use world::{Epoch, NodeId, UnixMs, ZoneId};

pub use self::zone::{ZoneRecord, ZoneState};
use crate::digest::Digest;
use crate::edition::Edition;
use crate::id::{BuildId, FileNo, Owner, SlotNo};
pub use crate::limits::CONTROL_FORMAT as FORMAT;
use crate::limits::{EVENT_FORMAT, SESSIONS_FORMAT};
use crate::sign::VerifyingKey;
pub use crate::steering::SlotWindow;
use crate::steering::Steering;

pub const EVENT_KEY: &str = "hongbao/event";
pub const RESOURCES_KEY: &str = "hongbao/resources";
pub const REVOKED_KEY: &str = "hongbao/revoked";
pub const SESSIONS_KEY: &str = "hongbao/sessions";
pub const NAME_KEY: &str = "hongbao/name-key";
pub const PAST_PREFIX: &str = "hongbao/past/";
pub const ENDED_PREFIX: &str = "hongbao/ended/";
pub const KEY_LIST_PREFIX: &str = "hongbao/keylist/";
pub const ZONE_PREFIX: &str = "hongbao/zone/";
pub const BOOT_PREFIX: &str = "hongbao/boot/";
pub const ISSUER_PREFIX: &str = "hongbao/issuer/";
pub const CLAIM_PREFIX: &str = "hongbao/claim/";
const RETURNED: &str = "/returned";

pub fn past_key(build: BuildId) -> String {
    format!("{PAST_PREFIX}{build}")
}

pub fn key_list_key(build: BuildId) -> String {
    format!("{KEY_LIST_PREFIX}{build}")
}

pub fn instant_key(edition: impl Into<Edition>) -> String {
    format!("hongbao/instant/{}", edition.into())
}

pub fn exposures_key(build: BuildId) -> String {
    format!("hongbao/exposures/{build}")
}

pub fn zone_key(zone: ZoneId) -> String {
    format!("{ZONE_PREFIX}{zone}")
}

pub fn boot_key(node: NodeId) -> String {
    format!("{BOOT_PREFIX}{node}")
}

pub fn issuers_prefix(build: BuildId) -> String {
    format!("{ISSUER_PREFIX}{build}/")
}

pub fn issuer_key(build: BuildId, issuer: Owner) -> String {
    format!("{}{}/{}", issuers_prefix(build), issuer.node, issuer.boot_epoch)
}

pub fn claims_prefix(build: BuildId) -> String {
    format!("{CLAIM_PREFIX}{:08x}/", u32::from_be_bytes(build.tag()))
}

pub fn slot_claims_prefix(build: BuildId, slot: SlotNo) -> String {
    format!("{}{:05}/", claims_prefix(build), slot.0)
}

pub fn file_claims_prefix(build: BuildId, slot: SlotNo, file: FileNo) -> String {
    format!("{}{:010}/", slot_claims_prefix(build, slot), file.0)
}

/// Returns the prefixes of the pages in which the claims of these files are read. A page is the claims of ten
/// files with consecutive numbers, so it may include other files.
pub fn claim_pages(build: BuildId, slot: SlotNo, files: impl IntoIterator<Item = FileNo>) -> Vec<String> {
    let tens: BTreeSet<u32> = files.into_iter().map(|file| file.0 / 10).collect();
    tens.into_iter().map(|ten| format!("{}{ten:09}", slot_claims_prefix(build, slot))).collect()
}

/// Identity of a range: its first record, and how often that record has been returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimPlace {
    pub slot: SlotNo,
    pub file: FileNo,
    pub from: u32,
    /// 0 for records that were never claimed; each return adds one.
    pub generation: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimKind {
    Claim,
    Return,
}

impl ClaimPlace {
    /// Returns the key of the place's claim. Keys sort by slot, file, first record and generation.
    pub fn key(&self, build: BuildId) -> String {
        let ClaimPlace { slot, file, from, generation } = self;
        format!("{}{from:010}/{generation:05}", file_claims_prefix(build, *slot, *file))
    }

    /// Returns the key under which the claim's owner returns the rest. Sorts right after [`Self::key`].
    pub fn return_key(&self, build: BuildId) -> String {
        format!("{}{RETURNED}", self.key(build))
    }

    /// Parses a claim or return key of `build`. Returns `None` unless the text is canonical.
    pub fn parse(build: BuildId, key: &str) -> Option<(ClaimPlace, ClaimKind)> {
        let mut parts = key.strip_prefix(&claims_prefix(build))?.split('/');
        let place = ClaimPlace {
            slot: SlotNo(parts.next()?.parse().ok()?),
            file: FileNo(parts.next()?.parse().ok()?),
            from: parts.next()?.parse().ok()?,
            generation: parts.next()?.parse().ok()?,
        };
        let kind = if key == place.key(build) { ClaimKind::Claim } else { ClaimKind::Return };
        (kind == ClaimKind::Claim || key == place.return_key(build)).then_some((place, kind))
    }
}

/// State of an event: which packets may be issued and opened.
///
/// ```text
///   open <--> paused            nothing is issued, everything can be opened
///     ^         |
///     v         v
///        closed -------> ended  refunds begin; there is no way back
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventState {
    Open,
    /// Nothing is issued until [`Steering::resumes_ms`]; packets may be opened.
    Paused,
    /// Nothing is issued; packets may be opened until [`EventRecord::opens_until_ms`].
    Closed,
    /// Nothing is issued or opened any more, ever; what is left goes back to the sponsors.
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    pub format: u32,
    pub event: String,
    /// The name for people. Empty in format 1.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub build: BuildId,
    pub scheme: String,
    /// IANA name of the zone in whose time people read it; empty for UTC.
    #[serde(default)]
    pub timezone: String,
    pub state: EventState,
    pub slots: Vec<SlotWindow>,
    /// A sealed ticket may be opened until this long after its slot ended.
    pub open_grace_ms: u64,
    /// Last moment at which a closed event's packets may be opened. Absent in every other state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens_until_ms: Option<UnixMs>,
    /// BLAKE3 of the manifest in force: no other build directory may move this event's money.
    pub manifest: Digest,
    pub signer: VerifyingKey,
    #[serde(default)]
    pub steering: Steering,
}

impl EventState {
    pub fn name(self) -> &'static str {
        ["open", "paused", "closed", "ended"][self as usize]
    }
}

impl EventRecord {
    /// Returns the event's name, or else its id.
    pub fn title(&self) -> &str {
        if self.name.is_empty() { &self.event } else { &self.name }
    }

    /// Returns the edition of the build that is in force.
    pub fn edition(&self) -> Edition {
        Edition { build: self.build, amendment: self.steering.amendments.last().map(|it| it.id) }
    }

    /// Returns true if the event comes from `hongbao migrate`, so that only its books are left to close.
    pub fn is_migrated(&self) -> bool {
        self.steering.migrated_ms.is_some()
    }

    /// Returns the state at `now`, taking into account that a pause may have expired.
    pub fn state_at(&self, now: UnixMs) -> EventState {
        let has_resumed = self.steering.resumes_ms.is_some_and(|at_ms| at_ms <= now);
        if self.state == EventState::Paused && has_resumed { EventState::Open } else { self.state }
    }

    /// Returns true if the state at `now` allows claims and issues. A slot must be running as well.
    pub fn issues(&self, now: UnixMs) -> bool {
        self.state_at(now) == EventState::Open
    }

    /// Returns the slot that contains `now`, whether or not packets are being issued.
    pub fn running(&self, now: UnixMs) -> Option<&SlotWindow> {
        self.slots.iter().find(|window| window.start_ms <= now && now < window.end_ms)
    }

    /// Returns true if users may hold packets of `slot` at `now`.
    ///
    /// Every slot of a closed event counts as begun, because its remaining slots never start and refunds wait
    /// for the queue. So does a missed slot that is scheduled to run again.
    pub fn has_begun(&self, slot: SlotNo, now: UnixMs) -> bool {
        matches!(self.state, EventState::Closed | EventState::Ended)
            || self.steering.due.iter().any(|due| due.slot == slot)
            || self.slots.iter().any(|window| window.slot == slot && window.start_ms <= now)
    }

    /// Returns true if no node can have issued a packet, even one whose clock is a little ahead.
    pub fn is_still_to_come(&self, now: UnixMs) -> bool {
        const CLOCKS_DIFFER_MAX: std::time::Duration = std::time::Duration::from_secs(5);
        let latest = now.plus(CLOCKS_DIFFER_MAX);
        self.slots.iter().all(|window| !self.has_begun(window.slot, latest))
    }

    /// Returns true if claims and returns of `slot` may be lost, so that the others do not say who has issued
    /// a packet. That is so if the slot had begun when the cluster was restored.
    pub fn may_lack_claims(&self, slot: SlotNo) -> bool {
        let began =
            |restored| self.slots.iter().any(|window| window.slot == slot && window.start_ms <= restored);
        self.steering.restored_ms.is_some_and(began)
    }

    /// Returns the last moment at which tickets of `window` can be opened. This time never moves earlier.
    pub fn tickets_end(&self, window: &SlotWindow) -> UnixMs {
        let former = self.steering.former_ends.iter().find(|former| former.slot == window.slot);
        let end_ms = former.map_or(window.end_ms, |former| former.end_ms.max(window.end_ms));
        UnixMs(end_ms.0.saturating_add(self.open_grace_ms))
    }

    pub fn last_ticket_ends(&self) -> UnixMs {
        self.slots.iter().map(|window| self.tickets_end(window)).max().unwrap_or(UnixMs(self.open_grace_ms))
    }

    /// Returns true if an open may be acknowledged at `now`. Each ticket also has its own expiry.
    pub fn accepts_opens(&self, now: UnixMs) -> bool {
        match self.state {
            EventState::Open | EventState::Paused => true,
            EventState::Closed => self.opens_until_ms.is_some_and(|until_ms| now <= until_ms),
            EventState::Ended => false,
        }
    }
}

/// Evidence that a build's instant amounts are loaded and verified in the data groups. Activation reads this
/// record instead of loading them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstantRecord {
    pub format: u32,
    pub count: u64,
    pub digest: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposureRecord {
    pub format: u32,
    /// By page and node: the exposures shown so far, plus the few that the node may show before its next
    /// write.
    pub pages: BTreeMap<String, BTreeMap<NodeId, u64>>,
}

impl Default for ExposureRecord {
    fn default() -> ExposureRecord {
        ExposureRecord { format: FORMAT, pages: BTreeMap::new() }
    }
}

impl ExposureRecord {
    pub fn total(&self, page: &str) -> u64 {
        let nodes = self.pages.get(page).into_iter().flat_map(BTreeMap::values);
        nodes.fold(0, |sum: u64, shown| sum.saturating_add(*shown))
    }
}

/// Revoked certificates that have not expired yet, by digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedRecord {
    pub format: u32,
    pub certificates: BTreeMap<Digest, Revocation>,
}

impl Default for RevokedRecord {
    fn default() -> RevokedRecord {
        RevokedRecord { format: FORMAT, certificates: BTreeMap::new() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// Holder of the certificate.
    pub name: String,
    pub reason: String,
    /// Person who has revoked it.
    #[serde(default)]
    pub by: String,
    pub at_ms: UnixMs,
    /// Expiry of the certificate. After that, nobody trusts it anyway.
    pub expires_ms: UnixMs,
}

/// State of a zone: only an active one claims records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootRecord {
    pub format: u32,
    /// Raised at every start, before anything is claimed or sealed.
    pub boot_epoch: u32,
}

/// Public key that verifies the journal of one process. The private key never leaves the process's memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerRecord {
    pub format: u32,
    pub key: VerifyingKey,
}

/// Right to issue the records from the claim's place up to `to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimRecord {
    pub format: u32,
    pub node: NodeId,
    /// Boot epoch of the process that issues them. No other process of the node may.
    pub boot_epoch: u32,
    pub zone_epoch: Epoch,
    pub to: u32,
    /// Unissued records that the owner holds, including this claim. A crash skips at most this many.
    pub held: u32,
    pub at_ms: UnixMs,
    /// Records of stopped sponsors that the owner has passed over in this slot so far.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub withheld: u64,
}

/// Records that the owner of a claim did not issue and never will.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReturnRecord {
    pub format: u32,
    pub first: u32,
    pub at_ms: UnixMs,
    /// The same count as in [`ClaimRecord`], at the time of the return.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub withheld: u64,
}

/// Returns true for a count that records leave out, so that earlier versions store the same bytes.
pub fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value of {key} cannot be read: {reason}")]
pub struct ControlError {
    key: String,
    reason: String,
}

pub fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    serde_json::to_vec(record).expect("a control record is always valid JSON")
}

pub fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, ControlError> {
    let newest = if key == SESSIONS_KEY { SESSIONS_FORMAT } else { FORMAT };
    let newest = if key == EVENT_KEY || key.starts_with(PAST_PREFIX) { EVENT_FORMAT } else { newest };
    from_json(bytes, FORMAT..=newest).map_err(|reason| ControlError { key: key.to_owned(), reason })
}

pub(crate) fn from_json<T: DeserializeOwned>(bytes: &[u8], known: RangeInclusive<u32>) -> Result<T, String> {
    #[derive(Deserialize)]
    struct Head {
        format: u32,
    }
    let Head { format } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if !known.contains(&format) {
        let expected = known.map(|format| format.to_string()).collect::<Vec<_>>().join(" and ");
        let hint = "use the version of hongbao that wrote it";
        return Err(format!("its format is {format}, but this program reads {expected}: {hint}"));
    }
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BUILD: BuildId = BuildId([0x5a; 16]);

    fn place(slot: u16, file: u32, from: u32, generation: u16) -> ClaimPlace {
        ClaimPlace { slot: SlotNo(slot), file: FileNo(file), from, generation }
    }

    #[test]
    fn what_is_no_record_of_this_format_is_refused_with_the_key() {
        let cases: [(&[u8], &str); 6] = [
            (b"", "EOF"),
            (b"{}", "missing field `format`"),
            (b"[]", "invalid length"),
            (b"\xff", "expected value"),
            (br#"{"format":1}"#, "missing field `boot_epoch`"),
            (br#"{"format":2,"boot_epoch":1}"#, "its format is 2"),
        ];
        for (bytes, reason) in cases {
            let error = decode::<BootRecord>("hongbao/boot/a1", bytes).expect_err(reason).to_string();
            assert!(error.contains("hongbao/boot/a1"), "{error}");
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_key_that_is_not_canonical_names_no_claim() {
        let key = place(3, 17, 40, 1).key(BUILD);
        assert_eq!(key, "hongbao/claim/5a5a5a5a/00003/0000000017/0000000040/00001");
        for wrong in [
            "hongbao/claim/5a5a5a5a/3/17/40/1".to_owned(),
            key.replace("/00003/", "/+0003/"),
            key.replace("5a5a5a5a", "5b5a5a5a"),
            format!("{key}/"),
            format!("{key}/return"),
            format!("{key}/returned/"),
            String::new(),
        ] {
            assert_eq!(ClaimPlace::parse(BUILD, &wrong), None, "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn keys_read_back_and_sort_like_their_places(
            one: (u16, u32, u32, u16), other: (u16, u32, u32, u16),
        ) {
            let place = |(slot, file, from, generation)| place(slot, file, from, generation);
            let one = place(one);
            let other = place(other);
            let key = one.key(BUILD);
            let returned = one.return_key(BUILD);
            prop_assert_eq!(ClaimPlace::parse(BUILD, &key), Some((one, ClaimKind::Claim)));
            prop_assert_eq!(ClaimPlace::parse(BUILD, &returned), Some((one, ClaimKind::Return)));
            prop_assert_eq!(key.cmp(&other.key(BUILD)), one.cmp(&other));
            prop_assert!(key < returned);
            if one < other {
                prop_assert!(returned < other.key(BUILD));
            }
        }
    }
}
