//! The payments of a purse and their returns, each with its own time. Ledger and tax are made from these.
//!
//! ```text
//!   reversed results   count 2 | (number of the order 2 | time 8)...     in ascending order
//! ```
//! A correction turns paid into refused, or refused into paid. So the times of an order's earlier results, with its
//! present state, tell its whole history.
//!
//! Invariant: a correction only adds a movement, and all movements add up to the orders that are paid.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};
use ticket::money::Fen;
use world::UnixMs;

use super::wire::{get_time, put_count};
use super::{OrderState, Purse};

/// Maximum number of corrections of one purse.
pub const REVERSED_MAX: usize = 4_096;

/// An earlier result of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reversed {
    /// The order's number.
    pub order: u16,
    pub concluded_ms: UnixMs,
}

impl Reversed {
    pub(super) fn write_all(all: &BTreeSet<Reversed>, bytes: &mut Vec<u8>) {
        put_count(bytes, all.len());
        for Reversed { order, concluded_ms } in all {
            bytes.put_u16(*order);
            bytes.put_u64(concluded_ms.0);
        }
    }

    pub(super) fn read_all(bytes: &mut &[u8]) -> Option<BTreeSet<Reversed>> {
        let count = bytes.try_get_u16().ok().filter(|count| usize::from(*count) <= REVERSED_MAX)?;
        let mut read = || Some(Reversed { order: bytes.try_get_u16().ok()?, concluded_ms: get_time(bytes)? });
        (0..count).map(|_| read()).collect()
    }
}

/// Money that has reached a user, or has come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Movement {
    /// The order's number.
    pub order: u16,
    pub at: UnixMs,
    pub amount: Fen,
    /// For a return, the time of the payment that came back.
    pub returns: Option<UnixMs>,
}

impl Purse {
    /// Returns the payments and returns, the oldest first. Of those of one moment, returns come first, because they
    /// may free the money of the payments.
    pub fn movements(&self) -> Vec<Movement> {
        let mut movements = Vec::new();
        for (number, order) in (0..).zip(&self.orders) {
            let earlier = self.reversed.iter().filter(|result| result.order == number);
            let times: Vec<UnixMs> =
                earlier.map(|result| result.concluded_ms).chain(order.concluded_ms).collect();
            let mut is_paid = order.state == OrderState::Paid;
            for (place, at) in times.iter().enumerate().rev() {
                let returns = place.checked_sub(1).map(|before| times[before]).filter(|_| !is_paid);
                // A first result that is a refusal moves nothing.
                if is_paid || returns.is_some() {
                    movements.push(Movement { order: number, at: *at, amount: order.amount, returns });
                }
                is_paid = !is_paid;
            }
        }
        movements.sort_by_key(|movement| (movement.at, movement.returns.is_none(), movement.order));
        movements
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::{BuildId, PacketId, SlotNo, UserId};
    use ticket::sign::SigningKey;

    use super::*;
    use crate::books::purse::{Credit, Order, Release};

    /// Returns a purse whose only order has had results at these times, the last of them with this state.
    fn purse(times: &[u64], state: OrderState) -> Purse {
        let amount = Fen::new(80);
        let build = BuildId([1; 16]);
        let credit = Credit { packet: PacketId::from_bytes([1; 12]), slot: SlotNo(0), amount };
        let release = Release::sign(build, UserId(7).into(), vec![credit], &SigningKey::from_bytes([1; 32]));
        let (last, earlier) = times.split_last().expect("a result");
        Purse {
            orders: vec![Order {
                amount,
                by_file: true,
                made_ms: UnixMs(0),
                state,
                concluded_ms: Some(UnixMs(*last)),
            }],
            corrected: earlier.iter().map(|_| 0).collect(),
            reversed: earlier.iter().map(|at| Reversed { order: 0, concluded_ms: UnixMs(*at) }).collect(),
            ..Purse::new(release)
        }
    }

    fn moved(times: &[u64], state: OrderState) -> Vec<(u64, Option<u64>)> {
        let movements = purse(times, state).movements();
        movements.iter().map(|movement| (movement.at.0, movement.returns.map(|paid| paid.0))).collect()
    }

    #[test]
    fn each_correction_adds_one_movement_and_changes_none() {
        assert_eq!(moved(&[1], OrderState::Paid), [(1, None)]);
        assert_eq!(moved(&[1, 2], OrderState::Refused), [(1, None), (2, Some(1))]);
        assert_eq!(moved(&[1, 2, 3], OrderState::Paid), [(1, None), (2, Some(1)), (3, None)]);
    }

    #[test]
    fn a_refusal_moves_nothing_until_it_is_paid_after_all() {
        assert_eq!(moved(&[1], OrderState::Refused), []);
        assert_eq!(moved(&[1, 2], OrderState::Paid), [(2, None)]);
    }

    #[test]
    fn the_bytes_of_format_4_are_frozen() {
        let returned = purse(&[5, 6], OrderState::Refused);
        let bytes = returned.encode();
        let corrected_and_no_write_off = [0, 1, 0, 0, 0];
        let not_held_and_one_result = [0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5];
        assert_eq!(bytes[0], 4);
        assert!(bytes.ends_with(&[&corrected_and_no_write_off[..], &not_held_and_one_result].concat()));
        assert_eq!(Purse::decode(&bytes), Some(returned));
    }

    #[test]
    fn a_restored_purse_gets_its_history_back() {
        let returned = purse(&[1, 2], OrderState::Refused);
        assert_eq!(purse(&[1], OrderState::Paid).joined(&returned), returned);
    }
}
