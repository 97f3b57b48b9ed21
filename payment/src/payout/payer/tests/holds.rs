//! What the books and a payer do for a user who is held.

use ticket::money::Tally;
use world::UnixMs;

use super::*;
use crate::books::Refusal;
use crate::payout::purse::hold::Review;
use crate::payout::store;
use crate::payout::testing::{held_at, review};
use crate::testing::refused_as;

async fn hold(till: &Till, at_ms: u64) {
    till.execute(review(USER, held_at(at_ms))).await.expect("held");
}

async fn lift(till: &Till, at_ms: u64) {
    till.execute(review(USER, Review::Lifted(UnixMs(at_ms)))).await.expect("lifted");
}

async fn held(till: &Till) -> Tally {
    let (_, held) = store::sums_with_held(&till.kv, BUILD).await.expect("readable");
    held
}

/// Returns books in which the user was held after the wallet had been sent an order in this mood.
async fn held_with_open_order(mood: Mood) -> Till {
    let till = Till::new().await;
    till.wallet.set(mood);
    till.release(USER, &[60]).await;
    till.start("a1");
    pass(3).await;
    assert_eq!(till.sums().await.sending.get(), 60);
    hold(&till, 1).await;
    pass(1).await;
    till
}

#[tokio::test(start_paused = true)]
async fn a_user_held_before_the_release_is_paid_only_when_the_hold_is_lifted() {
    let till = Till::new().await;
    hold(&till, 1).await;
    till.release_each(USER..USER + 2, 60).await;
    till.release(USER, &[60, 5]).await;
    till.start("a1");
    pass(10).await;
    assert_eq!([USER, USER + 1].map(|user| till.wallet.balance(user)), [0, 60]);
    assert_eq!(held(&till).await, Tally { count: 1, fen: Fen::new(65) });
    lift(&till, 2).await;
    pass(3).await;
    assert_eq!(till.wallet.balance(USER), 65);
    assert_eq!(held(&till).await, Tally::default());
}

#[tokio::test(start_paused = true)]
async fn the_books_refuse_orders_and_drop_withdrawals_of_a_held_user() {
    let till = Till::new().await;
    till.release(USER, &[60]).await;
    let id = order_id(USER, 0);
    till.execute(PurseCommand::Request(id)).await.expect("requested");
    hold(&till, 1).await;
    till.execute(PurseCommand::Request(id)).await.expect("ignored");
    assert!(!till.purse(USER).await.is_requested);
    for by_file in [false, true] {
        let order = PurseCommand::Order { id, amount: Fen::new(60), by_file, at: START };
        assert_eq!(till.execute(order).await, Err(refused_as(&Refusal::UserHeld { order: id })));
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_review_undoes_no_later_one() {
    let till = Till::new().await;
    lift(&till, 2).await;
    hold(&till, 1).await;
    till.release(USER, &[60]).await;
    assert_eq!(till.purse(USER).await.hold, None);
    hold(&till, 2).await;
    lift(&till, 2).await;
    assert_eq!(till.purse(USER).await.hold.as_ref(), held_at(2).hold());
}

#[tokio::test(start_paused = true)]
async fn an_order_that_never_reached_the_wallet_is_not_sent_again_during_a_hold() {
    let till = held_with_open_order(Mood::Deaf).await;
    till.wallet.set(Mood::Pays);
    pass(120).await;
    assert_eq!(till.wallet.balance(USER), 0);
    lift(&till, 2).await;
    pass(5).await;
    assert_eq!(till.wallet.balance(USER), 60);
}

#[tokio::test(start_paused = true)]
async fn an_order_that_the_wallet_pays_during_a_hold_is_booked() {
    let till = held_with_open_order(Mood::Holds).await;
    till.wallet.0.lock().orders.get_mut(&order_id(USER, 0)).expect("taken").1 = Answer::Paid(Fen::new(60));
    pass(30).await;
    assert_eq!(till.sums().await.paid.get(), 60);
}
