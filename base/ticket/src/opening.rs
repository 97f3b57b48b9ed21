//! The opening: an opened packet on its way through the queue to the ledger.
//!
//! ```text
//!   off len field
//!     0   2  format    u16   2; 3 for a user with a name
//!     2  12  packet          build tag u32 | batch u16 | serial u48
//!    14   8  user      u64
//!    22   8  amount    u64   fen
//!    30   2  slot      u16
//!    32   4  file      u32
//!    36   4  index     u32
//!    40   2  key       u16
//!    42  26  record          as it stood in the file: the settler opens it again
//!    68   8  issued    u64   ms
//!    76   8  opened    u64   ms
//!    84   2  node      u16   who issued it
//!    86  12  proof           of the issue, for settlement; with the packet it is queue key and dedup id
//!    98      name            in format 3 only: 1 to 128 bytes of UTF-8
//! ```
//! Numbers are big-endian.
//!
//! Invariant: the packet id, the key and the record all describe the same packet, in memory and in bytes.

use world::{NodeId, UnixMs};

use crate::id::{FileNo, KeyId, PACKET_ID_LEN, PacketId, SlotNo, UserId};
use crate::limits::{PROOF_LEN, RECORD_LEN};
use crate::money::Fen;
use crate::record::{AMOUNT_FEN_MAX, Position, Record};
use crate::user::{User, UserName};

pub use crate::limits::OPENING_LEN;

const OPENING_FORMAT: u16 = 2;
pub const NAMED_OPENING_FORMAT: u16 = 3;

const _: () =
    assert!(2 + PACKET_ID_LEN + 8 + 8 + 2 + 4 + 4 + 2 + RECORD_LEN + 8 + 8 + 2 + PROOF_LEN == OPENING_LEN);

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Opening {
    pub packet: PacketId,
    pub user: UserId,
    /// The name that the user's number was derived from, as the opener reports it.
    pub name: Option<UserName>,
    pub amount: Fen,
    pub slot: SlotNo,
    pub file: FileNo,
    pub index: u32,
    pub key: KeyId,
    pub record: Record,
    /// Time of the issue, by the issuing node's clock.
    pub issued_ms: UnixMs,
    /// Time of the open, by the opener's clock.
    pub opened_ms: UnixMs,
    pub node: NodeId,
    pub proof: [u8; PROOF_LEN],
}

/// Omits the proof. It identifies the opening in the queue, so anyone who knew it could enqueue another
/// message in its place.
impl std::fmt::Debug for Opening {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Opening { packet, user, amount, key, node, .. } = self;
        write!(f, "Opening({packet} for {user}, {amount} yuan, key {key}, {:?}, by {node})", self.position())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OpeningError(String);

fn refused<T>(reason: impl Into<String>) -> Result<T, OpeningError> {
    Err(OpeningError(reason.into()))
}

impl Opening {
    pub fn owner(&self) -> User {
        User { id: self.user, name: self.name }
    }

    pub fn position(&self) -> Position {
        Position { slot: self.slot, file: self.file, index: self.index }
    }

    fn validate(self) -> Result<Opening, OpeningError> {
        if self.amount.is_zero() || self.amount.get() > AMOUNT_FEN_MAX {
            let amount = self.amount;
            return refused(format!(
                "the opening's amount of {amount} yuan is outside the range of a packet"
            ));
        }
        let named = (self.packet.batch, self.packet.serial, self.key);
        if named != (self.record.batch(), self.record.serial(), self.record.key_id()) {
            return refused("the opening's packet id or key does not match its record");
        }
        Ok(self)
    }

    /// Encodes the opening. Panics if its fields are inconsistent: the opener takes them all from one record.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.validate().is_ok(), "an opening that contradicts itself: {self:?}");
        let mut bytes = [0u8; OPENING_LEN];
        let format = if self.name.is_some() { NAMED_OPENING_FORMAT } else { OPENING_FORMAT };
        bytes[..2].copy_from_slice(&format.to_be_bytes());
        bytes[2..14].copy_from_slice(&self.packet.to_bytes());
        bytes[14..22].copy_from_slice(&self.user.0.to_be_bytes());
        bytes[22..30].copy_from_slice(&self.amount.get().to_be_bytes());
        bytes[30..32].copy_from_slice(&self.slot.0.to_be_bytes());
        bytes[32..36].copy_from_slice(&self.file.0.to_be_bytes());
        bytes[36..40].copy_from_slice(&self.index.to_be_bytes());
        bytes[40..42].copy_from_slice(&self.key.0.to_be_bytes());
        bytes[42..68].copy_from_slice(self.record.as_bytes());
        bytes[68..76].copy_from_slice(&self.issued_ms.0.to_be_bytes());
        bytes[76..84].copy_from_slice(&self.opened_ms.0.to_be_bytes());
        bytes[84..86].copy_from_slice(&self.node.as_u16().to_be_bytes());
        bytes[86..].copy_from_slice(&self.proof);
        [&bytes[..], self.name.as_ref().map_or(&[][..], UserName::as_bytes)].concat()
    }

