//! The proof of issue. An access node puts it into a ticket, and settlement checks it. An opener passes it
//! on, but can neither create nor check it.
//!
//! ```text
//!   message = user u64 | record 26 | slot u16 | file u32 | index u32 | issued u64 (ms)            52 bytes
//!   proof   = first 12 bytes of its LightMAC (`light_mac`)
//!   keys    = HKDF-SHA256(ikm = node's proof secret, salt = build id, info = domain | event tag u64)
//! ```
//! Numbers are big-endian.
//!
//! Invariant: changing any field that a proof covers requires the proof secret of the issuing node.

use std::sync::OnceLock;

use world::NodeId;

use crate::id::{BuildId, EventTag, UserId};
use crate::key_format::SecretBytes;
use crate::keys::ProofMaster;
use crate::light_mac::LightMac;
use crate::opening::Opening;
use crate::record::Issue;

pub use crate::limits::PROOF_LEN;

pub type Proof = [u8; PROOF_LEN];

/// Makes the proofs of one node in one event and build.
pub(crate) struct Prover(LightMac);

impl Prover {
    pub(crate) fn new([parts, sum]: &[SecretBytes; 2]) -> Prover {
        Prover(LightMac::new([parts, sum]))
    }

    #[inline]
    pub(crate) fn prove(&self, user: UserId, issue: &Issue) -> Proof {
        let mut message = [0u8; 52];
        message[..8].copy_from_slice(&user.0.to_be_bytes());
        message[8..34].copy_from_slice(issue.record.as_bytes());
        message[34..36].copy_from_slice(&issue.slot.0.to_be_bytes());
        message[36..40].copy_from_slice(&issue.file.0.to_be_bytes());
        message[40..44].copy_from_slice(&issue.index.to_be_bytes());
        message[44..].copy_from_slice(&issue.issued_ms.0.to_be_bytes());
        let [proof @ .., _, _, _, _] = self.0.tag(&message);
        proof
    }
}

/// One lazily created value per node. The table has a fixed size, so forged node numbers cannot grow it.
pub(crate) struct PerNode<T>(Box<[OnceLock<Box<T>>]>);

impl<T> Default for PerNode<T> {
    fn default() -> PerNode<T> {
        // 26 zones of 256 numbers: every value `NodeId::from_u16` accepts.
        PerNode((0..26 << 8).map(|_| OnceLock::new()).collect())
    }
}

impl<T> PerNode<T> {
    pub(crate) fn get(&self, node: NodeId, make: impl FnOnce() -> T) -> &T {
        self.0[usize::from(node.as_u16())].get_or_init(|| Box::new(make()))
    }
}

/// Settlement's source of the expected proofs of all nodes, for one event and build.
pub struct Proofs {
    master: ProofMaster,
    event: EventTag,
    build: BuildId,
    provers: PerNode<Prover>,
}

impl Proofs {
    pub fn new(master: ProofMaster, event: &str, build: BuildId) -> Proofs {
        Proofs { master, event: EventTag::of(event), build, provers: PerNode::default() }
    }

    /// Returns the proof that an opening must carry if its node really issued it.
    pub fn of(&self, opening: &Opening) -> Proof {
        let Opening { user, record, slot, file, index, issued_ms, node, .. } = *opening;
        let prover =
            self.provers.get(node, || Prover::new(&self.master.proof_keys(node, self.event, self.build)));
        prover.prove(user, &Issue { record, slot, file, index, issued_ms })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use world::UnixMs;

    use super::*;
    use crate::id::{FileNo, KeyId, PacketId, SlotNo};
    use crate::money::Fen;
    use crate::record::Record;

    const BUILD: BuildId = BuildId([0x33; 16]);

    fn opening() -> Opening {
        Opening {
            name: None,
            packet: PacketId::from_bytes([0x5a; 12]),
            user: UserId(7),
            amount: Fen::new(1),
            slot: SlotNo(2),
            file: FileNo(17),
            index: 4_095,
            key: KeyId(1),
            record: Record([0x5a; 26]),
            issued_ms: UnixMs(1_454_850_000_123),
            opened_ms: UnixMs(0),
            node: "a1".parse().expect("a node"),
            proof: [0; PROOF_LEN],
        }
    }

    #[test]
    fn everything_that_a_proof_names_changes_it() {
        let proofs = |master, event, build| Proofs::new(ProofMaster::from_bytes([master; 32]), event, build);
        let own = proofs(1, "spring", BUILD);
        let first = opening();
        let mut altered = vec![
            Opening { user: UserId(8), ..first },
            Opening { slot: SlotNo(3), ..first },
            Opening { file: FileNo(18), ..first },
            Opening { index: 4_094, ..first },
            Opening { issued_ms: UnixMs(1_454_850_000_124), ..first },
            Opening { node: "a2".parse().expect("a node"), ..first },
        ];
        for at in 0..first.record.0.len() {
            let mut other = first;
            other.record.0[at] ^= 1;
            altered.push(other);
        }
        let mut made = vec![own.of(&first)];
        made.extend(altered.iter().map(|opening| own.of(opening)));
        let others = [(2, "spring", BUILD), (1, "autumn", BUILD), (1, "spring", BuildId([0x34; 16]))];
        made.extend(others.map(|(master, event, build)| proofs(master, event, build).of(&first)));
        let distinct: BTreeSet<&Proof> = made.iter().collect();
        assert_eq!(distinct.len(), made.len());
        assert_eq!(own.of(&Opening { opened_ms: UnixMs(9), proof: made[1], ..first }), made[0]);
    }
}
