//! At a daily limit only sending stops, and a bill is made only for a user who waits for it.

use world::Clock;

use super::*;
use crate::payout::payer::budget::Budget;
use crate::payout::payer::lease::Seen;
use crate::payout::payer::shard::Shard;
use crate::payout::settings::{DAY, Settings};
use crate::trace::standing::Standing;

/// Returns books that owe 30 fen each to 20 users of WeChat Pay, which pays 100 fen a day.
async fn wechat() -> Till {
    let mut till = Till::under(terms(Backend::Wechat)).await;
    till.limits.daily = Some(Fen::new(100));
    till.wallet.set(Mood::AsksUser);
    till.release_each(0..20, 30).await;
    till
}

async fn withdraw(till: &Till, users: impl IntoIterator<Item = u64>) {
    for user in users {
        till.execute(PurseCommand::Request(order_id(user, 0))).await.expect("requested");
    }
    pass(3).await;
}

async fn status(till: &Till, user: u64) -> &'static str {
    let settings = Settings::new(till.mandate.terms().backend);
    Standing::of(&till.purse(user).await, &till.mandate, &settings, till.clock.now()).code()
}

async fn pass_midnight() {
    tokio::time::advance(DAY / 2).await;
    pass(10).await;
}

#[tokio::test(start_paused = true)]
async fn a_user_at_the_limit_is_told_to_come_back_and_gets_no_bill_until_then() {
    let till = wechat().await;
    let first = tokio::spawn(till.payer("a1", Injector::default()).run());
    withdraw(&till, 0..3).await;
    withdraw(&till, 3..20).await;
    assert_eq!(status(&till, USER).await, "daily_limit");
    pass_midnight().await;
    first.abort();
    till.start("b1");
    pass(10).await;
    assert_eq!(till.sums().await.open_orders, 3);
    assert_eq!(status(&till, USER).await, "needs_withdrawal");
    withdraw(&till, [USER]).await;
    assert_eq!(status(&till, USER).await, "needs_confirmation");
}

#[tokio::test(start_paused = true)]
async fn a_raised_limit_lets_users_withdraw_again_on_the_same_day() {
    let mut till = wechat().await;
    let first = tokio::spawn(till.payer("a1", Injector::default()).run());
    withdraw(&till, 0..3).await;
    withdraw(&till, [USER]).await;
    first.abort();
    till.limits.daily = Some(Fen::new(200));
    till.start("a1");
    pass(3).await;
    assert_eq!(status(&till, USER).await, "needs_withdrawal");
}

#[tokio::test(start_paused = true)]
async fn the_back_ends_own_limit_ends_a_withdrawal_too() {
    let till = wechat().await;
    till.wallet.set(Mood::Says(Answer::DailyLimit("quota".to_owned())));
    let payer = till.start("a1");
    withdraw(&till, [USER]).await;
    assert_eq!(status(&till, USER).await, "daily_limit");
    assert_eq!(payer.status().troubles, ["quota"]);
    till.wallet.set(Mood::AsksUser);
    pass_midnight().await;
    assert_eq!(status(&till, USER).await, "needs_withdrawal");
    withdraw(&till, [USER]).await;
    assert_eq!(status(&till, USER).await, "needs_confirmation");
}

