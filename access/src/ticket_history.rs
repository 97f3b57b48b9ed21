//! The ticket history. The client carries a signed count of its packets, so any node can enforce the limits
//! without a remote call.
//!
//! ```text
//!   0  version 3 | 1  wins u32 | 5  last ticket: node u16, boot epoch u32, counter u48 | 17  MAC 16    = 33 bytes
//!   MAC = LightMAC( keys of (event, build) ; bytes 0..17 | user u64 )
//!
//!   0  version 4 | 1  as above | 17  slot u16, day u16, wins in the slot u32, on the day u32 | 29  MAC 16 = 45 bytes
//!   MAC = LightMAC( other keys of (event, build) ; bytes 0..29 | user u64 )
//! ```
//! Version 4 is for events that limit slots or days.
//!
//! Clients receive it as base64url without padding. A history and its ticket travel in one answer, so a
//! history that names a ticket proves that the user received it. A client may drop its history or present an
//! old one. The node's user state and settlement then enforce the limits. Such a user may win one packet at
//! each node, and learns of the limit when opening it.
//!
//! Invariant: a history that verifies was written by a node of this event for this user.

use base64_simd::{AsOut, URL_SAFE_NO_PAD};
use ticket::digest::equal;
use ticket::id::{BuildId, SlotNo, UserId};
use ticket::light_mac::LightMac;
use ticket::seal::SealNumber;

use crate::period_wins::{Period, PeriodWins};

const MAC_LEN: usize = 16;
const USER_LEN: usize = 8;
const VERSION: u8 = 3;
const BODY_LEN: usize = 17;
pub const VERSION_WITH_PERIODS: u8 = 4;
const BODY_WITH_PERIODS_LEN: usize = 29;
const HISTORY_LEN_MAX: usize = BODY_WITH_PERIODS_LEN + MAC_LEN;

/// Packets issued to a user, as the client carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TicketHistory {
    pub wins: u32,
    pub periods: PeriodWins,
    pub last_ticket: SealNumber,
}

/// Each version has keys of its own, because a pair of keys takes messages of one length.
pub struct HistorySealer {
    plain: LightMac,
    with_periods: LightMac,
}

impl HistorySealer {
    /// Derives the keys of this event and build from the key that all nodes share.
    pub fn new(shared: &[u8; 32], event: &str, build: BuildId) -> HistorySealer {
        let derive = |context: &str| {
            let mut hasher = blake3::Hasher::new_derive_key(context);
            hasher.update(shared).update(&build.0).update(event.as_bytes());
            let mut keys = [[0u8; 32]; 2];
            hasher.finalize_xof().fill(keys.as_flattened_mut());
            LightMac::new(keys.each_ref())
        };
        HistorySealer {
            plain: derive("hongbao ticket history v3"),
            with_periods: derive("hongbao ticket history v4"),
        }
    }

    pub fn seal(&self, user: UserId, history: &TicketHistory) -> String {
        let has_periods = history.periods != PeriodWins::default();
        let body_len = if has_periods { BODY_WITH_PERIODS_LEN } else { BODY_LEN };
        let mut bytes = [0u8; HISTORY_LEN_MAX];
        bytes[0] = if has_periods { VERSION_WITH_PERIODS } else { VERSION };
        bytes[1..5].copy_from_slice(&history.wins.to_be_bytes());
        bytes[5..17].copy_from_slice(&history.last_ticket.to_nonce());
        bytes[17..19].copy_from_slice(&history.periods.period.slot.0.to_be_bytes());
        bytes[19..21].copy_from_slice(&history.periods.period.day.to_be_bytes());
        bytes[21..25].copy_from_slice(&history.periods.in_slot.to_be_bytes());
        bytes[25..29].copy_from_slice(&history.periods.on_day.to_be_bytes());
        let mac = self.mac(user, &bytes[..body_len]).expect("the body has the length of its version");
        bytes[body_len..][..MAC_LEN].copy_from_slice(&mac);
        URL_SAFE_NO_PAD.encode_to_string(&bytes[..body_len + MAC_LEN])
    }

