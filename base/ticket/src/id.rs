//! Identifiers of the things in an event. They appear in files, seals, rows and messages, so their widths are
//! frozen.
//!
//! Invariant: a [`PacketId`] identifies one packet forever. Its build tag, batch and serial are exactly the
//! AES-GCM nonce of the record, so two packets with one id cannot exist under one key.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use world::NodeId;

use crate::text::{TextError, hex_text};

macro_rules! numbers {
    ($($(#[$doc:meta])* $name:ident: $raw:ty;)+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $raw);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    )+};
}

numbers! {
    /// A sponsor's order: the `batch_id` column of the budget.
    BatchId: u16;
    /// A time window of the event: its place in the script, from 0. An amendment adds higher numbers.
    SlotNo: u16;
    /// A ticket file: numbered from 0, and unique within an edition and all that it follows from.
    FileNo: u32;
    /// A data key of the build, from 1.
    KeyId: u16;
    /// A user's number: the login service's own, or one that is derived from a name (`user`).
    UserId: u64;
}

/// The largest serial: they are 48 bits wide.
pub const SERIAL_MAX: u64 = (1 << 48) - 1;

/// One run of `plan build`: 16 bytes, shown as 32 hex digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BuildId(pub [u8; 16]);

impl BuildId {
    /// Returns the first four bytes, which are used in nonces and packet ids.
    pub fn tag(self) -> [u8; 4] {
        let [a, b, c, d, ..] = self.0;
        [a, b, c, d]
    }
}

/// One process of an access node: the node and its boot epoch, which counts the node's starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub node: NodeId,
    pub boot_epoch: u32,
}

/// An eight-byte hash of an event's id. File headers contain it, and seals authenticate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventTag(pub [u8; 8]);

impl EventTag {
    /// Returns the tag of the event with this id: the first bytes of BLAKE3 in its key derivation mode.
    pub fn of(event: &str) -> EventTag {
        let [a, b, c, d, e, f, g, h, ..] = blake3::derive_key("hongbao 2026 event tag", event.as_bytes());
        EventTag([a, b, c, d, e, f, g, h])
    }
}

/// One packet: build tag, batch, serial. Shown as `0a1b2c3d-12-00000000002a`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PacketId {
    pub build_tag: [u8; 4],
    pub batch: BatchId,
    /// Unique within the build; at most [`SERIAL_MAX`].
    pub serial: u64,
}

pub const PACKET_ID_LEN: usize = 12;

impl PacketId {
    /// Returns the binary form, which is also the nonce of the packet's record.
    pub fn to_bytes(self) -> [u8; PACKET_ID_LEN] {
        assert!(self.serial <= SERIAL_MAX, "serial {} is wider than 48 bits", self.serial);
        let mut bytes = [0u8; PACKET_ID_LEN];
        bytes[..4].copy_from_slice(&self.build_tag);
        bytes[4..6].copy_from_slice(&self.batch.0.to_be_bytes());
        bytes[6..].copy_from_slice(&self.serial.to_be_bytes()[2..]);
        bytes
    }

    pub fn from_bytes(bytes: [u8; PACKET_ID_LEN]) -> PacketId {
        let [t0, t1, t2, t3, b0, b1, s @ ..] = bytes;
        let [s0, s1, s2, s3, s4, s5] = s;
        PacketId {
            build_tag: [t0, t1, t2, t3],
            batch: BatchId(u16::from_be_bytes([b0, b1])),
            serial: u64::from_be_bytes([0, 0, s0, s1, s2, s3, s4, s5]),
        }
    }
}

impl fmt::Display for PacketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tag = u32::from_be_bytes(self.build_tag);
        write!(f, "{tag:08x}-{}-{:012x}", self.batch, self.serial)
    }
}

impl FromStr for PacketId {
    type Err = TextError;

    fn from_str(text: &str) -> Result<PacketId, TextError> {
        let parse = || -> Option<PacketId> {
            let mut parts = text.split('-');
            let tag = parts.next()?;
            let batch = parts.next()?;
            let serial = parts.next()?;
            if parts.next().is_some() || tag.len() != 8 || serial.len() != 12 {
                return None;
            }
            let packet = PacketId {
                build_tag: u32::from_str_radix(tag, 16).ok()?.to_be_bytes(),
                batch: BatchId(batch.parse().ok()?),
                serial: u64::from_str_radix(serial, 16).ok()?,
            };
            // Only the canonical text names a packet: no signs, no capitals, no leading zeros.
            (packet.to_string() == text).then_some(packet)
        };
        parse().ok_or_else(|| TextError::new(text, "packet id"))
    }
}

world::serde_text!(PacketId);
hex_text!(BuildId, "build id");

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_the_canonical_text_is_a_packet_id() {
        let id = PacketId { build_tag: [0x0a, 0x1b, 0x2c, 0x3d], batch: BatchId(12), serial: 42 };
        assert_eq!("0a1b2c3d-12-00000000002a".parse(), Ok(id));
        for text in [
            "",
            "0a1b2c3d-12-2a",
            "0A1b2c3d-12-00000000002a",
            "0a1b2c3d-012-00000000002a",
            "0a1b2c3d-12-00000000002a-",
            "+a1b2c3d-12-00000000002a",
        ] {
            assert!(text.parse::<PacketId>().is_err(), "{text:?} was accepted");
        }
    }

    proptest! {
        #[test]
        fn every_packet_id_reads_back_and_sorts_like_its_bytes(
            build_tag: [u8; 4], batch: u16, serial in 0..=SERIAL_MAX, other in 0..=SERIAL_MAX,
        ) {
            let id = PacketId { build_tag, batch: BatchId(batch), serial };
            prop_assert_eq!(PacketId::from_bytes(id.to_bytes()), id);
            prop_assert_eq!(id.to_string().parse(), Ok(id));
            let other = PacketId { serial: other, ..id };
            prop_assert_eq!(id.cmp(&other), id.to_bytes().cmp(&other.to_bytes()));
        }
    }
}
