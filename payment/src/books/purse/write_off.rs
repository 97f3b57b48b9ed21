//! A write-off: finance's word that a lost cluster paid a user for packets that nobody can name any more.
//!
//! ```text
//!   paid 8 | count 2 | slot 2 ... | signature 64
//! ```
//! The lost cluster can have paid only packets of slots that had begun, and those slots never issue again. So its
//! payments count against their credits, also against one whose ticket is opened again later. The rest is unbacked.
//!
//! Invariant: a payment from before a restore is never set off against a packet that was won after it.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use ticket::id::SlotNo;
use ticket::money::Fen;
use ticket::sign::{Signature, SigningKey, VerifyingKey};

use super::id::PurseId;
use super::wire::{get_array, get_fen, put_count};

const DOMAIN: &str = "hongbao/write-off";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOff {
    /// All that the user had received when the cluster was restored.
    #[serde(rename = "paid_fen")]
    pub paid: Fen,
    /// The slots that had begun by then.
    pub slots: BTreeSet<SlotNo>,
    pub signature: Signature,
}

impl WriteOff {
    pub fn sign(purse: PurseId, paid: Fen, slots: BTreeSet<SlotNo>, key: &SigningKey) -> WriteOff {
        let signature = key.sign(DOMAIN, &signed_part(purse, paid, &slots));
        WriteOff { paid, slots, signature }
    }

    pub fn is_signed_by(&self, purse: PurseId, key: &VerifyingKey) -> bool {
        key.verify(DOMAIN, &signed_part(purse, self.paid, &self.slots), &self.signature).is_ok()
    }

    /// Returns the part of the payments that these credits do not explain.
    pub fn unbacked(&self, credits: impl Iterator<Item = (SlotNo, Fen)>) -> Fen {
        let earlier = credits.filter(|(slot, _)| self.slots.contains(slot));
        earlier.fold(self.paid, |left, (_, amount)| left.checked_sub(amount).unwrap_or_default())
    }

    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        put_figures(bytes, self.paid, &self.slots);
        bytes.put_slice(&self.signature.0);
    }

    pub(super) fn read(bytes: &mut &[u8]) -> Option<WriteOff> {
        let paid = get_fen(bytes)?;
        let count = bytes.try_get_u16().ok()?;
        let slots = (0..count).map(|_| bytes.try_get_u16().ok().map(SlotNo)).collect::<Option<Vec<_>>>()?;
        let signature = Signature(get_array(bytes)?);
        let is_canonical = slots.is_sorted_by(|one, next| one < next);
        is_canonical.then(|| WriteOff { paid, slots: slots.into_iter().collect(), signature })
    }
}

fn signed_part(purse: PurseId, paid: Fen, slots: &BTreeSet<SlotNo>) -> Vec<u8> {
    let mut bytes = purse.to_bytes().to_vec();
    put_figures(&mut bytes, paid, slots);
    bytes
}

fn put_figures(bytes: &mut Vec<u8>, paid: Fen, slots: &BTreeSet<SlotNo>) {
    bytes.put_u64(paid.get());
    put_count(bytes, slots.len());
    slots.iter().for_each(|slot| bytes.put_u16(slot.0));
}

#[cfg(test)]
mod tests {
    use ticket::id::{BuildId, UserId};

    use super::*;

    #[test]
    fn a_write_off_is_stored_as_drawn_and_signed_for_one_purse_and_sum() {
        let key = SigningKey::from_bytes([9; 32]);
        let [own, other] = [1, 2].map(|user| PurseId::of(BuildId([7; 16]), &UserId(user).into()));
        let signed = WriteOff::sign(own, Fen::new(258), [SlotNo(3)].into(), &key);
        let mut bytes = Vec::new();
        signed.write(&mut bytes);
        assert_eq!(bytes, [&[0, 0, 0, 0, 0, 0, 1, 2, 0, 1, 0, 3][..], &signed.signature.0].concat());
        assert_eq!(WriteOff::read(&mut &bytes[..]).as_ref(), Some(&signed));
        assert!(signed.is_signed_by(own, &key.verifying_key()));
        assert!(!signed.is_signed_by(other, &key.verifying_key()));
        assert!(!WriteOff { paid: Fen::new(259), ..signed }.is_signed_by(own, &key.verifying_key()));
    }
}