    /// Decodes the output of [`Opening::encode`], and rejects anything else.
    pub fn decode(bytes: &[u8]) -> Result<Opening, OpeningError> {
        let len = bytes.len();
        let wrong_length = || refused(format!("an opening has {OPENING_LEN} bytes, but this one has {len}"));
        let Some((bytes, name)) = bytes.split_first_chunk::<OPENING_LEN>() else { return wrong_length() };
        let u16_at = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let u32_at = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let u64_at = |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let name = match u16_at(0) {
            OPENING_FORMAT if name.is_empty() => None,
            OPENING_FORMAT => return wrong_length(),
            NAMED_OPENING_FORMAT => match UserName::from_bytes(name) {
                None => return refused("the opening's user has no valid name"),
                name => name,
            },
            format => {
                let known = format!("{OPENING_FORMAT} and {NAMED_OPENING_FORMAT}");
                return refused(format!("the opening has format {format}, but this program reads {known}"));
            }
        };
        let Some(node) = NodeId::from_u16(u16_at(84)) else { return refused("the opening names no node") };
        let opening = Opening {
            packet: PacketId::from_bytes(bytes[2..14].try_into().expect("twelve bytes")),
            user: UserId(u64_at(14)),
            name,
            amount: Fen::new(u64_at(22)),
            slot: SlotNo(u16_at(30)),
            file: FileNo(u32_at(32)),
            index: u32_at(36),
            key: KeyId(u16_at(40)),
            record: Record(bytes[42..68].try_into().expect("26 bytes")),
            issued_ms: UnixMs(u64_at(68)),
            opened_ms: UnixMs(u64_at(76)),
            node,
            proof: bytes[86..].try_into().expect("twelve bytes"),
        };
        opening.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{BatchId, BuildId, SERIAL_MAX};
    use proptest::prelude::*;

    fn opening(record: [u8; RECORD_LEN], build: [u8; 16], amount: u64, rest: [u64; 3]) -> Opening {
        let [user, issued, opened] = rest;
        let record = Record(record);
        let user = UserId(user);
        let amount = Fen::new(amount);
        let packet = record.packet_id(BuildId(build));
        let key = record.key_id();
        let slot = SlotNo((issued >> 48) as u16);
        let file = FileNo((issued & 0xffff_ffff) as u32);
        let index = (opened >> 32) as u32;
        let node = "b2".parse().expect("a node");
        let issued_ms = UnixMs(issued);
        let opened_ms = UnixMs(opened);
        let proof = [build[0]; PROOF_LEN];
        Opening {
            packet,
            user,
            name: None,
            amount,
            slot,
            file,
            index,
            key,
            record,
            issued_ms,
            opened_ms,
            node,
            proof,
        }
    }

    fn sample() -> Opening {
        opening([0x3c; RECORD_LEN], [0x7e; 16], 1_234, [42, 1_454_850_000_000, 1_454_850_001_000])
    }

    #[test]
    fn what_encode_would_not_write_is_refused() {
        let bytes = sample().encode();
        for len in (0..OPENING_LEN).chain([OPENING_LEN + 1]) {
            let mut other = bytes.to_vec();
            other.resize(len, 0);
            let error = Opening::decode(&other).expect_err("another length").to_string();
            assert_eq!(error, format!("an opening has 98 bytes, but this one has {len}"));
        }
        let cases: [(usize, &[u8], &str); 8] = [
            (0, &[0, 1], "has format 1"),
            (22, &[0; 8], "amount of 0.00 yuan"),
            (26, &[1, 0, 0, 0], "amount of 167772.16 yuan"),
            (84, &[0, 0], "names no node"),
            (6, &[0], "does not match its record"),
            (13, &[0], "does not match its record"),
            (40, &[0], "does not match its record"),
            (42, &[0], "does not match its record"),
        ];
        for (at, value, expected) in cases {
            let mut other = bytes.clone();
            other[at..at + value.len()].copy_from_slice(value);
            let error = Opening::decode(&other).expect_err(expected).to_string();
            assert!(error.contains(expected), "byte {at}: {error}");
        }
    }

    #[test]
    fn a_name_follows_the_fields_of_format_2() {
        let named = Opening { name: UserName::from_bytes("福a".as_bytes()), ..sample() };
        let bytes = [&[0, 3][..], &sample().encode()[2..], b"\xe7\xa6\x8fa"].concat();
        assert_eq!(named.encode(), bytes);
        assert_eq!(Opening::decode(&bytes), Ok(named));
    }

    #[test]
    fn format_3_without_a_valid_name_is_refused() {
        for name in [&b""[..], b"42", b"\xff", &[b'x'; 129]] {
            let bytes = [&[0, 3][..], &sample().encode()[2..], name].concat();
            assert!(Opening::decode(&bytes).is_err(), "{name:?}");
        }
    }

    #[test]
    fn debug_shows_no_proof() {
        assert_eq!(format!("{:?}", sample()), format!("{:?}", Opening { proof: [1; PROOF_LEN], ..sample() }));
    }

    #[test]
    #[should_panic(expected = "contradicts itself")]
    fn an_opening_that_contradicts_its_record_is_not_written() {
        let mut opening = sample();
        opening.packet.batch = BatchId(opening.packet.batch.0 ^ 1);
        let _ = opening.encode();
    }

    proptest! {
        #[test]
        fn every_opening_reads_back(
            record: [u8; RECORD_LEN], build: [u8; 16], amount in 1..=AMOUNT_FEN_MAX, rest: [u64; 3],
        ) {
            let opening = opening(record, build, amount, rest);
            prop_assert!(opening.packet.serial <= SERIAL_MAX);
            prop_assert_eq!(Opening::decode(&opening.encode()), Ok(opening));
        }
    }
}
