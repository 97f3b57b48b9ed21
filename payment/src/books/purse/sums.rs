//! The totals of a build's purses. Each data group keeps the totals of its own purses.
//!
//! ```text
//!   format 1 | released 8 | owed 8 | sending 8 | paid 8 | lapsed 8 | purses 8 | open orders 8 | next place 8
//!   format 2 goes on, and is written only while money is held: held purses 8 | held 8
//! ```
//! Invariant I15: released = owed + sending + paid + lapsed.

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use ticket::money::{self, Fen, Tally};

use super::wire::get_fen;

pub const FORMAT: u8 = 2;
const FIRST_FORMAT: u8 = 1;

/// The state of the money of one purse, or of many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums {
    /// Confirmed credits that a treasurer has signed for payment.
    #[serde(rename = "released_fen")]
    pub released: Fen,
    /// Money that is in no order.
    #[serde(rename = "owed_fen")]
    pub owed: Fen,
    /// Money in orders without a final answer.
    #[serde(rename = "sending_fen")]
    pub sending: Fen,
    #[serde(rename = "paid_fen")]
    pub paid: Fen,
    /// Money that went back to the sponsors after the deadline.
    #[serde(rename = "lapsed_fen")]
    pub lapsed: Fen,
    pub purses: u64,
    pub open_orders: u64,
}

impl Sums {
    /// Returns true if I15 holds.
    pub fn is_balanced(&self) -> bool {
        money::sum([self.owed, self.sending, self.paid, self.lapsed]) == Some(self.released)
    }

    pub fn checked_add(self, other: Sums) -> Option<Sums> {
        self.combine(other, u64::checked_add)
    }

    pub fn checked_sub(self, other: Sums) -> Option<Sums> {
        self.combine(other, u64::checked_sub)
    }

    fn combine(self, other: Sums, operate: fn(u64, u64) -> Option<u64>) -> Option<Sums> {
        let fen = |own: Fen, other: Fen| operate(own.get(), other.get()).map(Fen::new);
        Some(Sums {
            released: fen(self.released, other.released)?,
            owed: fen(self.owed, other.owed)?,
            sending: fen(self.sending, other.sending)?,
            paid: fen(self.paid, other.paid)?,
            lapsed: fen(self.lapsed, other.lapsed)?,
            purses: operate(self.purses, other.purses)?,
            open_orders: operate(self.open_orders, other.open_orders)?,
        })
    }
}

/// The record that one group stores for a build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupSums {
    pub sums: Sums,
    /// The purses of held users that owe money.
    pub held: Tally,
    /// The end of the group's list of purses with work.
    pub next_place: u64,
}

impl GroupSums {
    fn format(&self) -> u8 {
        if self.held == Tally::default() { FIRST_FORMAT } else { FORMAT }
    }

    pub fn encode(&self) -> Bytes {
        let Sums { released, owed, sending, paid, lapsed, purses, open_orders } = self.sums;
        let mut bytes = Vec::new();
        bytes.put_u8(self.format());
        [released, owed, sending, paid, lapsed].into_iter().for_each(|amount| bytes.put_u64(amount.get()));
        [purses, open_orders, self.next_place].into_iter().for_each(|count| bytes.put_u64(count));
        if self.format() == FORMAT {
            bytes.put_u64(self.held.count);
            bytes.put_u64(self.held.fen.get());
        }
        bytes.into()
    }

    pub fn decode(bytes: &[u8]) -> Option<GroupSums> {
        let (&format, mut bytes) = bytes.split_first()?;
        let sums = Sums {
            released: get_fen(&mut bytes)?,
            owed: get_fen(&mut bytes)?,
            sending: get_fen(&mut bytes)?,
            paid: get_fen(&mut bytes)?,
            lapsed: get_fen(&mut bytes)?,
            purses: bytes.try_get_u64().ok()?,
            open_orders: bytes.try_get_u64().ok()?,
        };
        let next_place = bytes.try_get_u64().ok()?;
        let held = match format {
            FORMAT => Tally { count: bytes.try_get_u64().ok()?, fen: get_fen(&mut bytes)? },
            _ => Tally::default(),
        };
        let group = GroupSums { sums, held, next_place };
        (bytes.is_empty() && group.format() == format).then_some(group)
    }
}
