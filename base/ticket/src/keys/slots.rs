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
//! Format 2 is that of an amended build. The amendment's id (8) follows the roles. Each slot begins with its
//! number (2), and lists the ids of its data keys (2 each) after their count. The blank slot has the highest
//! number. The nonce begins with the amendment's id, and the AAD is the slot's number and the keys' ids.
//!
//! Numbers are big-endian. The plaintext is determined by the edition, so one key and nonce never encrypt two
//! different contents.
//!
//! Invariant: all disks of one zone together decrypt nothing. The disks of two zones decrypt everything.

use std::collections::BTreeMap;
use std::path::Path;

use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use world::disk::Disk;
use zeroize::Zeroizing;

use super::{BuildSecret, KeyTextError, ProofMaster, SECRET_LEN, SealMaster, SlotShare, derive};
use crate::amendment::{AmendmentId, Lot};
use crate::error::FileError;
use crate::id::{BuildId, KeyId, SlotNo};
use crate::key_format::{SecretBytes, key_file, key_text, parse_key};

/// Zones of a data centre.
pub const ZONES: u8 = 3;

/// The blank slot of an amended build.
pub const BLANK_SLOT: SlotNo = SlotNo(u16::MAX);

const FORMAT: u16 = 1;
pub const FORMAT_AMENDED: u16 = 2;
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
    pub fn seal_slots(&self, build: BuildId, masters: Masters<'_>, data_keys: &[u16]) -> Vec<u8> {
        let roles = roles_of(masters);
        let mut file = [&FORMAT.to_be_bytes()[..], &[roles]].concat();
        let mut before = 0;
        for (slot, count) in (0..=u16::MAX).map(SlotNo).zip(data_keys) {
            let ids = consecutive(before, *count).expect("data keys are numbered by u16");
            let keys: Vec<SecretBytes> = ids.iter().map(|key| self.data_key(build, *key)).collect();
            file.extend(count.to_be_bytes());
            file.extend(self.seal_slot((build, slot), masters, &keys, &context(roles, slot, before)));
            before += count;
        }
        file
    }

    /// Does the same for a build whose newest amendment is `amendment`, and which has these slots and lots.
    pub fn seal_amended_slots(
        &self,
        (build, amendment): (BuildId, AmendmentId),
        masters: Masters<'_>,
        slots: impl IntoIterator<Item = SlotNo>,
        lots: &[Lot],
    ) -> Vec<u8> {
        let roles = roles_of(masters);
        let mut file = [&FORMAT_AMENDED.to_be_bytes()[..], &[roles], &amendment.0].concat();
        for slot in slots.into_iter().chain([BLANK_SLOT]) {
            let mut ids = Vec::new();
            let mut keys = Vec::new();
            for lot in lots.iter().filter(|lot| lot.slot == slot) {
                let secret = self.of_amendment(lot.amendment);
                ids.extend(lot.keys());
                keys.extend(lot.keys().map(|key| secret.data_key(build, key)));
            }
            let count = u16::try_from(ids.len()).expect("data keys are numbered by u16");
            file.extend(slot.0.to_be_bytes());
            file.extend(count.to_be_bytes());
            file.extend(ids.iter().flat_map(|key| key.0.to_be_bytes()));
            let context = amended_context(roles, amendment, slot, &ids);
            file.extend(self.seal_slot((build, slot), masters, &keys, &context));
        }
        file
    }

    /// Returns the encrypted keys of one slot, followed by their tag.
    fn seal_slot(
        &self,
        (build, slot): (BuildId, SlotNo),
        (seals, proofs): Masters<'_>,
        data_keys: &[SecretBytes],
        Context { nonce, aad }: &Context,
    ) -> Vec<u8> {
        let masters = seals.map(|seals| &seals.0).into_iter().chain(proofs.map(|proofs| &proofs.0));
        let mut content = Zeroizing::new(Vec::<u8>::with_capacity(SECRET_LEN * (2 + data_keys.len())));
        masters.chain(data_keys).for_each(|secret| content.extend_from_slice(secret.as_slice()));
        let [zone, other] = [0, 1].map(|zone| self.zone_key(build, zone));
        let missing = other.share(build, slot, 0).expect("zone 1 lacks another part");
        let cipher = zone.cipher(build, slot, &missing);
        let tag = cipher.encrypt_inout_detached(nonce.into(), aad, content.as_mut_slice().into());
        let tag: [u8; TAG_LEN] = tag.expect("2 MiB are within AES-GCM's limits").into();
        [content.as_slice(), &tag].concat()
    }
}

/// The secret of the seals for a node that opens, and that of the proofs for one that settles.
type Masters<'a> = (Option<&'a SealMaster>, Option<&'a ProofMaster>);

