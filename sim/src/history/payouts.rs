//! Orders as the books stored them, as payers sent them, and as the bank received and decided them.
//!
//! Invariant: each of the three is recorded where it happens, and none is derived from another. Times are
//! simulated milliseconds.

use std::collections::BTreeMap;
use std::ops::Range;

use payment::payout::id::OrderId;
use payment::payout::provider::Transfer;
use payment::payout::purse::{OrderState, Purse};
use payment::payout::sums::Sums;
use ticket::money::Fen;
use ticket::user::Login;
use world::{NodeId, UnixMs};

#[derive(Clone, Debug, Default)]
pub struct PayoutHistory {
    pub stored: BTreeMap<OrderId, Stored>,
    /// Requests to pay, as they left their payers.
    pub sent: Vec<Sent>,
    pub bank: BankBooks,
    /// The deadline that treasurers signed; `None` before the first release.
    pub deadline: Option<UnixMs>,
    /// The time from the acknowledgement of a pause to the first attempt to resume.
    pub paused_ms: Option<Range<u64>>,
    /// The time at which a node's clock was first wrong.
    pub clocks_wrong_from_ms: Option<u64>,
    /// `None` until the operator has stopped waiting for payments.
    pub rest: Option<Rest>,
}

impl PayoutHistory {
    /// Records what is new in a purse that a replica writes.
    pub(crate) fn saw(&mut self, purse: &Purse, now_ms: u64) {
        let id = purse.id();
        for (number, order) in (0..).zip(&purse.orders) {
            let new = Stored { amount: order.amount, at_ms: now_ms, concluded: None };
            let stored = self.stored.entry(id.order(number)).or_insert(new);
            if order.state != OrderState::Open {
                stored.concluded.get_or_insert(Decision { at_ms: now_ms, state: order.state });
            }
        }
    }
}

/// An order, as the first replica applied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    pub amount: Fen,
    pub at_ms: u64,
    pub concluded: Option<Decision>,
}

/// The final state of an order, and the time from which it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    pub at_ms: u64,
    pub state: OrderState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    pub at_ms: u64,
    pub node: NodeId,
    /// The event time of the payer's node.
    pub clock: UnixMs,
    /// The wall clock of its machine, which decides nothing.
    pub wall_clock: UnixMs,
    pub id: OrderId,
    pub amount: Fen,
}

#[derive(Clone, Debug, Default)]
pub struct BankBooks {
    /// Requests to pay with their times of arrival, including those that the bank then lost or rejected.
    pub received: Vec<(u64, Transfer)>,
    pub entries: BTreeMap<OrderId, Entry>,
    /// Requests that are delayed inside the bank, with the times at which they land.
    pub late: Vec<(u64, Transfer)>,
}

impl BankBooks {
    /// Returns the state of an order at a time; `None` if the bank has never taken it.
    pub fn state(&self, id: OrderId, at_ms: u64) -> Option<OrderState> {
        self.entries.get(&id).map(|entry| entry.state(at_ms))
    }
}

/// An order that the bank has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub payee: Login,
    pub amount: Fen,
    /// The time before which a question about it is answered with "not found".
    pub found_from_ms: u64,
    /// `None` if it waits for ever. The time may lie ahead.
    pub decision: Option<Decision>,
}

impl Entry {
    pub fn state(&self, at_ms: u64) -> OrderState {
        let decided = self.decision.filter(|decision| decision.at_ms <= at_ms);
        decided.map_or(OrderState::Open, |decision| decision.state)
    }
}

/// The books as the operator read them last.
#[derive(Clone, Debug, Default)]
pub struct Rest {
    pub at_ms: u64,
    /// The time since the last release, or since money could first lapse.
    pub waited_ms: u64,
    pub groups: Vec<Group>,
    /// The part of the daily limit that payers have reserved.
    pub reserved: Fen,
    /// The bank's entries at that time.
    pub entries: BTreeMap<OrderId, Entry>,
}

impl Rest {
    pub fn purses(&self) -> impl Iterator<Item = &Purse> {
        self.groups.iter().flat_map(|group| &group.purses)
    }
}

/// The purses of one data group, and the sums that it keeps of them.
#[derive(Clone, Debug, Default)]
pub struct Group {
    pub purses: Vec<Purse>,
    pub sums: Sums,
}
