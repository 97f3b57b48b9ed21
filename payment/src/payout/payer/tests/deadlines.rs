//! What a payer does after a deadline, and with builds that it does not pay.

use super::*;
use crate::payout::file::close::requests_end;
use crate::payout::settings::DAY;

async fn ending_soon(mood: Mood) -> Till {
    let till = Till::under(Terms { deadline_ms: START.plus(5 * SECOND), ..terms(Backend::Wallet) }).await;
    till.wallet.set(mood);
    till.release_each(0..30, 10).await;
    till.start("a1");
    pass(10).await;
    till
}

#[tokio::test(start_paused = true)]
async fn a_halted_payer_finds_all_orders_absent_once_no_request_can_arrive() {
    let till = ending_soon(Mood::Says(Answer::Paused("the balance is empty".to_owned()))).await;
    assert_eq!(note(&till).await, Some(NoteKind::Blocked));
    let deadline = till.mandate.terms().deadline_ms;
    let end = requests_end(Backend::Wallet, deadline);
    tokio::time::sleep(end.since(deadline)).await;
    for user in 0..30 {
        assert_eq!(till.purse(user).await.note_kind(), Some(NoteKind::Expired));
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_deadline_pays_open_orders_and_later_winners() {
    let mut till = ending_soon(Mood::Deaf).await;
    till.release(99, &[10]).await;
    tokio::time::advance(3 * DAY).await;
    pass(5).await;
    till.wallet.set(Mood::Pays);
    till.mandate.signed = terms(Backend::Wallet).sign(&finance_key());
    till.store_mandate().await;
    pass(5).await;
    assert_eq!(till.sums().await.paid.get(), 310);
}

#[tokio::test(start_paused = true)]
async fn an_order_that_the_back_end_holds_is_noted_and_followed_beyond_the_deadline() {
    let till = ending_soon(Mood::Holds).await;
    tokio::time::advance(3 * DAY).await;
    pass(5).await;
    assert_eq!(note(&till).await, Some(NoteKind::Waiting));
    till.wallet.0.lock().orders.get_mut(&order_id(USER, 0)).expect("accepted").1 = Answer::Paid(Fen::new(10));
    pass(30).await;
    assert_eq!(till.sums().await.paid.get(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_build_of_another_back_end_is_a_trouble_only_while_it_waits_for_a_payer() {
    let mut till = paid_once().await;
    let payer = till.start("b1");
    for (backend, credits, troubles) in
        [(Backend::Alipay, 1, 0), (Backend::Alipay, 2, 1), (Backend::File, 2, 0)]
    {
        till.mandate.signed = terms(backend).sign(&finance_key());
        till.store_mandate().await;
        pass(2).await;
        till.release(USER, &[60, 5][..credits]).await;
        pass(2).await;
        assert_eq!(payer.status().troubles.len(), troubles, "{backend}, {credits} credits");
    }
}
