//! The packet row: the one place that says what became of a packet.
//!
//! ```text
//!   off len
//!     0   1  format id: 1; 2 for a user with a name
//!     1   1  state: 1 pending, 2 credited, 3 rejected
//!     2   1  reason, 0 unless rejected
//!     3   8  user
//!    11   8  amount, fen
//!    19   2  slot
//!    21   4  file
//!    25   4  index within the file
//!    29   2  key id
//!    31   2  node that issued it
//!    33   8  issued, unix ms
//!    41   8  opened, unix ms
//!    49      name, in format 2 only: 1 to 128 bytes of UTF-8
//! ```
//! The packet id is the row's key and not repeated. A redelivered opening gives the same bytes.
//!
//! ```text
//!   (absent) --> Pending --> Credited
//!       |           '-----> Rejected (not in the plan, or not issued to this user)
//!       |--> Credited                   (in the instant set)
//!       '--> Rejected                   (key revoked or unlisted, batch refunded)
//! ```
//! Invariant: a row never changes its user, amount or position, and never leaves Credited or Rejected. A
//! rejected row may be replaced by the row of the packet's owner (`books.rs`).

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use ticket::id::{FileNo, KeyId, PacketId, SlotNo, UserId};
use ticket::keys::KeyRefusal;
use ticket::money::Fen;
use ticket::opening::Opening;
use ticket::record::Record;
use ticket::user::{Login, User, UserName};
use world::{NodeId, UnixMs};

const FORMAT: u8 = 1;
pub const NAMED_FORMAT: u8 = 2;
const ROW_LEN: usize = 49;

/// Reason why an opening was rejected. The numbers are stored and frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum Reason {
    /// Only in migrated books, like the next. Today the queue refuses such an open.
    OverEventLimit = 1,
    OverSponsorLimit = 2,
    KeyRevoked = 3,
    KeyUnlisted = 4,
    /// Settled after the refund had begun.
    Closed = 5,
    Duplicate = 6,
    /// The record was not made with the build's keys.
    Forged = 7,
    /// The opening contradicts its record.
    Altered = 8,
    Refused = 9,
    NotInPlan = 10,
    /// The proof of issue is invalid, or a journal shows that the packet was not issued to this user.
    NotIssued = 11,
    /// The node that gave the proof had not claimed the record.
    NotClaimed = 12,
    /// It was a dead letter, and treasurers purged it.
    Purged = 13,
}

impl From<KeyRefusal> for Reason {
    fn from(refusal: KeyRefusal) -> Reason {
        match refusal {
            KeyRefusal::Revoked => Reason::KeyRevoked,
            KeyRefusal::NotWhitelisted => Reason::KeyUnlisted,
        }
    }
}

impl Reason {
    /// The names in reports and counters: frozen.
    pub(crate) const NAMES: [(Reason, &'static str); 13] = [
        (Reason::OverEventLimit, "over_event_limit"),
        (Reason::OverSponsorLimit, "over_sponsor_limit"),
        (Reason::KeyRevoked, "key_revoked"),
        (Reason::KeyUnlisted, "key_unlisted"),
        (Reason::Closed, "closed"),
        (Reason::Duplicate, "duplicate"),
        (Reason::Forged, "forged"),
        (Reason::Altered, "altered"),
        (Reason::Refused, "refused"),
        (Reason::NotInPlan, "not_in_plan"),
        (Reason::NotIssued, "not_issued"),
        (Reason::NotClaimed, "not_claimed"),
        (Reason::Purged, "purged"),
    ];

    /// Returns true if an honest user's opening is never rejected for this reason.
    pub(crate) fn is_suspicious(self) -> bool {
        use Reason::{Closed, KeyRevoked, KeyUnlisted, Purged, Refused};
        !matches!(self, KeyRevoked | KeyUnlisted | Closed | Refused | Purged) && !self.is_retired()
    }

    /// Returns true if no command may give this reason.
    pub(crate) fn is_retired(self) -> bool {
        matches!(self, Reason::OverEventLimit | Reason::OverSponsorLimit)
    }

    pub fn code(self) -> &'static str {
        let known = Reason::NAMES.iter().find(|(reason, _)| *reason == self);
        let (_, name) = known.expect("every reason has a name");
        name
    }

