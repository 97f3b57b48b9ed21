//! The keys that nodes need to open and settle. They are encrypted slot by slot, under keys that no single
//! zone can derive.
//!
//! ```text
//!   part 0, 1, 2   HKDF-SHA256(ikm = build secret, salt = build id, info = domain | number)    zone n lacks part n
//!   share n        HKDF-SHA256(ikm = part n, salt = build id, info = domain | slot u16)        sent to zone n by others
//!   slot's key     share 0 ^ share 1 ^ share 2
//!
//!   off len
//!     0   2  format      u16   1
//!     2   1  roles             1 opens, 2 settles, 3 both
//!            then for each slot:
//!         2  count       u16   of its data keys, which follow those of the slots before
//!       32n  keys              encrypted: secret of seals if it opens, of proofs if it settles, data keys
//!        16  tag               of AES-256-GCM
//!   nonce = 11 zeros | roles      AAD = slot u16 | number of data keys before u32
//! ```
//! A blank slot without data keys follows the last one. It unlocks the master secrets while no slot is
//! running.
//!
//! Numbers are big-endian. The plaintext is determined by the build, so one key and nonce never encrypt two
//! different contents.
//!
//! Invariant: all disks of one zone together decrypt nothing. The disks of two zones decrypt everything.

use std::path::Path;

use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use world::disk::Disk;
use zeroize::Zeroizing;

use super::{
    BuildSecret, KeyTextError, ProofMaster, SECRET_LEN, SealMaster, SecretBytes, SlotShare, derive, key_file,
    key_text, parse_key,
};
use crate::error::FileError;
use crate::id::{BuildId, KeyId, SlotNo};

/// Zones of a data centre.
pub const ZONES: u8 = 3;

const FORMAT: u16 = 1;
const OPENS: u8 = 1;
const SETTLES: u8 = 2;
const TAG_LEN: usize = 16;

const ZONE_KIND: &str = "zone";
const ZONE_LEN: usize = 1 + 2 * SECRET_LEN;

/// The two of the three key parts that one zone's nodes hold.
pub struct ZoneKey {
    /// Number of the zone, from 0, and of the part that it lacks.
    zone: u8,
    /// Parts of the next zone and of the one after it.
    parts: [SecretBytes; 2],
}

impl BuildSecret {
    /// Returns the parts for a zone, by its number from 0.
    pub fn zone_key(&self, build: BuildId, zone: u8) -> ZoneKey {
        assert!(zone < ZONES, "a data centre has {ZONES} zones, and none has number {zone}");
        let part = |steps| derive(&self.0, &build.0, &[b"hongbao/zone-part/v1", &[(zone + steps) % ZONES]]);
        ZoneKey { zone, parts: [part(1), part(2)] }
    }

    /// Encrypts the keys that a node needs for a build. `data_keys` gives the number of data keys of each
    /// slot. A node that opens needs `seals`, and a node that settles needs `proofs`.
    pub fn seal_slots(
        &self,
        build: BuildId,
        (seals, proofs): (Option<&SealMaster>, Option<&ProofMaster>),
        data_keys: &[u16],
    ) -> Vec<u8> {
        let roles = u8::from(seals.is_some()) * OPENS + u8::from(proofs.is_some()) * SETTLES;
        let secrets: Vec<&SecretBytes> =
            seals.map(|seals| &seals.0).into_iter().chain(proofs.map(|proofs| &proofs.0)).collect();
        let [zone, other] = [0, 1].map(|zone| self.zone_key(build, zone));
        let mut file = [&FORMAT.to_be_bytes()[..], &[roles]].concat();
        let mut before = 0;
        for (slot, count) in (0..=u16::MAX).map(SlotNo).zip(data_keys) {
            let missing = other.share(build, slot, 0).expect("zone 1 lacks another part");
            let mut content =
                Zeroizing::new(Vec::<u8>::with_capacity(SECRET_LEN * (2 + usize::from(*count))));
            secrets.iter().for_each(|secret| content.extend_from_slice(secret.as_slice()));
            for number in before + 1..=before + usize::from(*count) {
                let key = KeyId(u16::try_from(number).expect("data keys are numbered by u16"));
                content.extend_from_slice(self.data_key(build, key).as_slice());
            }
            let (nonce, aad) = context(roles, slot, before);
            let cipher = zone.cipher(build, slot, &missing);
            let tag = cipher.encrypt_inout_detached((&nonce).into(), &aad, content.as_mut_slice().into());
            let tag: [u8; TAG_LEN] = tag.expect("2 MiB are within AES-GCM's limits").into();
            file.extend([&count.to_be_bytes()[..], content.as_slice(), &tag].concat());
            before += usize::from(*count);
        }
        file
    }
}

fn context(roles: u8, slot: SlotNo, before: usize) -> ([u8; 12], [u8; 6]) {
    let mut nonce = [0; 12];
    let mut aad = [0; 6];
    nonce[11] = roles;
    aad[..2].copy_from_slice(&slot.0.to_be_bytes());
    let before = u32::try_from(before).expect("data keys are numbered by u16");
    aad[2..].copy_from_slice(&before.to_be_bytes());
    (nonce, aad)
}

impl ZoneKey {
    pub fn zone(&self) -> u8 {
        self.zone
    }

