//! Invariant I17: one payee's trouble delays no other payee.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::*;

fn server_error() -> Mood {
    Mood::Says(Answer::Unknown("answered 500".to_owned()))
}

fn blocked() -> Mood {
    Mood::Says(Answer::Blocked("no such scene".to_owned()))
}

fn troubles() -> [Mood; 5] {
    let forbidden = Mood::Says(Answer::Paused("answered 403".to_owned()));
    [server_error(), blocked(), forbidden, Mood::Hangs, Mood::Says(Answer::Waiting)]
}

/// Returns the time from now until all these users are paid.
async fn time_to_pay(till: &Till, users: impl IntoIterator<Item = u64>) -> Duration {
    let began = Instant::now();
    for user in users {
        while !till.wallet.0.lock().orders.contains_key(&order_id(user, 0)) {
            assert!(began.elapsed() < 600 * SECOND, "user {user} is not paid");
            tokio::time::sleep(SECOND / 20).await;
        }
    }
    began.elapsed()
}

async fn notes(till: &Till, users: Range<u64>) -> Vec<Option<NoteKind>> {
    let mut kinds = Vec::new();
    for user in users {
        kinds.push(till.purse(user).await.note_kind());
    }
    kinds.dedup();
    kinds
}

#[tokio::test(start_paused = true)]
async fn an_order_that_keeps_failing_halts_nobody_and_waits_longer_under_its_id() {
    let till = Till::new().await;
    till.wallet.set_for([USER], &server_error());
    till.release_each(USER..USER + 2, 60).await;
    let payer = till.start("a1");
    pass(1_000).await;
    let sends = till.wallet.sends().len();
    pass(1_200).await;
    let later: Vec<_> = till.wallet.sends()[sends..].iter().map(|transfer| transfer.id).collect();
    assert!((2..=3).contains(&later.len()), "{later:?}");
    assert!(later.iter().all(|id| *id == order_id(USER, 0)));
    assert_eq!(payer.status().troubles, [""; 0]);
    assert_eq!(till.purse(USER).await.note, Some(Note::new(NoteKind::Failing, "answered 500")));
}

#[tokio::test(start_paused = true)]
async fn winners_who_come_after_many_bad_payees_are_paid_at_once() {
    for trouble in troubles() {
        for (rate, head_start) in [(2_500, 1), (20, 70)] {
            let mut till = Till::new().await;
            till.limits.rate = rate;
            till.wallet.set_for(0..200, &trouble);
            till.release_each(0..200, 10).await;
            let running = ["a1", "b1"].map(|node| tokio::spawn(till.payer(node, Injector::default()).run()));
            pass(head_start).await;
            till.release_each(500..505, 10).await;
            let time = time_to_pay(&till, 500..505).await;
            assert!(time <= 5 * SECOND, "{time:?} behind {trouble:?}, rate {rate}, after {head_start} s");
            running.iter().for_each(|payer| payer.abort());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_bad_payee_in_a_hundred_costs_the_others_less_than_a_fifth() {
    let time_with = async |trouble: &Mood| {
        let mut till = Till::new().await;
        till.limits.rate = 10;
        till.wallet.set_for(0..4, trouble);
        till.release_each(0..400, 10).await;
        let running = tokio::spawn(till.payer("a1", Injector::default()).run());
        let time = time_to_pay(&till, 4..400).await;
        running.abort();
        time
    };
    let calm = time_with(&Mood::Pays).await;
    for trouble in troubles().into_iter().chain([Mood::Says(Answer::Throttled(Some(5 * SECOND)))]) {
        let time = time_with(&trouble).await;
        assert!(time < calm + calm / 5, "{time:?} with {trouble:?}, and {calm:?} without");
    }
}

#[tokio::test(start_paused = true)]
async fn no_payer_stays_halted_once_any_has_paid_a_healthy_winner() {
    let till = Till::new().await;
    till.wallet.set_for(0..20, &server_error());
    till.release_each(0..20, 10).await;
    let payers = ["a1", "b1", "c1"].map(|node| till.start(node));
    pass(150).await;
    assert!(payers[0].status().troubles[0].contains("answered 500"));
    till.release(99, &[10]).await;
    pass(8).await;
    assert_eq!(payers.map(|payer| payer.status().troubles.len()), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_halted_payer_probes_each_build_in_turn() {
    let mut till = Till::new().await;
    till.limits.rate = 5;
    till.wallet.set_for(0..200, &server_error());
    till.release_each(0..200, 10).await;
    let payer = till.start("a1");
    pass(20).await;
    assert_eq!(payer.status().troubles.len(), 1);
    till.release_in_next_event(500, 10).await;
    pass(7).await;
    assert_eq!(till.wallet.balance(500), 10);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_set_up_halts_payers_and_blames_no_account() {
    let till = Till::new().await;
    till.wallet.set(blocked());
    till.release_each(0..30, 10).await;
    let payers = ["a1", "b1"].map(|node| till.start(node));
    pass(3).await;
    for _ in 0..100 {
        assert_eq!(notes(&till, 0..30).await, [Some(NoteKind::Failing)]);
        assert!(payers.iter().any(|payer| !payer.status().troubles.is_empty()));
        pass(1).await;
    }
    for payer in &payers {
        assert!(payer.status().troubles[0].ends_with("check its set-up: no such scene"));
    }
    till.wallet.set(Mood::Pays);
    pass(130).await;
    assert_eq!(till.sums().await.paid.get(), 300);
}

#[tokio::test(start_paused = true)]
async fn accounts_count_as_blocked_once_another_user_is_paid() {
    let till = Till::new().await;
    till.wallet.set_for(0..30, &blocked());
    till.release_each(0..30, 10).await;
    let payer = till.start("a1");
    pass(10).await;
    till.release(99, &[10]).await;
    pass(10).await;
    assert_eq!(notes(&till, 0..30).await, [Some(NoteKind::Blocked)]);
    assert_eq!(payer.status().troubles, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn neither_news_nor_another_payer_cuts_a_retry_after_short() {
    let till = Till::new().await;
    till.wallet.set_for([USER], &Mood::Says(Answer::Throttled(Some(30 * SECOND))));
    till.release(USER, &[60]).await;
    let _payers = ["a1", "b1"].map(|node| till.start(node));
    pass(2).await;
    till.wallet.set_for([USER], &Mood::Pays);
    till.execute(PurseCommand::Request(order_id(USER, 0))).await.expect("requested");
    till.release(1, &[5]).await;
    pass(27).await;
    assert_eq!([USER, 1].map(|user| till.wallet.balance(user)), [0, 5]);
    pass(4).await;
    assert_eq!(till.wallet.balance(USER), 60);
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_for_several_payees_stops_all_calls() {
    let till = Till::new().await;
    till.wallet.set(Mood::Says(Answer::Throttled(Some(30 * SECOND))));
    till.release_each(0..5, 10).await;
    let _payers = ["a1", "b1"].map(|node| till.start(node));
    pass(2).await;
    till.wallet.set(Mood::Pays);
    till.release(USER, &[10]).await;
    pass(27).await;
    assert_eq!(till.sums().await.paid.get(), 0);
    pass(4).await;
    assert_eq!(till.sums().await.paid.get(), 60);
}
