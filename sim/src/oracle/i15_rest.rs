//! I15, at rest: released = owed + sending + paid + lapsed, and everything payable has been paid.
//!
//! Evidence: every purse and each group's sums, read at most [`PAID_WITHIN_MS`] after the last release.
//!
//! Money may stay unpaid for these reasons only: it is below the minimum, the bank waits for its user, the
//! daily limit is reached, or the deadline has passed. After the deadline, money in no order must lapse.
//!
//! Limits: once the daily limit is reached, nothing has to be paid. No run lasts until the next day.

use payment::payout::purse::{OrderState, Purse};
use payment::payout::settings::Limits;
use payment::payout::sums::Sums;

use super::{Findings, Verdict};
use crate::history::payouts::{Group, Rest};

/// Maximum time from the last release until everything payable is paid.
pub const PAID_WITHIN_MS: u64 = 45_000;

/// Checks the books. `is_over`: the deadline has passed, and treasurers have let the rest lapse.
pub fn check(rest: &Rest, limits: &Limits, is_over: bool) -> Verdict {
    let mut findings = Findings::new("I15", "released money is owed, being sent, paid or lapsed");
    for (number, Group { purses, sums }) in rest.groups.iter().enumerate() {
        if purses.is_empty() && *sums == Sums::default() {
            continue;
        }
        let added = total(purses.iter().map(Purse::sums));
        findings.must(added == *sums && sums.is_balanced(), None, || {
            format!("data group {number} counts {}, but its purses hold {}", describe(sums), describe(&added))
        });
    }
    let is_halted = is_limit_reached(rest, limits);
    for purse in rest.purses() {
        let Sums { owed, sending, lapsed, .. } = purse.sums();
        let user = purse.release.login;
        findings.must(is_over || lapsed.is_zero(), None, || {
            format!("{lapsed} yuan of user {user} lapsed before the deadline")
        });
        let is_done = match purse.open_order() {
            Some((id, _)) => {
                let at_bank = rest.entries.get(&id).map(|entry| entry.state(u64::MAX));
                is_over || is_halted || at_bank == Some(OrderState::Open)
            }
            None if is_over => owed.is_zero(),
            None => is_halted || owed < limits.minimum,
        };
        findings.must(is_done, None, || {
            let waited_ms = rest.waited_ms;
            format!(
                "after a wait of {waited_ms} ms, user {user} has {owed} yuan owed and {sending} being sent"
            )
        });
    }
    findings.verdict(|_| describe(&total(rest.groups.iter().map(|group| group.sums))))
}

/// Returns true if a purse's open or next order does not fit into what is left of the daily limit.
pub fn is_limit_reached(rest: &Rest, limits: &Limits) -> bool {
    let Some(limit) = limits.daily else { return false };
    rest.purses().any(|purse| {
        let next = purse.sums().owed.min(limits.maximum.unwrap_or(limit)).min(limit);
        let amount = purse.open_order().map_or(next, |(_, order)| order.amount);
        amount >= limits.minimum && rest.reserved.get() + amount.get() > limit.get()
    })
}

fn total(mut sums: impl Iterator<Item = Sums>) -> Sums {
    sums.try_fold(Sums::default(), Sums::checked_add).expect("a run's budget is small")
}

fn describe(sums: &Sums) -> String {
    let Sums { released, owed, sending, paid, lapsed, .. } = sums;
    format!("{released} yuan released: {paid} paid, {sending} being sent, {owed} owed, {lapsed} lapsed")
}

#[cfg(test)]
mod tests {
    use ticket::money::Fen;

    use super::*;
    use crate::oracle::i15_testing::{order, rest, rest_with};
    use crate::oracle::testing::expect_part;

    const UNPAID: Option<&str> = Some("after a wait of");

    #[test]
    fn sound_books_hold_and_empty_ones_do_not() {
        expect_part(&check(&rest(), &Limits::WALLET, false), None);
        assert!(!check(&Rest::default(), &Limits::WALLET, false).held);
    }

    #[test]
    fn sums_that_differ_from_the_purses_are_seen() {
        let mut rest = rest();
        rest.groups[0].sums.paid = Fen::new(29);
        expect_part(&check(&rest, &Limits::WALLET, false), Some("data group 0 counts"));
    }

    #[test]
    fn money_may_stay_owed_only_below_the_minimum() {
        let rest = rest_with(|purse| purse.orders.truncate(1));
        for (minimum, expected) in [(30, UNPAID), (31, None)] {
            expect_part(
                &check(&rest, &Limits { minimum: Fen::new(minimum), ..Limits::WALLET }, false),
                expected,
            );
        }
    }

    #[test]
    fn an_order_may_stay_open_only_if_the_bank_waits_or_the_day_is_spent() {
        let mut rest = rest_with(|purse| purse.orders[1].state = OrderState::Open);
        rest.reserved = Fen::new(70);
        for (daily, expected) in [(100, UNPAID), (99, None)] {
            let limits = Limits { daily: Some(Fen::new(daily)), ..Limits::WALLET };
            expect_part(&check(&rest, &limits, false), expected);
        }
        rest.entries.get_mut(&order(1)).expect("taken").decision = None;
        expect_part(&check(&rest, &Limits::WALLET, false), None);
    }

    #[test]
    fn money_lapses_after_the_deadline_and_only_then() {
        let owed = rest_with(|purse| purse.orders.truncate(1));
        expect_part(&check(&owed, &Limits::WALLET, true), UNPAID);
        let lapsed = rest_with(|purse| {
            purse.orders.truncate(1);
            purse.lapsed = Fen::new(30);
        });
        expect_part(&check(&lapsed, &Limits::WALLET, true), None);
        expect_part(&check(&lapsed, &Limits::WALLET, false), Some("lapsed before the deadline"));
    }
}
