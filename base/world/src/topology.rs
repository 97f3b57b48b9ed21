//! Names in a cluster: zones, nodes, Raft groups, and the epoch that fences stale claims of a zone.
//!
//! A zone is a letter (`a`, `b`, `c`), a node is its zone and a number (`b2`). Both are persisted
//! (in claims, seals, Raft logs) as the numbers below, which are therefore frozen.
//!
//! Invariant: a node id names a machine's position in the cluster, not its disk. Raft and claims must tell
//! disks apart, so each adds a number of its own.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// One of the data centre's zones: 0 is `a`, 25 is `z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneId(u8);

/// One machine: a zone and a number from 1 within it. As a `u16`: zone index in the high byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeId(u16);

/// One Raft group. The KV's control group is 0; its data groups and the queue's partitions follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupId(pub u32);

/// The number of operations on a zone so far. A decision made under an older epoch is rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a {what}: expected {expected}")]
pub struct NameError {
    pub(crate) text: String,
    pub(crate) what: &'static str,
    pub(crate) expected: &'static str,
}

impl ZoneId {
    /// Returns the zone with this index, if there is a letter for it.
    pub fn from_index(index: u8) -> Option<ZoneId> {
        (index < 26).then_some(ZoneId(index))
    }

    /// Returns 0 for `a`, 1 for `b`, and so on.
    pub fn index(self) -> u8 {
        self.0
    }

    pub fn letter(self) -> char {
        char::from(b'a' + self.0)
    }
}

impl NodeId {
    /// Returns the node with this number in `zone`. Numbers begin at 1, so 0 gives `None`.
    pub fn new(zone: ZoneId, number: u8) -> Option<NodeId> {
        (number > 0).then_some(NodeId(u16::from(zone.0) << 8 | u16::from(number)))
    }

    pub fn zone(self) -> ZoneId {
        ZoneId((self.0 >> 8) as u8)
    }

    pub fn number(self) -> u8 {
        (self.0 & 0xff) as u8
    }

    pub fn as_u16(self) -> u16 {
        self.0
    }

    /// Reads the persisted form; `None` for a value no node has.
    pub fn from_u16(raw: u16) -> Option<NodeId> {
        let zone = ZoneId::from_index((raw >> 8) as u8)?;
        NodeId::new(zone, (raw & 0xff) as u8)
    }
}

impl Epoch {
    #[must_use]
    pub fn next(self) -> Epoch {
        assert!(self.0 < u64::MAX, "an epoch counter cannot run out in practice");
        Epoch(self.0 + 1)
    }
}

impl fmt::Display for ZoneId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.letter())
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.zone(), self.number())
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl FromStr for ZoneId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<ZoneId, NameError> {
        match text.as_bytes() {
            [letter @ b'a'..=b'z'] => Ok(ZoneId(letter - b'a')),
            _ => Err(NameError { text: text.to_owned(), what: "zone", expected: "one letter from a to z" }),
        }
    }
}

impl FromStr for NodeId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<NodeId, NameError> {
        let parse = || -> Option<NodeId> {
            let (letter, digits) = text.split_at_checked(1)?;
            let node = NodeId::new(letter.parse().ok()?, digits.parse().ok()?)?;
            // Neither `a01` nor `a+1`.
            (node.to_string() == text).then_some(node)
        };
        parse().ok_or_else(|| NameError {
            text: text.to_owned(),
            what: "node",
            expected: "a zone letter and a number from 1 to 255, like a1",
        })
    }
}

/// Lets serde read and write a type as its text: `#[serde(try_from = "String", into = "String")]`.
#[macro_export]
macro_rules! serde_text {
    ($type:ty) => {
        impl TryFrom<String> for $type {
            type Error = <$type as std::str::FromStr>::Err;

            fn try_from(text: String) -> Result<$type, Self::Error> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(value: $type) -> String {
                value.to_string()
            }
        }
    };
}
serde_text!(ZoneId);
serde_text!(NodeId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_name_reads_back_and_its_number_is_frozen() {
        for (text, number) in [("a1", 1), ("b2", 0x0102), ("z255", 0x19ff)] {
            let node: NodeId = text.parse().expect("a node name");
            assert_eq!((node.to_string().as_str(), node.as_u16()), (text, number));
            assert_eq!(NodeId::from_u16(number), Some(node));
        }
    }

    #[test]
    fn what_is_not_a_node_is_refused() {
        for text in ["", "a", "a0", "a01", "A1", "1a", "a256", "a1b", "é1", "a+1"] {
            assert!(text.parse::<NodeId>().is_err(), "{text:?} was taken for a node");
        }
        assert_eq!(NodeId::from_u16(0x0000), None);
        assert_eq!(NodeId::from_u16(0x1a01), None);
    }
}
