//! The record: one packet in 26 bytes, as stored in a ticket file.
//!
//! ```text
//!   off len field
//!     0   2  key id     u16   clear; chooses the data key
//!     2   2  batch      u16   clear; whose money
//!     4   6  serial     u48   clear; unique within the build
//!    10   4  secret           encrypted: amount u24 (fen) | flags u8
//!    14  12  tag              96-bit tag of AES-256-GCM
//!
//!   nonce = build tag u32 | batch u16 | serial u48      never stored; equals the packet id
//!   AAD   = domain (6) | slot u16 | file u32 | index u32   its position, outside which it does not open
//!   key   = HKDF-SHA256(ikm = build secret, salt = build id, info = domain | key id u16)
//!
//!   flags: bits 0-1 kind (0 logo, 1 picture, 2 video), bit 7 credited at once, the rest zero
//! ```
//! Numbers are big-endian. The ids are readable in the file but cannot be altered; the amount is readable only with
//! the data key. Records are sealed by [`crate::mint`] and opened by [`crate::open`].
//!
//! Invariant: two records of one build never share a nonce, because serials are unique within it.

use serde::{Deserialize, Serialize};
use world::UnixMs;

use crate::id::{BatchId, BuildId, FileNo, KeyId, PacketId, SlotNo};
pub use crate::limits::{AMOUNT_FEN_MAX, RECORD_LEN};
use crate::text::TextError;

/// One packet as bytes. Do not trust its content until it has been opened.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Record(pub [u8; RECORD_LEN]);

impl Record {
    #[inline]
    pub fn key_id(&self) -> KeyId {
        KeyId(u16::from_be_bytes([self.0[0], self.0[1]]))
    }

    #[inline]
    pub fn batch(&self) -> BatchId {
        BatchId(u16::from_be_bytes([self.0[2], self.0[3]]))
    }

    #[inline]
    pub fn serial(&self) -> u64 {
        let [_, _, _, _, s0, s1, s2, s3, s4, s5, ..] = self.0;
        u64::from_be_bytes([0, 0, s0, s1, s2, s3, s4, s5])
    }

    /// Returns the packet it claims to be, if it is of this build.
    #[inline]
    pub fn packet_id(&self, build: BuildId) -> PacketId {
        PacketId { build_tag: build.tag(), batch: self.batch(), serial: self.serial() }
    }

    pub fn as_bytes(&self) -> &[u8; RECORD_LEN] {
        &self.0
    }
}

impl std::fmt::Debug for Record {
    /// The clear part only: a log line must not hold what could be opened elsewhere.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Record(key {}, batch {}, serial {:012x})", self.key_id(), self.batch(), self.serial())
    }
}

/// Position of a record in its build's files. The record's tag covers it, so a moved record does not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub slot: SlotNo,
    pub file: FileNo,
    pub index: u32,
}

/// Content of a ticket: the record, its place in the files and the time of the issue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Issue {
    pub record: Record,
    pub slot: SlotNo,
    pub file: FileNo,
    pub index: u32,
    pub issued_ms: UnixMs,
}

impl Issue {
    pub fn position(&self) -> Position {
        Position { slot: self.slot, file: self.file, index: self.index }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Kind {
    Logo = 0,
    Picture = 1,
    Video = 2,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        ["logo", "picture", "video"][self as usize]
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

impl std::str::FromStr for Kind {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Kind, TextError> {
        let kind = KINDS.into_iter().find(|kind| kind.as_str() == text);
        kind.ok_or_else(|| TextError::new(text, "kind of packet: write logo, picture or video"))
    }
}

/// By their numbers.
const KINDS: [Kind; 3] = [Kind::Logo, Kind::Picture, Kind::Video];
const INSTANT_BIT: u8 = 0b1000_0000;

/// Part of a record that is encrypted beside its amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Flags {
    kind: Kind,
    instant: bool,
}

impl Flags {
    /// Returns the flags of a packet of this kind; `instant` when it is credited as it settles.
    pub const fn new(kind: Kind, instant: bool) -> Flags {
        Flags { kind, instant }
    }

    /// Reads the persisted byte; `None` when it has no meaning.
    pub fn from_bits(bits: u8) -> Option<Flags> {
        let kind = *KINDS.get(usize::from(bits & !INSTANT_BIT))?;
        Some(Flags { kind, instant: bits & INSTANT_BIT != 0 })
    }

    pub const fn bits(self) -> u8 {
        self.kind as u8 | if self.instant { INSTANT_BIT } else { 0 }
    }

    pub const fn kind(self) -> Kind {
        self.kind
    }

    /// Returns true if the packet is credited as it settles, without waiting for reconcile.
    pub const fn instant(self) -> bool {
        self.instant
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_byte_without_meaning_is_refused() {
        let good: Vec<u8> = (0..=u8::MAX).filter(|bits| Flags::from_bits(*bits).is_some()).collect();
        assert_eq!(good, [0, 1, 2, 0x80, 0x81, 0x82]);
        for kind in KINDS {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
    }

    #[test]
    fn a_record_in_a_log_shows_nothing_secret() {
        let shown = format!("{:?}", Record([0x55; RECORD_LEN]));
        assert_eq!(shown, "Record(key 21845, batch 21845, serial 555555555555)");
    }
}
