//! Receipts. A receipt is a consumer's capability for one leased message, and no other consumer can use it.
//!
//! ```text
//!   Receipt | field 5: BLAKE3 of the preceding bytes and the consumer's name, under the leader's key
//! ```
//!
//! A receipt is opaque to its holder, except that the client reads the partition to route it.
//!
//! Invariants: no two leases share a [`LeaseId`]. Only the member that granted a lease can seal its receipt,
//! and the lease is void once that member's leadership ends.

use bytes::Bytes;
use prost::{DecodeError, Message};
use world::NodeId;

pub use crate::wire::pb::{LeaseId, Receipt};

const SEAL_BYTES: usize = 32;
/// The tag and length of the seal's field. A decoder that does not know the field skips it.
const SEAL_HEAD: [u8; 2] = [(5 << 3) | 2, SEAL_BYTES as u8];

/// One leadership of a partition. It fences the leases that it gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipEpoch {
    pub term: u64,
    pub node: NodeId,
}

impl LeaseId {
    pub fn of(epoch: LeadershipEpoch, number: u64) -> LeaseId {
        LeaseId { term: epoch.term, node: u32::from(epoch.node.as_u16()), number }
    }

    pub fn is_under(&self, epoch: LeadershipEpoch) -> bool {
        self.term == epoch.term && self.node == u32::from(epoch.node.as_u16())
    }
}

impl Receipt {
    /// Returns the lease. A receipt without one names a lease that nobody gave.
    pub fn lease_id(&self) -> LeaseId {
        self.lease.unwrap_or_default()
    }

    /// Returns the sealed receipt that the named consumer must present.
    pub fn seal(&self, key: &[u8; SEAL_BYTES], consumer: &str) -> Bytes {
        let mut bytes = self.encode_to_vec();
        bytes.extend_from_slice(&SEAL_HEAD);
        let seal = seal_of(key, &bytes, consumer);
        bytes.extend_from_slice(seal.as_bytes());
        bytes.into()
    }

    /// Decodes a receipt without checking its seal.
    pub fn from_opaque(bytes: &Bytes) -> Result<Receipt, DecodeError> {
        Receipt::decode(bytes.clone())
    }
}

/// Returns true if this key sealed the receipt, and for this consumer.
#[cfg(any(test, feature = "server"))]
pub(crate) fn is_sealed(bytes: &Bytes, key: &[u8; SEAL_BYTES], consumer: &str) -> bool {
    let parts = bytes.split_last_chunk::<SEAL_BYTES>();
    // Digests are compared in constant time.
    parts.is_some_and(|(receipt, seal)| seal_of(key, receipt, consumer) == *seal)
}

fn seal_of(key: &[u8; SEAL_BYTES], receipt: &[u8], consumer: &str) -> blake3::Hash {
    let mut seal = blake3::Hasher::new_keyed(key);
    seal.update(&(receipt.len() as u64).to_be_bytes()).update(receipt).update(consumer.as_bytes());
    seal.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_receipt_are_frozen() {
        let epoch = LeadershipEpoch { term: 7, node: "b2".parse().expect("node") };
        let lease = Some(LeaseId::of(epoch, 9));
        let receipt = Receipt { partition: 3, seq: 0x0102, lease, dedup_id: Bytes::from_static(b"id") };
        let expected = b"\x08\x03\x10\x82\x02\x1a\x07\x08\x07\x10\x82\x02\x18\x09\x22\x02id";
        let sealed = receipt.seal(&[7; 32], "b1");
        assert_eq!(sealed[..sealed.len() - SEAL_BYTES], [&expected[..], b"\x2a\x20"].concat());
        assert_eq!(Receipt::from_opaque(&sealed), Ok(receipt));
        assert!(is_sealed(&sealed, &[7; 32], "b1"));
        assert!(!is_sealed(&sealed, &[7; 32], "b"));
    }

    #[test]
    fn a_lease_belongs_to_the_leadership_that_gave_it() {
        let epoch = |term, node: &str| LeadershipEpoch { term, node: node.parse().expect("node") };
        let lease = LeaseId::of(epoch(7, "b2"), 1);
        let under = [epoch(7, "b2"), epoch(8, "b2"), epoch(7, "b1")].map(|epoch| lease.is_under(epoch));
        assert_eq!(under, [true, false, false]);
    }
}
