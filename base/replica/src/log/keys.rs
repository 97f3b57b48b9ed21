//! Keys of the log engine.
//!
//! ```text
//!   group u32 be | kind u8 | index u64 be          13 bytes
//!
//!   kind 1  vote        index 0   pb::Vote          rewritten
//!   kind 2  committed   index 0   pb::LogId         rewritten, not waited for
//!   kind 3  purged      index 0   pb::LogId         rewritten with each purge
//!   kind 4  entry       its own   pb::Entry         written once, purged from the front,
//!                                                   truncated from the back
//!   kind 5  bootstrap   index 0   pb::BootstrapVote  written once, before the group is formed
//!   kinds 6 and 7                                   retired; do not reuse
//!   kind 8  skipped     its own   pb::SkippedEntry  of the host, then group and digest; kept
//!   kind 9  departure   index 0   pb::Departure     once the group has moved away; kept
//! ```
//!
//! Invariant: big-endian, so that the order of keys is the order of entries. Numbers are frozen.

use world::GroupId;

use crate::identity::HOST_GROUP;

pub(super) const KEY_LEN: usize = 13;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    Vote = 1,
    Committed = 2,
    Purged = 3,
    Entry = 4,
    BootstrapVote = 5,
    Skipped = 8,
    Departure = 9,
}

/// Returns the key of a value that exists once per group.
pub(super) fn single(group: GroupId, kind: Kind) -> [u8; KEY_LEN] {
    assert!(!matches!(kind, Kind::Entry | Kind::Skipped), "a group has more than one of these");
    encode(group, kind, 0)
}

pub(super) fn entry(group: GroupId, index: u64) -> [u8; KEY_LEN] {
    encode(group, Kind::Entry, index)
}

pub(super) fn skipped(group: GroupId, index: u64, digest: &str) -> Vec<u8> {
    [&encode(HOST_GROUP, Kind::Skipped, index)[..], &group.0.to_be_bytes(), digest.as_bytes()].concat()
}

pub(super) fn entries_end(group: GroupId) -> [u8; KEY_LEN] {
    let mut key = encode(group, Kind::Entry, 0);
    key[4] += 1;
    key
}

pub(super) fn entry_index(key: &[u8]) -> Option<u64> {
    let (before, index) = key.split_last_chunk()?;
    (before.len() == 5 && before[4] == Kind::Entry as u8).then(|| u64::from_be_bytes(*index))
}

pub(super) fn encode(group: GroupId, kind: Kind, index: u64) -> [u8; KEY_LEN] {
    let mut key = [0u8; KEY_LEN];
    key[..4].copy_from_slice(&group.0.to_be_bytes());
    key[4] = kind as u8;
    key[5..].copy_from_slice(&index.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_frozen_and_ordered() {
        let group = GroupId(0x0102_0304);
        assert_eq!(entry(group, 0x05), [1, 2, 3, 4, 4, 0, 0, 0, 0, 0, 0, 0, 5]);
        assert_eq!(single(group, Kind::Vote), [1, 2, 3, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(single(group, Kind::Committed)[4], 2);
        assert_eq!(single(group, Kind::Purged)[4], 3);
        assert_eq!(single(group, Kind::BootstrapVote)[4], 5);
        assert_eq!(single(group, Kind::Departure)[4], 9);
        assert_eq!(
            skipped(group, 0x05, "0"),
            [255, 255, 255, 255, 8, 0, 0, 0, 0, 0, 0, 0, 5, 1, 2, 3, 4, 48]
        );
        assert!(entries_end(group) <= single(group, Kind::BootstrapVote));
        assert!(entry(group, 255) < entry(group, 256));
        assert!(entry(group, u64::MAX) < entries_end(group));
        assert!(entries_end(group) < single(GroupId(group.0 + 1), Kind::Vote));
    }

    #[test]
    fn an_index_is_read_from_entry_keys_only() {
        assert_eq!(entry_index(&entry(GroupId(1), 77)), Some(77));
        assert_eq!(entry_index(&single(GroupId(1), Kind::Vote)), None);
        assert_eq!(entry_index(b"short"), None);
    }
}
