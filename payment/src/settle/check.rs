//! The checks of an opening that the books cannot make: data keys, and the access node's proof of issue.
//!
//! Invariant: the queue is not trusted to hold only what the opener put there.

use ticket::digest::equal;
use ticket::open::{OpenKeyring, RecordError};
use ticket::opening::Opening;
use ticket::proof::Proofs;
use ticket::user::NameKey;
use world::mutant::{Mutant, armed};

use crate::open::TrueAmount;
use crate::row::Reason;

/// Returns the reason to reject an opening, if any. The reason is suspicious if no access node issued exactly
/// this opening, because the packet may then be another user's. A record whose key was revoked since the open
/// is not decrypted. Fails while the data key is missing.
pub(super) fn check(
    keys: &OpenKeyring,
    proofs: &Proofs,
    name_key: Option<&NameKey>,
    opening: &Opening,
) -> Result<Option<Reason>, RecordError> {
    let record = &opening.record;
    if opening.packet != record.packet_id(keys.build()) || opening.key != record.key_id() {
        return Ok(Some(Reason::Altered));
    }
    if !equal(&proofs.of(opening), &opening.proof) && !armed(Mutant::ProofIgnored) {
        return Ok(Some(Reason::NotIssued));
    }
    // The proof covers the number only. An opener could put its accomplice's name beside it.
    if !opening.owner().is_genuine(name_key) {
        return Ok(Some(Reason::Altered));
    }
    let packet = match keys.open(opening.position(), record) {
        Ok(packet) => packet,
        Err(locked @ RecordError::Locked(_)) => return Err(locked),
        Err(RecordError::Revoked(_)) => return Ok(Some(Reason::KeyRevoked)),
        Err(RecordError::NotWhitelisted(_)) => return Ok(Some(Reason::KeyUnlisted)),
        Err(_) => return Ok(Some(Reason::Forged)),
    };
    assert!(packet.id == opening.packet, "the keyring and the record agree on the packet");
    // The plan mints no packet of nothing.
    Ok((packet.amount != opening.amount || packet.amount.is_zero()).then_some(Reason::Altered))
}

/// Returns the amount in an opening's record; `None` without a usable data key.
pub(super) fn amount(keys: &OpenKeyring, proofs: &Proofs, opening: &Opening) -> Option<TrueAmount> {
    if !equal(&proofs.of(opening), &opening.proof) {
        return Some(TrueAmount::Forged);
    }
    match keys.open(opening.position(), &opening.record) {
        Ok(packet) => Some(TrueAmount::Genuine(packet.amount)),
        Err(RecordError::BadTag(_) | RecordError::BadContent(_)) => Some(TrueAmount::Forged),
        // An unknown key may be that of an amendment which this node lacks.
        Err(_) => None,
    }
}

/// Returns true if an access node issued the opening like this.
pub(super) fn is_issued(reason: Option<Reason>) -> bool {
    !reason.is_some_and(Reason::is_suspicious)
}
