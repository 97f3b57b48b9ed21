//! The size and the time of the next order.

use proptest::prelude::*;

use super::*;
use crate::payout::settings::{Backend, DAY};
use crate::payout::testing::{SECOND, START, release, terms};

fn limits(minimum: u64, maximum: u64) -> Limits {
    Limits { minimum: Fen::new(minimum), maximum: Some(Fen::new(maximum)), ..Limits::WALLET }
}

fn step(purse: &Purse, limits: &Limits, now: UnixMs) -> Step {
    next_step(purse, 0, &Policy { terms: &terms(Backend::Wallet), limits, after_refusal: DAY }, now)
}

fn concluded(amount: Fen, state: OrderState) -> Order {
    Order { amount, by_file: false, made_ms: START, state, concluded_ms: Some(START) }
}

fn purse(fen: u64, orders: &[(u64, OrderState)]) -> Purse {
    let orders = orders.iter().map(|(fen, state)| concluded(Fen::new(*fen), *state)).collect();
    Purse { orders, ..Purse::new(release(1, &[fen])) }
}

#[test]
fn money_below_the_minimum_stays_in_the_purse() {
    assert_eq!(step(&purse(9, &[]), &limits(10, 200), START), Step::Rest);
    assert_eq!(step(&purse(10, &[]), &limits(10, 200), START), Step::Order(Fen::new(10)));
}

#[test]
fn a_refusal_is_followed_by_a_new_order_after_a_day_and_twice_at_most() {
    let refused = |times| purse(50, &vec![(50, OrderState::Refused); times]);
    let tomorrow = START.plus(DAY);
    assert_eq!(step(&refused(1), &Limits::WALLET, START.plus(SECOND)), Step::WaitUntil(tomorrow));
    assert_eq!(step(&refused(2), &Limits::WALLET, tomorrow), Step::Order(Fen::new(50)));
    assert_eq!(step(&refused(3), &Limits::WALLET, tomorrow), Step::Rest);
    let requested = Purse { is_requested: true, ..refused(3) };
    assert_eq!(step(&requested, &Limits::WALLET, START), Step::Order(Fen::new(50)));
}

#[test]
fn a_users_daily_limit_holds_the_rest_back_until_midnight_in_china() {
    let limits = Limits { user_daily: Some(Fen::new(300)), ..limits(10, 200) };
    let midnight = START.plus(DAY / 2);
    assert_eq!(step(&purse(900, &[(200, OrderState::Paid)]), &limits, START), Step::Order(Fen::new(100)));
    let full = purse(900, &[(200, OrderState::Paid), (100, OrderState::Paid)]);
    assert_eq!(step(&full, &limits, START), Step::UserLimit);
    assert_eq!(step(&full, &limits, midnight), Step::Order(Fen::new(200)));
}

#[test]
fn no_order_is_made_from_the_deadline_on() {
    assert_eq!(step(&purse(50, &[]), &Limits::WALLET, terms(Backend::Wallet).deadline_ms), Step::Rest);
}

#[test]
fn a_payer_leaves_the_orders_of_a_file_alone() {
    let order = Order { by_file: true, concluded_ms: None, ..concluded(Fen::new(5), OrderState::Open) };
    assert_eq!(step(&Purse { orders: vec![order], ..purse(50, &[]) }, &Limits::WALLET, START), Step::Rest);
}

#[test]
fn what_a_bank_has_refused_is_ordered_at_once() {
    let refused = Order { by_file: true, ..concluded(Fen::new(50), OrderState::Refused) };
    let purse = Purse { orders: vec![refused; 3], ..purse(50, &[]) };
    assert_eq!(step(&purse, &Limits::WALLET, START), Step::Order(Fen::new(50)));
}

proptest! {
    #[test]
    fn orders_within_the_limits_pay_everything(fen in 10..2_000_u64, maximum in 20..300_u64) {
        let mut purse = purse(fen, &[]);
        while let Step::Order(amount) = step(&purse, &limits(10, maximum), START) {
            prop_assert!((10..=maximum).contains(&amount.get()));
            purse.orders.push(concluded(amount, OrderState::Paid));
        }
        prop_assert_eq!(purse.sums().paid.get(), fen);
    }
}