    /// Verifies and decodes a client's history. Returns `None` if it was altered, or belongs to another user,
    /// event or build.
    pub fn open(&self, user: UserId, text: &str) -> Option<TicketHistory> {
        if HISTORY_LEN_MAX / 3 * 4 < text.len() {
            return None;
        }
        let mut buffer = [0u8; HISTORY_LEN_MAX];
        let bytes = URL_SAFE_NO_PAD.decode(text.as_bytes(), buffer[..].as_out()).ok()?;
        let (body, mac) = bytes.split_last_chunk::<MAC_LEN>()?;
        if !equal(&self.mac(user, body)?, mac) {
            return None;
        }
        Some(TicketHistory {
            wins: u32::from_be_bytes(field(body, 1)?),
            periods: read_periods(body).unwrap_or_default(),
            last_ticket: SealNumber::from_nonce(field(body, 5)?),
        })
    }

    /// Returns the MAC of a body; `None` unless its version is known and its length is that version's.
    fn mac(&self, user: UserId, body: &[u8]) -> Option<[u8; MAC_LEN]> {
        match (*body.first()?, body.len()) {
            (VERSION, BODY_LEN) => Some(self.plain.tag(&message::<{ BODY_LEN + USER_LEN }>(body, user))),
            (VERSION_WITH_PERIODS, BODY_WITH_PERIODS_LEN) => {
                Some(self.with_periods.tag(&message::<{ BODY_WITH_PERIODS_LEN + USER_LEN }>(body, user)))
            }
            _ => None,
        }
    }
}

fn message<const LEN: usize>(body: &[u8], user: UserId) -> [u8; LEN] {
    let mut message = [0u8; LEN];
    message[..LEN - USER_LEN].copy_from_slice(body);
    message[LEN - USER_LEN..].copy_from_slice(&user.0.to_be_bytes());
    message
}

/// Reads the counts of slot and day; `None` for a body of version 3, which ends before them.
fn read_periods(body: &[u8]) -> Option<PeriodWins> {
    let slot = SlotNo(u16::from_be_bytes(field(body, 17)?));
    let day = u16::from_be_bytes(field(body, 19)?);
    Some(PeriodWins {
        period: Period { slot, day },
        in_slot: u32::from_be_bytes(field(body, 21)?),
        on_day: u32::from_be_bytes(field(body, 25)?),
    })
}

fn field<const LEN: usize>(body: &[u8], offset: usize) -> Option<[u8; LEN]> {
    body.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealer() -> HistorySealer {
        HistorySealer::new(&[7; 32], "spring", BuildId([1; 16]))
    }

    fn history() -> TicketHistory {
        let last_ticket = SealNumber { node: 258, boot_epoch: 7, counter: (1 << 48) - 2 };
        TicketHistory { wins: 2, periods: PeriodWins::default(), last_ticket }
    }

    fn history_with_periods() -> TicketHistory {
        let period = Period { slot: SlotNo(5), day: 1 };
        TicketHistory { periods: PeriodWins { period, in_slot: 1, on_day: 2 }, ..history() }
    }

    #[test]
    fn a_history_carries_the_counts_of_slot_and_day() {
        let text = sealer().seal(UserId(42), &history_with_periods());
        assert_eq!(text, "BAAAAAIBAgAAAAf_______4ABQABAAAAAQAAAAJst4dI-gNnnxisiODWBswh");
        assert_eq!(sealer().open(UserId(42), &text), Some(history_with_periods()));
        assert_eq!(sealer().open(UserId(43), &text), None);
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
        check_alterations(&history());
        check_alterations(&history_with_periods());
    }

    fn check_alterations(history: &TicketHistory) {
        let text = sealer().seal(UserId(42), history);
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
