//! Ticket history: the client carries a count of its packets, so that any node can keep to the limit without a call.
//!
//! ```text
//!   0  version 3 | 1  claims u32 | 5  last ticket: node u16, boot epoch u32, counter u48 | 17  MAC 16    = 33 bytes
//!   MAC = LightMAC( keys of (event, build) ; bytes 0..17 | user u64 )
//! ```
//! Sent to clients as base64url without padding. A history that names a ticket shows that its user received it: both
//! travel in one answer. A client may drop it or bring an old one; then the node's own user state and the settlement
//! keep to the limit.
//!
//! Invariant: a history that verifies was written by a node of this event for this user.

use base64_simd::{AsOut, URL_SAFE_NO_PAD};
use ticket::digest::equal;
use ticket::id::{BuildId, UserId};
use ticket::light_mac::LightMac;
use ticket::seal::SealNumber;

const VERSION: u8 = 3;
const BODY_LEN: usize = 17;
const HISTORY_LEN: usize = 33;

/// Packets issued to a user, as the client carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TicketHistory {
    pub claims: u32,
    pub last_ticket: SealNumber,
}

pub struct HistorySealer(LightMac);

impl HistorySealer {
    /// Derives the keys of this event and build from the key that all nodes share.
    pub fn new(shared: &[u8; 32], event: &str, build: BuildId) -> HistorySealer {
        let mut hasher = blake3::Hasher::new_derive_key("hongbao ticket history v3");
        hasher.update(shared).update(&build.0).update(event.as_bytes());
        let mut keys = [[0u8; 32]; 2];
        hasher.finalize_xof().fill(keys.as_flattened_mut());
        HistorySealer(LightMac::new(keys.each_ref()))
    }

    pub fn seal(&self, user: UserId, history: &TicketHistory) -> String {
        let mut bytes = [0u8; HISTORY_LEN];
        bytes[0] = VERSION;
        bytes[1..5].copy_from_slice(&history.claims.to_be_bytes());
        bytes[5..BODY_LEN].copy_from_slice(&history.last_ticket.to_nonce());
        let mac = self.mac(user, &bytes);
        bytes[BODY_LEN..].copy_from_slice(&mac);
        URL_SAFE_NO_PAD.encode_to_string(bytes)
    }

    /// Reads the text that a client carried; `None` when it is altered, or of another user, event or build.
    pub fn open(&self, user: UserId, text: &str) -> Option<TicketHistory> {
        let mut bytes = [0u8; HISTORY_LEN];
        let text: &[u8; HISTORY_LEN / 3 * 4] = text.as_bytes().try_into().ok()?;
        URL_SAFE_NO_PAD.decode(text, bytes[..].as_out()).ok()?;
        if bytes[0] != VERSION {
            return None;
        }
        equal(&self.mac(user, &bytes), &bytes[BODY_LEN..]).then(|| TicketHistory {
            claims: u32::from_be_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]),
            last_ticket: SealNumber::from_nonce(bytes[5..BODY_LEN].try_into().expect("twelve bytes")),
        })
    }

    /// Returns the MAC of what stands before it in `bytes`.
    fn mac(&self, user: UserId, bytes: &[u8; HISTORY_LEN]) -> [u8; HISTORY_LEN - BODY_LEN] {
        let mut message = [0u8; BODY_LEN + 8];
        message[..BODY_LEN].copy_from_slice(&bytes[..BODY_LEN]);
        message[BODY_LEN..].copy_from_slice(&user.0.to_be_bytes());
        self.0.tag(&message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealer() -> HistorySealer {
        HistorySealer::new(&[7; 32], "spring", BuildId([1; 16]))
    }

    fn history() -> TicketHistory {
        let last_ticket = SealNumber { node: 258, boot_epoch: 7, counter: (1 << 48) - 2 };
        TicketHistory { claims: 2, last_ticket }
    }

    #[test]
    fn a_history_reads_back_for_its_user_event_build_and_key_only() {
        let text = sealer().seal(UserId(42), &history());
        let frozen = "AwAAAAIBAgAAAAf_______72MCPwhJIyy70MF9zyY4Cz";
        assert_eq!(text, frozen);
        assert_eq!(sealer().open(UserId(42), &text), Some(history()));
        assert_eq!(sealer().open(UserId(43), &text), None);
        for other in [
            HistorySealer::new(&[8; 32], "spring", BuildId([1; 16])),
            HistorySealer::new(&[7; 32], "autumn", BuildId([1; 16])),
            HistorySealer::new(&[7; 32], "spring", BuildId([2; 16])),
        ] {
            assert_eq!(other.open(UserId(42), &text), None);
        }
        let former = "AgAAAAIABQAAAYvP5WgAAQIAAAAH_______-P6eiDOkjMS24QhH8oIeToA";
        assert_eq!(sealer().open(UserId(42), former), None, "another version");
    }

    #[test]
    fn a_history_altered_in_any_bit_does_not_open() {
        let text = sealer().seal(UserId(42), &history());
        let bytes = URL_SAFE_NO_PAD.decode_to_vec(&text).expect("base64");
        for bit in 0..bytes.len() * 8 {
            let mut altered = bytes.clone();
            altered[bit / 8] ^= 1 << (bit % 8);
            let altered = URL_SAFE_NO_PAD.encode_to_string(altered);
            assert_eq!(sealer().open(UserId(42), &altered), None, "bit {bit}");
        }
        for text in ["", "x", &text[1..], &format!("{text}A")] {
            assert_eq!(sealer().open(UserId(42), text), None, "{text:?}");
        }
    }
}