fn roles_of((seals, proofs): Masters<'_>) -> u8 {
    u8::from(seals.is_some()) * OPENS + u8::from(proofs.is_some()) * SETTLES
}

/// Returns the ids of `count` keys that follow `before` others; `None` if they exceed 16 bits.
fn consecutive(before: u16, count: u16) -> Option<Vec<KeyId>> {
    (1..=count).map(|number| before.checked_add(number).map(KeyId)).collect()
}

/// Nonce and associated data of one slot's keys.
struct Context {
    nonce: [u8; 12],
    aad: Vec<u8>,
}

fn context(roles: u8, slot: SlotNo, before: u16) -> Context {
    let mut nonce = [0; 12];
    nonce[11] = roles;
    Context { nonce, aad: [&slot.0.to_be_bytes()[..], &u32::from(before).to_be_bytes()].concat() }
}

fn amended_context(roles: u8, amendment: AmendmentId, slot: SlotNo, ids: &[KeyId]) -> Context {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&amendment.0);
    nonce[9..11].copy_from_slice(&FORMAT_AMENDED.to_be_bytes());
    nonce[11] = roles;
    let numbers = std::iter::once(slot.0).chain(ids.iter().map(|key| key.0));
    Context { nonce, aad: numbers.flat_map(u16::to_be_bytes).collect() }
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
        let SealedSlot { ids, context: Context { nonce, aad }, keys } = sealed.slots.get(&slot)?;
        let (content, tag) = keys.split_last_chunk::<TAG_LEN>()?;
        let mut content = Zeroizing::new(content.to_vec());
        let cipher = self.cipher(build, slot, missing);
        let opened =
            cipher.decrypt_inout_detached(nonce.into(), aad, content.as_mut_slice().into(), tag.into());
        opened.ok()?;
        let mut secrets = content.as_chunks::<SECRET_LEN>().0.iter().copied().map(Zeroizing::new);
        let mut of_role = |role: u8| if sealed.roles & role == 0 { None } else { secrets.next() };
        let seals = of_role(OPENS).map(SealMaster);
        let proofs = of_role(SETTLES).map(ProofMaster);
        Some(SlotKeys { seals, proofs, data: ids.iter().copied().zip(secrets).collect() })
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
    slots: BTreeMap<SlotNo, SealedSlot>,
}

struct SealedSlot {
    ids: Vec<KeyId>,
    context: Context,
    /// The encrypted keys, and their tag.
    keys: Vec<u8>,
}

fn take_u16(rest: &mut &[u8]) -> Option<u16> {
    let (number, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(u16::from_be_bytes(*number))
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

    /// Returns the ids of a slot's data keys.
    pub(crate) fn ids(&self, slot: SlotNo) -> &[KeyId] {
        self.slots.get(&slot).map_or(&[], |slot| &slot.ids)
    }

    /// Reads what [`BuildSecret::seal_slots`] or [`BuildSecret::seal_amended_slots`] wrote; `None` for
    /// anything else.
    pub fn parse(mut rest: &[u8]) -> Option<SealedSlots> {
        let format = take_u16(&mut rest)?;
        let roles = *rest.split_off_first().filter(|roles| (1..=3).contains(*roles))?;
        let amendment = match format {
            FORMAT => None,
            FORMAT_AMENDED => Some(AmendmentId(rest.split_off(..size_of::<AmendmentId>())?.try_into().ok()?)),
            _ => return None,
        };
        let mut slots = BTreeMap::new();
        let mut before = 0;
        while !rest.is_empty() {
            let (slot, ids, context) = if let Some(amendment) = amendment {
                let slot = SlotNo(take_u16(&mut rest)?);
                let count = take_u16(&mut rest)?;
                let ids: Vec<KeyId> =
                    (0..count).map(|_| take_u16(&mut rest).map(KeyId)).collect::<Option<_>>()?;
                let context = amended_context(roles, amendment, slot, &ids);
                (slot, ids, context)
            } else {
                let slot = SlotNo(u16::try_from(slots.len()).ok()?);
                let count = take_u16(&mut rest)?;
                let found = (slot, consecutive(before, count)?, context(roles, slot, before));
                before += count;
                found
            };
            let secrets = roles.count_ones() as usize + ids.len();
            let keys = rest.split_off(..secrets * SECRET_LEN + TAG_LEN)?.to_vec();
            slots.insert(slot, SealedSlot { ids, context, keys });
        }
        Some(SealedSlots { roles, slots })
    }
}

/// Keys with which a node opens and settles packets of one slot.
pub struct SlotKeys {
    /// Secret of the seals, if the node opens packets.
    pub seals: Option<SealMaster>,
    /// Secret of the proofs, if it settles.
    pub proofs: Option<ProofMaster>,
    pub(crate) data: Vec<(KeyId, SecretBytes)>,
}
