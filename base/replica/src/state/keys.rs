//! Keys of the state engine, and the encoding of a machine's writes under its prefix.
//!
//! ```text
//!   group u32 be | 0 u32       | kind u8       about the group (8 + 1 bytes)
//!   group u32 be | generation  | machine key   the state, generation >= 1
//!
//!   kind 1  head        pb::StateHead          with every apply: generation, applied, now, logged
//!   kind 2  membership  pb::StoredMembership   when it changes
//!   kind 3  snapshot    pb::LogId              the last snapshot that was reported
//! ```
//!
//! Invariant: the head names the current generation, and other generations are deleted at start. The numbers
//! are frozen.

use bytes::{Bytes, BytesMut};
use world::GroupId;

use crate::engine::Batch;
use crate::machine::{Staged, prefix_end};

pub(super) const GENERATION_FIRST: u32 = 1;
const KEY_BUFFER_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    Head = 1,
    Membership = 2,
    Snapshot = 3,
}

pub(super) fn about(group: GroupId, kind: Kind) -> Bytes {
    [range(group, 0).as_slice(), &[kind as u8]].concat().into()
}

/// Returns the prefix of everything that the machine wrote in this generation.
pub(super) fn state(group: GroupId, generation: u32) -> Bytes {
    assert!(generation >= GENERATION_FIRST, "generation 0 holds what is about the group");
    Bytes::copy_from_slice(&range(group, generation))
}

/// Returns the bounds of all keys of a group.
pub(crate) fn range_of(group: GroupId) -> (Bytes, Bytes) {
    let prefix = group.0.to_be_bytes();
    (Bytes::copy_from_slice(&prefix), prefix_end(&prefix))
}

/// Splits a stored key into its group and the machine's key; `None` if no machine wrote it.
pub fn machine_key(stored: &[u8]) -> Option<(GroupId, &[u8])> {
    let (group, rest) = stored.split_first_chunk()?;
    let (generation, key) = rest.split_first_chunk()?;
    let is_state = GENERATION_FIRST <= u32::from_be_bytes(*generation);
    is_state.then_some((GroupId(u32::from_be_bytes(*group)), key))
}

pub(super) fn other_generations(group: GroupId, current: u32) -> [(Bytes, Bytes); 2] {
    let current_prefix = state(group, current);
    let above = (prefix_end(&current_prefix), prefix_end(&group.0.to_be_bytes()));
    let below = (state(group, GENERATION_FIRST), current_prefix);
    [below, above]
}

/// Bytes of group and generation before a machine's key.
pub(super) const PREFIX_LEN: usize = 8;

fn range(group: GroupId, generation: u32) -> [u8; PREFIX_LEN] {
    (u64::from(group.0) << 32 | u64::from(generation)).to_be_bytes()
}

/// Encodes the machine's writes under its prefix. Many keys share a buffer.
pub(super) fn encode_writes(prefix: &[u8], mut writes: Staged) -> Batch {
    let count = writes.len();
    let emptied = std::mem::take(&mut writes.emptied);
    // Takes as much again each time it is full.
    let mut buffer = BytesMut::with_capacity(KEY_BUFFER_BYTES_MAX.min(64 * count));
    let mut under_prefix = |key: &[u8]| {
        buffer.extend_from_slice(prefix);
        buffer.extend_from_slice(key);
        buffer.split().freeze()
    };
    let mut batch = Batch::with_capacity(count + 2);
    for (from, to) in &emptied {
        batch.delete_range(under_prefix(from), under_prefix(to));
    }
    for (key, value) in writes.into_sorted() {
        match value {
            Some(value) => batch.put(under_prefix(&key), value),
            None if emptied.iter().any(|(from, to)| *from <= key && key < *to) => {}
            None => batch.delete(under_prefix(&key)),
        }
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_frozen_and_apart() {
        let group = GroupId(0x0102);
        assert_eq!(about(group, Kind::Head).as_ref(), [0, 0, 1, 2, 0, 0, 0, 0, 1]);
        assert_eq!(about(group, Kind::Membership).as_ref(), [0, 0, 1, 2, 0, 0, 0, 0, 2]);
        assert_eq!(about(group, Kind::Snapshot).as_ref(), [0, 0, 1, 2, 0, 0, 0, 0, 3]);
        assert_eq!(state(group, 7).as_ref(), [0, 0, 1, 2, 0, 0, 0, 7]);
    }

    #[test]
    fn other_generations_leave_out_the_current_one_and_other_groups() {
        let group = GroupId(9);
        let [below, above] = other_generations(group, 3);
        let inside =
            |key: &[u8]| [&below, &above].iter().any(|(from, to)| from.as_ref() <= key && key < to.as_ref());
        let key = |group, generation| [state(group, generation).as_ref(), b"\xffk"].concat();
        assert!(inside(&key(group, 1)));
        assert!(inside(&key(group, 2)));
        assert!(inside(&key(group, 4)));
        assert!(inside(&key(group, u32::MAX)));
        assert!(!inside(&key(group, 3)));
        assert!(!inside(&key(GroupId(10), 1)));
        assert!(!inside(&key(GroupId(8), u32::MAX)));
        assert!(!inside(&about(group, Kind::Head)));
    }
}