    /// Returns share `number` of a slot's key, or `None` if it is the share that this zone lacks.
    pub fn share(&self, build: BuildId, slot: SlotNo, number: u8) -> Option<SlotShare> {
        let steps = if number < ZONES { (number + ZONES - self.zone) % ZONES } else { 0 };
        let part = self.parts.get(usize::from(steps).checked_sub(1)?)?;
        Some(SlotShare(derive(part, &build.0, &[b"hongbao/slot-share/v1", &slot.0.to_be_bytes()])))
    }

    fn cipher(&self, build: BuildId, slot: SlotNo, missing: &SlotShare) -> Aes256Gcm {
        let mut key = missing.0.clone();
        for share in (0..ZONES).filter_map(|number| self.share(build, slot, number)) {
            key.iter_mut().zip(share.0.iter()).for_each(|(byte, share)| *byte ^= share);
        }
        Aes256Gcm::new((&*key).into())
    }

    /// Decrypts a slot's keys, given the share that this zone lacks. Returns `None` if the share is wrong.
    pub fn open(
        &self,
        build: BuildId,
        slot: SlotNo,
        sealed: &SealedSlots,
        missing: &SlotShare,
    ) -> Option<SlotKeys> {
        let (before, sealed_keys) = sealed.slots.get(usize::from(slot.0))?;
        let (content, tag) = sealed_keys.split_last_chunk::<TAG_LEN>()?;
        let mut content = Zeroizing::new(content.to_vec());
        let (nonce, aad) = context(sealed.roles, slot, *before);
        let cipher = self.cipher(build, slot, missing);
        let opened =
            cipher.decrypt_inout_detached((&nonce).into(), &aad, content.as_mut_slice().into(), tag.into());
        opened.ok()?;
        let mut secrets = content.as_chunks::<SECRET_LEN>().0.iter().copied().map(Zeroizing::new);
        let mut of_role = |role: u8| if sealed.roles & role == 0 { None } else { secrets.next() };
        let seals = of_role(OPENS).map(SealMaster);
        let proofs = of_role(SETTLES).map(ProofMaster);
        Some(SlotKeys { seals, proofs, before: *before, data: secrets.collect() })
    }

    pub fn to_text(&self) -> Zeroizing<String> {
        let [next, last] = &self.parts;
        let bytes = Zeroizing::new([&[self.zone][..], next.as_slice(), last.as_slice()].concat());
        key_text(ZONE_KIND, &bytes)
    }

    pub fn parse(text: &str) -> Result<ZoneKey, KeyTextError> {
        let bytes: Zeroizing<[u8; ZONE_LEN]> = parse_key(ZONE_KIND, text)?;
        let [next, last] = [1, 1 + SECRET_LEN].map(|from| {
            let part = bytes[from..].first_chunk::<SECRET_LEN>().expect("it has two parts");
            Zeroizing::new(*part)
        });
        if bytes[0] < ZONES {
            Ok(ZoneKey { zone: bytes[0], parts: [next, last] })
        } else {
            Err(KeyTextError::DAMAGED)
        }
    }
}

key_file!(ZoneKey);

/// The encrypted keys of all slots, as stored on a node's disk.
pub struct SealedSlots {
    roles: u8,
    /// Number of data keys of the slots before, and the slot's keys with their tag.
    slots: Vec<(usize, Vec<u8>)>,
}

impl SealedSlots {
    pub fn load(disk: &dyn Disk, path: &Path) -> Result<SealedSlots, FileError> {
        let bytes = disk.read(path).map_err(|cause| FileError::new(path, cause))?;
        SealedSlots::parse(&bytes).ok_or_else(|| FileError::new(path, KeyTextError::DAMAGED))
    }

    /// Returns true if these are the keys of a node that settles.
    pub fn settles(&self) -> bool {
        self.roles & SETTLES != 0
    }

    /// Returns the positions of a slot's data keys among all data keys.
    #[cfg(feature = "open")]
    pub(crate) fn places(&self, slot: SlotNo) -> std::ops::Range<usize> {
        let secrets = self.roles.count_ones() as usize;
        let of = |(before, keys): &(usize, Vec<u8>)| *before..before + keys.len() / SECRET_LEN - secrets;
        self.slots.get(usize::from(slot.0)).map_or(0..0, of)
    }

    /// Reads what [`BuildSecret::seal_slots`] wrote; `None` for anything else.
    pub fn parse(bytes: &[u8]) -> Option<SealedSlots> {
        let ([f0, f1, roles], mut rest) = bytes.split_first_chunk::<3>()?;
        if u16::from_be_bytes([*f0, *f1]) != FORMAT || !(1..=3).contains(roles) {
            return None;
        }
        let mut slots = Vec::new();
        let mut before = 0;
        while !rest.is_empty() {
            let (count, after) = rest.split_first_chunk::<2>()?;
            let count = usize::from(u16::from_be_bytes(*count));
            let keys = roles.count_ones() as usize + count;
            let (sealed, after) = after.split_at_checked(keys * SECRET_LEN + TAG_LEN)?;
            slots.push((before, sealed.to_vec()));
            before += count;
            rest = after;
        }
        let is_possible = before <= usize::from(u16::MAX);
        is_possible.then_some(SealedSlots { roles: *roles, slots })
    }
}

/// Keys with which a node opens and settles packets of one slot.
pub struct SlotKeys {
    /// Secret of the seals, if the node opens packets.
    pub seals: Option<SealMaster>,
    /// Secret of the proofs, if it settles.
    pub proofs: Option<ProofMaster>,
    /// Number of data keys of the slots before.
    pub(crate) before: usize,
    pub(crate) data: Vec<SecretBytes>,
}