#[tokio::test(start_paused = true)]
async fn a_confirmed_bill_is_booked_at_the_limit_and_during_a_halt() {
    for mood in [Mood::AsksUser, Mood::Says(Answer::Paused("the balance is empty".to_owned()))] {
        let till = wechat().await;
        let payer = till.start("a1");
        withdraw(&till, [0]).await;
        till.wallet.set(mood);
        withdraw(&till, 1..20).await;
        pass(100).await;
        till.wallet.0.lock().orders.get_mut(&order_id(0, 0)).expect("a bill").1 = Answer::Paid(Fen::new(30));
        withdraw(&till, [0]).await;
        assert_eq!(status(&till, 0).await, "settled");
        assert_eq!(payer.status().troubles.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn no_bill_is_made_for_a_user_who_left_during_a_long_halt() {
    let till = wechat().await;
    till.wallet.set(Mood::Says(Answer::Paused("the balance is empty".to_owned())));
    till.start("a1");
    withdraw(&till, [USER]).await;
    pass(600).await;
    till.wallet.set(Mood::AsksUser);
    pass(130).await;
    assert_eq!(status(&till, USER).await, "needs_withdrawal");
    withdraw(&till, [USER]).await;
    assert_eq!(status(&till, USER).await, "needs_confirmation");
}

#[tokio::test(start_paused = true)]
async fn a_bill_that_nobody_confirms_is_cancelled_after_a_day() {
    let till = wechat().await;
    till.start("a1");
    withdraw(&till, [USER]).await;
    pass_midnight().await;
    assert_eq!(status(&till, USER).await, "needs_confirmation");
    pass_midnight().await;
    assert_eq!(till.purse(USER).await.sums().owed.get(), 30);
}

#[tokio::test(start_paused = true)]
async fn rejected_sends_leave_the_limit_to_others_also_after_a_restart() {
    let rejections = [Answer::Blocked, Answer::Rejected].map(|answer| Mood::Says(answer("no".to_owned())));
    for rejection in rejections.into_iter().chain([Mood::Refuses]) {
        let mut till = Till::new().await;
        till.limits.daily = Some(Fen::new(90));
        till.wallet.set_for(0..3, &rejection);
        till.release_each(0..3, 30).await;
        let first = tokio::spawn(till.payer("a1", Injector::default()).run());
        pass(25).await;
        first.abort();
        till.release_each(3..9, 30).await;
        till.start("b1");
        pass(10).await;
        assert_eq!(till.sums().await.paid.get(), 90, "{rejection:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_users_daily_limit_spans_events() {
    let mut till = Till::new().await;
    till.limits.user_daily = Some(Fen::new(200));
    till.release_in_next_event(USER, 150).await;
    till.release(USER, &[150]).await;
    till.start("a1");
    pass(10).await;
    assert_eq!(till.wallet.balance(USER), 200);
    till.release(USER, &[150, 20]).await;
    pass(10).await;
    assert_eq!(status(&till, USER).await, "daily_limit");
    pass_midnight().await;
    assert_eq!(till.wallet.balance(USER), 320);
}

#[tokio::test(start_paused = true)]
async fn a_users_daily_limit_counts_an_event_that_the_payer_can_no_longer_pay() {
    let mut till = Till::new().await;
    till.limits.user_daily = Some(Fen::new(200));
    till.release(USER, &[150]).await;
    let payer = till.start("a1");
    pass(10).await;
    till.mandate.signed.terms.deadline_ms.0 += 1;
    till.store_mandate().await;
    till.release_in_next_event(USER, 150).await;
    pass(10).await;
    assert!(payer.whole.state.lock().builds[&BUILD].trusted.is_none());
    assert_eq!(till.wallet.balance(USER), 200);
}

/// Stores an open order that no payer has planned, as catching up does when the back end is silent.
async fn guess_order(till: &Till, fen: u64) {
    let id = order_id(USER, till.purse(USER).await.next_number());
    let order = PurseCommand::Order { id, amount: Fen::new(fen), by_file: false, at: START };
    till.execute(order).await.expect("ordered");
}

#[tokio::test(start_paused = true)]
async fn a_guessed_order_waits_until_it_fits_its_users_day() {
    for was_paid_elsewhere in [false, true] {
        for (guessed, received_today) in [(50, 200), (51, 150)] {
            let mut till = Till::new().await;
            till.limits.user_daily = Some(Fen::new(200));
            let mut credits = Vec::new();
            if was_paid_elsewhere {
                till.release_in_next_event(USER, 150).await;
            } else {
                credits.push(150);
                till.release(USER, &credits).await;
            }
            let first = tokio::spawn(till.payer("a1", Injector::default()).run());
            pass(10).await;
            first.abort();
            credits.push(guessed);
            till.release(USER, &credits).await;
            guess_order(&till, guessed).await;
            till.start("a1");
            pass(10).await;
            assert_eq!(till.wallet.balance(USER), received_today, "paid elsewhere: {was_paid_elsewhere}");
            pass_midnight().await;
            assert_eq!(till.wallet.balance(USER), 150 + guessed);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_from_before_a_users_limit_was_lowered_does_not_wait_for_ever() {
    let mut till = Till::new().await;
    till.release(USER, &[300]).await;
    guess_order(&till, 300).await;
    till.limits.user_daily = Some(Fen::new(200));
    till.start("a1");
    pass(10).await;
    assert_eq!(till.wallet.balance(USER), 300);
}

#[tokio::test(start_paused = true)]
async fn a_restart_makes_no_bill_for_a_user_who_was_blocked_long_ago() {
    let till = wechat().await;
    till.wallet.set(Mood::Says(Answer::Blocked("no real name".to_owned())));
    let first = tokio::spawn(till.payer("a1", Injector::default()).run());
    withdraw(&till, [USER]).await;
    first.abort();
    pass_midnight().await;
    till.wallet.set(Mood::AsksUser);
    till.start("a1");
    pass(10).await;
    assert_eq!(status(&till, USER).await, "blocked");
    withdraw(&till, [USER]).await;
    assert_eq!(status(&till, USER).await, "needs_confirmation");
}

#[tokio::test(start_paused = true)]
async fn a_payer_that_has_lost_the_lease_reserves_nothing() {
    let till = Till::new().await;
    let [holder, former] = ["a1", "b1"].map(|name| name.parse().expect("a node"));
    let seen = Seen::read(&till.kv, holder, 0).await.expect("no faults here");
    assert!(seen.hold(&till.kv, (holder, 1), till.clock.now(), None).await.expect("no faults here"));
    for (node, lacking) in [(former, None), (holder, Some(0))] {
        let reserved =
            Budget::default().reserve(&till.kv, (node, Shard::WHOLE), 100, Fen::new(100), DAY).await;
        assert_eq!(reserved.ok(), lacking, "{node}");
    }
}
