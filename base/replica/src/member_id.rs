//! The id of a Raft member: a node, and the disk that the node had when it joined.
//!
//! ```text
//!   raft id u64 = node u16 | disk u48          disk: generated at random, when the disk is first used
//!   shown as    c1-3f2a91c0de77
//! ```
//!
//! A member's votes and entries are on its disk. A node that returns with a different disk has none of them,
//! so it is a new member with an id that was never used.
//!
//! Invariant: the node is in the high bits, so Raft orders leaders the same way as (term, node) orders
//! fencing tokens.

use std::fmt;

use serde::{Deserialize, Serialize};
use world::NodeId;
use world::rng::{EntropyError, secret_bytes};

const DISK_BITS: u32 = 48;
const DISK_MASK: u64 = (1 << DISK_BITS) - 1;

/// The number of a disk: 48 bits, never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct DiskNo(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId {
    pub node: NodeId,
    pub disk: DiskNo,
}

impl DiskNo {
    pub fn draw() -> Result<DiskNo, EntropyError> {
        loop {
            let [a, b, c, d, e, f, ..] = secret_bytes()?;
            if let Some(disk) = DiskNo::new(u64::from_be_bytes([0, 0, a, b, c, d, e, f])) {
                return Ok(disk);
            }
        }
    }

    /// Returns the disk with this number, or `None` if the number is 0 or has more than 48 bits.
    pub fn new(number: u64) -> Option<DiskNo> {
        (number != 0 && number <= DISK_MASK).then_some(DiskNo(number))
    }

    pub fn parse(text: &str) -> Option<DiskNo> {
        let disk = DiskNo::new(u64::from_str_radix(text, 16).ok()?)?;
        (disk.to_string() == text).then_some(disk)
    }
}

impl MemberId {
    pub fn raft_id(self) -> u64 {
        u64::from(self.node.as_u16()) << DISK_BITS | self.disk.0
    }

    /// Returns the member with this Raft id, or `None` if the id is invalid.
    pub(crate) fn from_raft_id(raft_id: u64) -> Option<MemberId> {
        let node = u16::try_from(raft_id >> DISK_BITS).ok().and_then(NodeId::from_u16)?;
        let disk = DiskNo::new(raft_id & DISK_MASK)?;
        Some(MemberId { node, disk })
    }
}

impl From<DiskNo> for String {
    fn from(disk: DiskNo) -> String {
        disk.to_string()
    }
}

impl TryFrom<String> for DiskNo {
    type Error = String;

    fn try_from(text: String) -> Result<DiskNo, String> {
        DiskNo::parse(&text).ok_or_else(|| format!("disk {text:?} is not 12 hex digits"))
    }
}

impl fmt::Display for DiskNo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.0)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.node, self.disk)
    }
}

pub(crate) fn node_of(raft_id: u64) -> Option<NodeId> {
    MemberId::from_raft_id(raft_id).map(|member| member.node)
}

/// Formats a Raft id for people, even if it is invalid.
pub(crate) fn shown(raft_id: u64) -> String {
    MemberId::from_raft_id(raft_id).map_or_else(|| format!("{raft_id:#x}"), |member| member.to_string())
}

#[cfg(test)]
pub(crate) fn member(node: &str, disk: u64) -> MemberId {
    MemberId { node: node.parse().expect("a node name"), disk: DiskNo::new(disk).expect("48 bits") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raft_number_is_frozen_and_reads_back() {
        let b2 = member("b2", 0x3f2a_91c0_de77);
        assert_eq!(b2.raft_id(), 0x0102_3f2a_91c0_de77);
        assert_eq!(MemberId::from_raft_id(b2.raft_id()), Some(b2));
        assert_eq!(b2.to_string(), "b2-3f2a91c0de77");
        for none in [0, 1, 0x0102, 0x0102_0000_0000_0000, u64::MAX] {
            assert_eq!(MemberId::from_raft_id(none), None, "{none:#x}");
        }
    }

    #[test]
    fn members_are_ordered_by_node_first_whatever_their_disks() {
        assert!(member("a1", DISK_MASK) < member("b1", 1));
        assert!(member("a1", DISK_MASK).raft_id() < member("b1", 1).raft_id());
    }

    #[test]
    fn two_draws_differ_and_read_back_as_text() {
        let one = DiskNo::draw().expect("chance");
        let other = DiskNo::draw().expect("chance");
        assert_ne!(one, other);
        assert_eq!(DiskNo::parse(&one.to_string()), Some(one));
        for text in ["", "0", "000000000000", "3F2A91C0DE77", "+f2a91c0de77", "3f2a91c0de7700"] {
            assert_eq!(DiskNo::parse(text), None, "{text:?} was taken for a disk");
        }
    }
}