    pub(crate) fn from_u8(number: u8) -> Option<Reason> {
        Reason::NAMES.into_iter().find(|(reason, _)| *reason as u8 == number).map(|(reason, _)| reason)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowState {
    /// Opened, and not credited yet; reconcile will compare it with the plan.
    Pending,
    Credited,
    /// Earned nothing; the money stays with the batch.
    Rejected(Reason),
}

impl fmt::Display for RowState {
    /// Writes `pending`, `credited` or, with the reason, `rejected (key_revoked)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RowState::Rejected(reason) => write!(f, "{} ({})", self.name(), reason.code()),
            RowState::Pending | RowState::Credited => f.write_str(self.name()),
        }
    }
}

impl RowState {
    pub fn name(self) -> &'static str {
        match self {
            RowState::Pending => "pending",
            RowState::Credited => "credited",
            RowState::Rejected(_) => "rejected",
        }
    }

    pub(crate) fn accepted(self) -> bool {
        !matches!(self, RowState::Rejected(_))
    }

    /// Returns the state and the reason as a row stores them.
    pub(crate) fn to_bytes(self) -> [u8; 2] {
        match self {
            RowState::Pending => [1, 0],
            RowState::Credited => [2, 0],
            RowState::Rejected(reason) => [3, reason as u8],
        }
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<RowState> {
        match bytes {
            [1, 0] => Some(RowState::Pending),
            [2, 0] => Some(RowState::Credited),
            [3, reason] => Reason::from_u8(*reason).map(RowState::Rejected),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub packet: PacketId,
    pub user: UserId,
    /// Name that the user's number was derived from. The money belongs to this name.
    #[serde(skip)]
    pub name: Option<UserName>,
    pub amount: Fen,
    pub slot: SlotNo,
    pub file: FileNo,
    pub index: u32,
    pub key: KeyId,
    pub node: NodeId,
    pub state: RowState,
    pub issued_ms: UnixMs,
    pub opened_ms: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stored {what} of {of} cannot be read: {reason}")]
pub struct StoredError {
    what: &'static str,
    of: String,
    reason: &'static str,
}

impl StoredError {
    pub(crate) fn new(what: &'static str, of: impl ToString, reason: &'static str) -> StoredError {
        StoredError { what, of: of.to_string(), reason }
    }
}

impl Row {
    pub fn owner(&self) -> User {
        User { id: self.user, name: self.name }
    }

    /// Returns the user id as the login service writes it.
    pub fn login(&self) -> Login {
        self.owner().login()
    }

    pub(crate) fn of(opening: &Opening, state: RowState) -> Row {
        let Opening {
            packet, user, name, amount, slot, file, index, key, node, issued_ms, opened_ms, ..
        } = *opening;
        Row { packet, user, name, amount, slot, file, index, key, node, state, issued_ms, opened_ms }
    }

    /// Returns true if the opening matches this row, ignoring the node and the times of issue and open.
    pub(crate) fn is_of(&self, opening: &Opening) -> bool {
        let Row { node, issued_ms, opened_ms, state, .. } = *self;
        *self == Row { node, issued_ms, opened_ms, ..Row::of(opening, state) }
    }

    /// Returns the opening that left this row. Its proof and the sealed part of its record are zero: no row keeps them.
    pub(crate) fn opening(&self) -> Opening {
        let Row { packet, user, name, amount, slot, file, index, key, node, issued_ms, opened_ms, .. } =
            *self;
        let mut record = Record([0; _]);
        let proof = [0; _];
        record.0[..2].copy_from_slice(&key.0.to_be_bytes());
        record.0[2..10].copy_from_slice(&packet.to_bytes()[4..]);
        Opening {
            packet,
            user,
            name,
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

    pub(crate) fn with_state(&self, state: RowState) -> Row {
        let packet = self.packet;
        let before = self.state;
        assert!(before == RowState::Pending, "row {packet} leaves its final state {before:?}");
        assert!(state != RowState::Pending, "row {packet} goes back to pending");
        Row { state, ..self.clone() }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(ROW_LEN);
        bytes.push(if self.name.is_some() { NAMED_FORMAT } else { FORMAT });
        bytes.extend_from_slice(&self.state.to_bytes());
        bytes.extend_from_slice(&self.user.0.to_be_bytes());
        bytes.extend_from_slice(&self.amount.get().to_be_bytes());
        bytes.extend_from_slice(&self.slot.0.to_be_bytes());
        bytes.extend_from_slice(&self.file.0.to_be_bytes());
        bytes.extend_from_slice(&self.index.to_be_bytes());
        bytes.extend_from_slice(&self.key.0.to_be_bytes());
        bytes.extend_from_slice(&self.node.as_u16().to_be_bytes());
        bytes.extend_from_slice(&self.issued_ms.0.to_be_bytes());
        bytes.extend_from_slice(&self.opened_ms.0.to_be_bytes());
        assert!(bytes.len() == ROW_LEN, "a row is {ROW_LEN} bytes, not {}", bytes.len());
        bytes.extend_from_slice(self.name.as_ref().map_or(&[][..], UserName::as_bytes));
        Bytes::from(bytes)
    }

    pub fn decode(packet: PacketId, bytes: &[u8]) -> Result<Row, StoredError> {
        let error = |reason| StoredError::new("row", packet, reason);
        let (bytes, name) = bytes.split_first_chunk::<ROW_LEN>().ok_or_else(|| error("wrong length"))?;
        let name = match bytes[0] {
            FORMAT if name.is_empty() => None,
            FORMAT => return Err(error("wrong length")),
            NAMED_FORMAT => Some(UserName::from_bytes(name).ok_or_else(|| error("no valid name"))?),
            _ => return Err(error("unknown format")),
        };
        let state = RowState::from_bytes(&bytes[1..3]).ok_or_else(|| error("unknown state or reason"))?;
        let rest = &mut &bytes[3..];
        let row = Row {
            packet,
            user: UserId(u64::from_be_bytes(take(rest))),
            name,
            amount: Fen::new(u64::from_be_bytes(take(rest))),
            slot: SlotNo(u16::from_be_bytes(take(rest))),
            file: FileNo(u32::from_be_bytes(take(rest))),
            index: u32::from_be_bytes(take(rest)),
            key: KeyId(u16::from_be_bytes(take(rest))),
            node: NodeId::from_u16(u16::from_be_bytes(take(rest))).ok_or_else(|| error("no such node"))?,
            state,
            issued_ms: UnixMs(u64::from_be_bytes(take(rest))),
            opened_ms: UnixMs(u64::from_be_bytes(take(rest))),
        };
        assert!(rest.is_empty(), "the fields of a row fill it");
        Ok(row)
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let (field, tail) = rest.split_first_chunk::<N>().expect("the length was checked before");
    *rest = tail;
    *field
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use ticket::id::BatchId;

    use super::*;

    fn sample() -> Row {
        Row {
            name: None,
            packet: PacketId { build_tag: [1, 2, 3, 4], batch: BatchId(5), serial: 6 },
            user: UserId(0x0102_0304_0506_0708),
            amount: Fen::new(188),
            slot: SlotNo(2),
            file: FileNo(3),
            index: 4,
            key: KeyId(9),
            node: "b2".parse().expect("a node"),
            state: RowState::Rejected(Reason::KeyRevoked),
            issued_ms: UnixMs(1000),
            opened_ms: UnixMs(2000),
        }
    }

    #[test]
    fn the_bytes_of_a_row_are_frozen() {
        assert_eq!(
            HEXLOWER.encode(&sample().encode()),
            "010303010203040506070800000000000000bc00020000000300000004000901020000\
             0000000003e800000000000007d0"
        );
    }

    #[test]
    fn rows_of_every_state_read_back() {
        let states = Reason::NAMES.into_iter().map(|(reason, _)| RowState::Rejected(reason));
        for state in states.chain([RowState::Pending, RowState::Credited]) {
            let row = Row { state, ..sample() };
            assert_eq!(Row::decode(row.packet, &row.encode()), Ok(row));
        }
    }

    #[test]
    fn damaged_rows_are_refused_and_never_panic() {
        let good = sample().encode();
        for length in 0..good.len() {
            assert!(Row::decode(sample().packet, &good[..length]).is_err());
        }
        for (place, value) in [(0, 2), (1, 0), (1, 4), (1, 1), (2, 0), (2, 14), (31, 0x7f)] {
            let mut bad = good.to_vec();
            bad[place] = value;
            assert!(Row::decode(sample().packet, &bad).is_err(), "byte {place} = {value}");
        }
    }

    #[test]
    #[should_panic(expected = "leaves its final state")]
    fn a_credited_row_is_final() {
        let _ = Row { state: RowState::Credited, ..sample() }.with_state(RowState::Rejected(Reason::Refused));
    }

    #[test]
    fn a_name_follows_the_fields_of_format_1() {
        let plain = Row::of(&crate::testing::build::TestBuild::new().opening(1, 1), RowState::Pending);
        let named = Row { name: UserName::from_bytes(b"ada"), ..plain.clone() };
        let bytes = [&[2][..], &plain.encode()[1..], b"ada"].concat();
        assert_eq!(named.encode(), bytes);
        assert_eq!(Row::decode(named.packet, &bytes), Ok(named));
        assert!(Row::decode(plain.packet, &bytes[..ROW_LEN]).is_err());
    }
}
