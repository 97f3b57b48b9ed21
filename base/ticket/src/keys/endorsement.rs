//! An access node's endorsement of the key that signs one of its journals of issue.
//!
//! ```text
//!   endorsement = HKDF-SHA256(ikm = node's proof secret, salt = build id, info = domain | journal key 32)
//! ```
//! Journal keys are registered in the store, so a compromised voter could register its own and sign a false
//! journal. Voters have no proof secrets, and a treasurer's machine can derive them all. So money is released
//! only on the word of journals whose keys are endorsed. The node stores an empty record under the
//! endorsement, which no other node can overwrite to any effect.
//!
//! Invariant: an endorsement fits one build, one node and one key, and reveals nothing about the secret.

use data_encoding::HEXLOWER;
use world::NodeId;

use super::{NODE_PROOF_INFO, NodeSealKey, ProofMaster, derive, of_node};
use crate::id::BuildId;
use crate::key_format::SecretBytes;
use crate::sign::VerifyingKey;

pub const ENDORSEMENT_PREFIX: &str = "hongbao/endorsed/";
const DOMAIN: &[u8] = b"hongbao/endorsement/v1";

/// Returns the prefix of a build's endorsements in the system group.
pub fn prefix(build: BuildId) -> String {
    format!("{ENDORSEMENT_PREFIX}{build}/")
}

/// Returns the key of the record by which a node endorses a journal key.
pub fn by_node(node: &NodeSealKey, build: BuildId, journal_key: &VerifyingKey) -> String {
    record_key(&node.proof, build, journal_key)
}

/// Returns the key of the record that exists if `node` has endorsed a journal key.
pub fn expected(master: &ProofMaster, node: NodeId, build: BuildId, journal_key: &VerifyingKey) -> String {
    record_key(&of_node(&master.0, NODE_PROOF_INFO, node), build, journal_key)
}

fn record_key(secret: &SecretBytes, build: BuildId, journal_key: &VerifyingKey) -> String {
    let endorsement = derive(secret, &build.0, &[DOMAIN, journal_key.as_bytes()]);
    format!("{}{}", prefix(build), HEXLOWER.encode(endorsement.as_slice()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::SealMaster;
    use crate::sign::SigningKey;

    #[test]
    fn an_endorsement_fits_only_its_build_node_and_key() {
        let master = ProofMaster::from_bytes([1; 32]);
        let [a1, b1]: [NodeId; 2] = ["a1", "b1"].map(|name| name.parse().expect("a node"));
        let [own, other] = [2, 3].map(|byte| SigningKey::from_bytes([byte; 32]).verifying_key());
        let build = BuildId([4; 16]);
        let endorsed = by_node(&SealMaster::from_bytes([5; 32]).node_key(&master, a1), build, &own);
        assert_eq!(expected(&master, a1, build, &own), endorsed);
        assert_ne!(expected(&master, b1, build, &own), endorsed);
        assert_ne!(expected(&master, a1, build, &other), endorsed);
        assert_ne!(expected(&ProofMaster::from_bytes([6; 32]), a1, build, &own), endorsed);
    }
}
