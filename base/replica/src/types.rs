//! The types that openraft is instantiated with, for the whole crate.
//!
//! ```text
//!   Proposal = group's clock | feature level | commands: (length u32 be, bytes) (length u32 be, bytes) ...
//! ```
//!
//! Many commands share one log entry. An entry costs a round trip and a share of an fsync; a command adds
//! four bytes.
//!
//! Invariant: a Raft node id is always the number of a [`crate::member_id::MemberId`].

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
/// The Raft address that a member had when it joined.
pub use openraft::BasicNode as Peer;
use openraft::type_config::alias;

use crate::limits::ENTRY_BYTES_MAX;

openraft::declare_raft_types!(
    /// Numbers, payloads and runtime of every group. A proposal has one reply per command, in order.
    pub TypeConfig: D = Proposal, R = Vec<Bytes>,
);

pub type LogId = alias::LogIdOf<TypeConfig>;
/// Term and node of a leader: the fencing token.
pub type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub type Vote = alias::VoteOf<TypeConfig>;
pub type Entry = alias::EntryOf<TypeConfig>;
pub type Payload = alias::PayloadOf<TypeConfig>;
pub type Membership = openraft::Membership<u64, Peer>;
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;

#[derive(Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The group's clock as the leader read it, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The highest feature level among the commands. A member that does not know it refuses the entry.
    pub level: u32,
    pub commands: Bytes,
}

/// Error for a proposal whose commands are framed incorrectly.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a proposal's commands are truncated after {at} of {len} bytes")]
pub struct FrameError {
    at: usize,
    len: usize,
}

impl Proposal {
    /// Frames `commands` into one proposal of level 0, which must not exceed [`ENTRY_BYTES_MAX`].
    pub fn pack<'a>(now_ms: u64, commands: impl Iterator<Item = &'a [u8]> + Clone) -> Proposal {
        let size: usize = commands.clone().map(|command| 4 + command.len()).sum();
        assert!(size <= ENTRY_BYTES_MAX, "a proposal of {size} bytes was gathered");
        let mut framed = BytesMut::with_capacity(size);
        for command in commands {
            framed.put_u32(u32::try_from(command.len()).expect("bounded by ENTRY_BYTES_MAX"));
            framed.put_slice(command);
        }
        assert!(framed.len() == size, "sizes are summed as they are written");
        Proposal { now_ms, level: 0, commands: framed.freeze() }
    }

    /// Returns the commands in order, as slices of the same buffer. Stops after the first error.
    pub fn commands(&self) -> impl Iterator<Item = Result<Bytes, FrameError>> {
        let mut rest = self.commands.clone();
        let len = rest.len();
        std::iter::from_fn(move || {
            let at = len - rest.len();
            if rest.is_empty() {
                return None;
            }
            let command_len = rest.try_get_u32().map_or(usize::MAX, |len| len as usize);
            if rest.len() < command_len {
                rest.clear();
                return Some(Err(FrameError { at, len }));
            }
            Some(Ok(rest.split_to(command_len)))
        })
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of commands at {}ms", self.commands.len(), self.now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn packed_commands_come_out_in_order(
            commands in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..20),
        ) {
            let packed = Proposal::pack(7, commands.iter().map(Vec::as_slice));
            let unpacked: Vec<Bytes> =
                packed.commands().collect::<Result<_, _>>().expect("well framed");
            prop_assert_eq!(unpacked, commands);
        }

        #[test]
        fn broken_framing_is_an_error_and_never_a_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..64),
        ) {
            let proposal = Proposal { now_ms: 0, level: 0, commands: bytes.into() };
            prop_assert!(proposal.commands().count() <= 64);
        }
    }

    #[test]
    fn a_cut_command_is_reported_with_its_place() {
        let whole = Proposal::pack(1, [b"ab".as_slice(), b"cdef"].into_iter());
        let cut = Proposal { commands: whole.commands.slice(..12), ..whole };
        let read: Vec<_> = cut.commands().collect();
        assert_eq!(read, vec![Ok(Bytes::from_static(b"ab")), Err(FrameError { at: 6, len: 12 })]);
    }
}
