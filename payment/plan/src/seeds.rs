//! Derives all of a build's keys and randomness from one seed.
//!
//! A seed from the caller makes a build repeatable byte for byte, secrets included: it must be kept as
//! secret as the keys themselves.
//!
//! Invariant: a change of inputs, scheme, placement or seed changes the build id, the keys and the random
//! streams, so no nonce is ever used for two different records.

use ticket::campaign::Brand;
use ticket::edition::AmendmentId;
use ticket::id::BuildId;
use ticket::keys::{BuildSecret, ProofMaster, SealMaster};
use ticket::sign::SigningKey;
use world::rng::{Seed, Stream};

use super::inputs::Plan;
use super::placement::Placement;

/// Purpose of a stream. The contexts are frozen: a change makes old builds unrepeatable.
#[derive(Clone, Copy)]
pub(crate) struct Purpose(&'static str);

impl Purpose {
    pub const SLOTS: Purpose = Purpose("hongbao 2026 plan v2 slots");
    pub const NODES: Purpose = Purpose("hongbao 2026 plan v2 nodes");
    pub(crate) const SIZES: Purpose = Purpose("hongbao 2026 plan v2 sizes");
    pub(crate) const COUNTS_OVER_FILES: Purpose = Purpose("hongbao 2026 plan v2 counts over files");
    pub(crate) const MONEY_OVER_FILES: Purpose = Purpose("hongbao 2026 plan v2 money over files");
    pub(crate) const AMOUNTS: Purpose = Purpose("hongbao 2026 plan v2 amounts");
    pub(crate) const PLACES: Purpose = Purpose("hongbao 2026 plan v2 places");
    pub(crate) const FIRST_PACKET: Purpose = Purpose("hongbao 2026 plan v2 first packet");
}

pub(crate) struct Seeds {
    root: [u8; 64],
}

impl Seeds {
    pub fn new(seed: &Seed, plan: &Plan, scheme: &str, placement: Placement) -> Seeds {
        let mut hasher = blake3::Hasher::new_derive_key("hongbao 2026 plan v2 inputs");
        let nodes = [placement.nodes_per_zone];
        let records = placement.file_records_max.to_be_bytes();
        for part in [&plan.budget_bytes[..], &plan.script_bytes[..], scheme.as_bytes(), &nodes, &records] {
            hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
        let brand = plan.script.campaign.iter().map(|campaign| &campaign.brand);
        for (_, picture) in brand.flat_map(Brand::pictures) {
            hasher.update(&picture.digest().0);
        }
        let mut root = [0u8; 64];
        root[..32].copy_from_slice(&seed.0);
        root[32..].copy_from_slice(hasher.finalize().as_bytes());
        Seeds { root }
    }

    fn derive(&self, context: &'static str) -> [u8; 32] {
        blake3::derive_key(context, &self.root)
    }

    pub(crate) fn build_id(&self) -> BuildId {
        let derived = self.derive("hongbao 2026 plan v2 build id");
        BuildId(derived[..16].try_into().expect("16 of 32 bytes"))
    }

    pub(crate) fn amendment_id(&self) -> AmendmentId {
        let derived = self.derive("hongbao 2026 plan v2 amendment id");
        AmendmentId(derived[..8].try_into().expect("8 of 32 bytes"))
    }

    pub(crate) fn build_secret(&self) -> BuildSecret {
        BuildSecret::from_bytes(self.derive("hongbao 2026 plan v2 build key"))
    }

    pub(crate) fn seal_master(&self) -> SealMaster {
        SealMaster::from_bytes(self.derive("hongbao 2026 plan v2 seal key"))
    }

    pub fn proof_master(&self) -> ProofMaster {
        ProofMaster::from_bytes(self.derive("hongbao 2026 plan v2 proof key"))
    }

    pub fn sign_key(&self) -> SigningKey {
        SigningKey::from_bytes(self.derive("hongbao 2026 plan v2 sign key"))
    }

    pub fn stream(&self, purpose: Purpose, number: u64) -> Stream {
        Seed(self.derive(purpose.0)).stream(number)
    }
}
