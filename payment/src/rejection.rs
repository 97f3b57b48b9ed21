//! A rejected opening that has no row: its content, and the reason for the rejection.
//!
//! ```text
//!   off len
//!     0   1  format id, 1
//!     1   1  reason (row.rs)
//!     2   n  the opening as it travelled in the queue (ticket::opening)
//! ```
//! A rejection never takes the packet's row, so a forger cannot occupy a packet before its owner opens it. An
//! opening that was really issued, under a key that was revoked later, gets a rejected row instead. A
//! reinstated duplicate stays here, beside the row that it replaced. If that row had the same user, it
//! overwrites the duplicate.
//!
//! Invariant: only the first rejection for each packet, user and proof is stored. It is kept for ever as
//! evidence.

use bytes::Bytes;
use ticket::id::{PacketId, UserId};
use ticket::opening::Opening;

use crate::row::{Reason, StoredError};

pub const FORMAT: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub reason: Reason,
    pub opening: Opening,
}

impl Rejection {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT, self.reason as u8];
        bytes.extend_from_slice(&self.opening.encode());
        Bytes::from(bytes)
    }

    pub fn decode(packet: PacketId, user: UserId, bytes: &[u8]) -> Result<Rejection, StoredError> {
        let error = |reason| StoredError::new("rejection", packet, reason);
        let (head, body) = bytes.split_first_chunk::<2>().ok_or_else(|| error("too short"))?;
        if head[0] != FORMAT {
            return Err(error("unknown format"));
        }
        let reason = Reason::from_u8(head[1]).ok_or_else(|| error("unknown reason"))?;
        let opening = Opening::decode(body).map_err(|_| error("its opening cannot be read"))?;
        if opening.packet != packet || opening.user != user {
            return Err(error("it stands under another opening's key"));
        }
        Ok(Rejection { reason, opening })
    }
}
