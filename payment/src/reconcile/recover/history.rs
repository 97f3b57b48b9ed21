//! Fits a user's history into the books. Pure. A history is a purse with all that is known to have been ordered,
//! paid and lapsed, which may exceed its credits.
//!
//! Invariant: only packets of slots that had begun before the restore explain a payment from before it.

use std::collections::{BTreeMap, BTreeSet};

use ticket::id::{BuildId, SlotNo};
use ticket::money::{self, Fen};
use ticket::sign::Signature;
use ticket::user::Login;
use world::UnixMs;

use super::evidence::Win;
use crate::payout::id::OrderId;
use crate::payout::purse::{Order, OrderState, Purse, Release};
use crate::restored::Restored;

/// Packets of one user among which every combination is tried.
const COMBINED_MAX: usize = 12;

/// Returns the history of a user who has no purse. It cannot be stored.
pub(super) fn blank(build: BuildId, login: Login) -> Purse {
    Purse::new(Release { build, login, credits: Vec::new(), signature: Signature([0; _]) })
}

pub(super) fn total(amounts: impl IntoIterator<Item = Fen>) -> Fen {
    money::sum(amounts).unwrap_or(Fen::MAX)
}

pub(super) fn excess(amount: Fen, over: Fen) -> Fen {
    amount.checked_sub(over).unwrap_or_default()
}

fn spent(history: &Purse) -> Fen {
    let orders = history.orders.iter().filter(|order| order.state != OrderState::Refused);
    total(orders.map(|order| order.amount).chain([history.lapsed]))
}

fn backed(history: &Purse) -> Fen {
    total([history.release.total(), history.unbacked()])
}

pub(super) fn owed(history: &Purse) -> Fen {
    excess(backed(history), spent(history))
}

pub(super) fn paid_until(history: &Purse, until: UnixMs) -> Fen {
    let counts = |order: &&Order| order.state == OrderState::Paid && order.concluded_ms <= Some(until);
    total(history.orders.iter().filter(counts).map(|order| order.amount))
}

/// Returns the money of a history that its credits do not explain. `slots` had begun at `restored_ms`.
pub(super) fn shortfall(history: &Purse, slots: &BTreeSet<SlotNo>, restored_ms: UnixMs) -> Fen {
    let earlier = history.release.credits.iter().filter(|credit| slots.contains(&credit.slot));
    let earlier = total(earlier.map(|credit| credit.amount).chain([history.unbacked()]));
    excess(paid_until(history, restored_ms), earlier).max(excess(spent(history), backed(history)))
}

/// Returns a purse with a bank's results, by their orders' numbers. Results that the books have stay. Fails with
/// an order whose result must come first.
pub(super) fn with_results(
    purse: &Purse,
    results: &BTreeMap<u16, Fen>,
    restored: &Restored,
) -> Result<Purse, OrderId> {
    let mut history = purse.clone();
    for (number, paid) in results {
        if *number >= history.next_number() {
            let expected = history.open_order().map_or(history.next_number(), |(open, _)| open.number);
            if *number != expected {
                return Err(history.id().order(expected));
            }
            let amount = owed(&history).max(Fen::new(1));
            let made_ms = restored.saved_ms;
            history.orders.push(Order {
                amount,
                by_file: true,
                made_ms,
                state: OrderState::Open,
                concluded_ms: None,
            });
        }
        let order = &mut history.orders[usize::from(*number)];
        if order.by_file && order.state == OrderState::Open && order.made_ms <= restored.restored_ms {
            let concluded_ms = Some(restored.restored_ms);
            *order = match paid.is_zero() {
                true => Order { state: OrderState::Refused, concluded_ms, ..*order },
                false => Order { state: OrderState::Paid, concluded_ms, amount: *paid, ..*order },
            };
        }
    }
    Ok(history)
}

/// Lowers the lapsed money, and then the open order, to what the credits allow.
pub(super) fn cut(history: &mut Purse) {
    history.lapsed = excess(history.lapsed, excess(spent(history), backed(history)));
    let over = excess(spent(history), backed(history));
    if let Some(open) = history.orders.pop_if(|order| order.state == OrderState::Open) {
        let amount = excess(open.amount, over);
        history.orders.extend((!amount.is_zero()).then_some(Order { amount, ..open }));
    }
}

/// Takes those of a user's wins that explain a shortfall. Packets that add up to it exactly move no further
/// money, so any journal suffices for them. Otherwise endorsed ones are taken until they reach it.
pub(super) fn take_cover(wins: &mut Vec<Win>, shortfall: Fen) -> Vec<Win> {
    let count = wins.len().min(COMBINED_MAX);
    let members = |set: u32| (0..count).filter(move |at| set & (1_u32 << *at) != 0);
    let is_exact = |set: &u32| total(members(*set).map(|at| wins[at].row.amount)) == shortfall;
    if let Some(set) = (0..1_u32 << count).find(is_exact) {
        return members(set).rev().map(|at| wins.remove(at)).collect();
    }
    let mut left = shortfall;
    let mut cover = Vec::new();
    while !left.is_zero()
        && let Some(at) = wins.iter().position(|win| win.is_endorsed)
    {
        left = excess(left, wins[at].row.amount);
        cover.push(wins.remove(at));
    }
    cover
}
