//! Sound evidence of payouts, for the oracles' tests to spoil.
//!
//! User 7 has won 30 fen. The bank refuses the first order at 110 ms, and pays the second at 5,010 ms.

use payment::payout::id::{OrderId, PurseId};
use payment::payout::provider::Transfer;
use payment::payout::purse::{Credit, Order, OrderState, Purse, Release};
use ticket::id::{BatchId, BuildId, PacketId, SlotNo, UserId};
use ticket::money::Fen;
use ticket::sign::SigningKey;
use world::UnixMs;

use super::testing::node;
use crate::history::payouts::{Decision, Entry, Group, PayoutHistory, Rest, Sent, Stored};

pub const BUILD: BuildId = BuildId([1; 16]);
const WINNER: UserId = UserId(7);
const WON: Fen = Fen::new(30);
/// The time at which each order is stored and sent, and its end.
const ORDERS: [(u64, OrderState); 2] = [(100, OrderState::Refused), (5_000, OrderState::Paid)];
const LATENCY_MS: u64 = 10;

pub fn packet(serial: u64) -> PacketId {
    PacketId { build_tag: BUILD.tag(), batch: BatchId(1), serial }
}

pub fn order(number: u16) -> OrderId {
    PurseId::of(BUILD, &WINNER.into()).order(number)
}

pub fn transfer(user: u64, number: u16, fen: u64) -> Transfer {
    let payee = UserId(user).into();
    Transfer {
        id: PurseId::of(BUILD, &payee).order(number),
        payee,
        amount: Fen::new(fen),
        event: "Gala".to_owned(),
    }
}

pub fn history() -> PayoutHistory {
    let mut history = PayoutHistory::default();
    for (number, (at_ms, state)) in (0..).zip(ORDERS) {
        let id = order(number);
        let arrived_ms = at_ms + LATENCY_MS;
        let concluded = Some(Decision { at_ms: arrived_ms + LATENCY_MS, state });
        history.stored.insert(id, Stored { amount: WON, at_ms, concluded });
        history.sent.push(Sent {
            at_ms,
            node: node("a1"),
            clock: UnixMs(at_ms),
            wall_clock: UnixMs(at_ms),
            id,
            amount: WON,
        });
        history.bank.received.push((arrived_ms, transfer(WINNER.0, number, WON.get())));
        let decision = Some(Decision { at_ms: arrived_ms, state });
        history
            .bank
            .entries
            .insert(id, Entry { payee: WINNER.into(), amount: WON, found_from_ms: 0, decision });
    }
    history
}

pub fn rest() -> Rest {
    rest_with(|_| {})
}

/// Returns the books with a changed purse, and with sums that fit it.
pub fn rest_with(change: impl FnOnce(&mut Purse)) -> Rest {
    let credits = vec![Credit { packet: packet(1), slot: SlotNo(0), amount: WON }];
    let mut purse =
        Purse::new(Release::sign(BUILD, WINNER.into(), credits, &SigningKey::from_bytes([1; 32])));
    let order = |(at_ms, state)| Order {
        amount: WON,
        by_file: false,
        made_ms: UnixMs(at_ms),
        state,
        concluded_ms: None,
    };
    purse.orders.extend(ORDERS.map(order));
    change(&mut purse);
    let groups = vec![Group { sums: purse.sums(), purses: vec![purse] }];
    Rest { at_ms: 9_000, waited_ms: 1_000, groups, reserved: Fen::ZERO, entries: history().bank.entries }
}
