//! Payers who take over from a bank.

use super::*;
use crate::payout::mandate::{BankOrders, Rider};

/// Returns books in which a bank has paid 60 of the user's 100 fen, and refused the rest. The terms allow for this
/// many orders of a bank.
async fn paid_in_part(per_purse_max: u16) -> Till {
    let plain = terms(Backend::Wallet);
    let after_bank = Some(BankOrders { until_ms: START, per_purse_max });
    let rider =
        Rider { title: plain.event.clone(), latest_ms: plain.deadline_ms, after_bank, ..Rider::default() };
    let till = Till::under(Terms { rider: Some(rider), ..plain }).await;
    till.release(USER, &[60, 40]).await;
    let results = [(60, Conclusion::Paid(Fen::new(60))), (40, Conclusion::Refused("closed".to_owned()))];
    for (number, (fen, conclusion)) in (0..).zip(results) {
        let id = order_id(USER, number);
        till.execute(PurseCommand::Order { id, amount: Fen::new(fen), by_file: true, at: START })
            .await
            .expect("stored");
        till.execute(PurseCommand::Conclude { id, conclusion, at: START }).await.expect("booked");
    }
    till.start("a1");
    pass(3).await;
    till
}

#[tokio::test(start_paused = true)]
async fn payers_pay_only_what_the_bank_has_not() {
    let till = paid_in_part(2).await;
    assert_eq!(till.wallet.balance(USER), 40);
    assert_eq!(till.sums().await.paid.get(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_purse_with_more_orders_of_a_bank_than_finance_has_signed_is_stopped() {
    let till = paid_in_part(1).await;
    assert_eq!(till.wallet.balance(USER), 0);
    assert_eq!(note(&till).await, Some(NoteKind::Stopped));
}
