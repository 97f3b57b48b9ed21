//! Tests of `payout export`.

use std::sync::Arc;

use kvsvr::testing::Injector;
use ticket::money::Fen;

use super::{OWED, Released, UNBOUNDED, entry, tally};
use crate::payout::file::FileError;
use crate::payout::file::export::{Bounds, Contents, Listed};
use crate::payout::purse::OrderState;
use crate::payout::settings::Backend;
use crate::payout::testing::{login, order_id};
use crate::testing::every_fault;

fn amounts(listed: &[Listed]) -> Vec<u64> {
    listed.iter().map(|line| line.amount.get()).collect()
}

#[tokio::test]
async fn an_export_stores_and_lists_one_order_for_each_purse() {
    let mut released = Released::under(Backend::File).await;
    let listed = released.export(UNBOUNDED).await.expect("exported");
    assert_eq!(amounts(&listed), OWED);
    assert_eq!((listed[0].id, listed[0].payee), (order_id(1, 0), login(1)));
    assert!(listed.iter().all(|line| line.is_new));
    assert_eq!(released.money().await, [0, 1_009, 0, 0]);
}

#[tokio::test]
async fn a_second_export_repeats_open_orders_and_marks_only_the_others_as_new() {
    let mut released = Released::under(Backend::File).await;
    let first = released.export(UNBOUNDED).await.expect("exported");
    let results = [entry(2, 2, OrderState::Refused, 3), entry(3, 3, OrderState::Paid, 4)];
    released.import(&results).await.expect("imported");
    let second = released.export(UNBOUNDED).await.expect("exported");
    assert_eq!(second.len(), 2);
    assert_eq!(second[0], Listed { is_new: false, ..first[0].clone() });
    assert_eq!((second[1].id, second[1].is_new), (order_id(2, 1), true));
}

#[tokio::test]
async fn orders_keep_the_bounds_and_leave_no_unpayable_rest() {
    let mut released = Released::under(Backend::File).await;
    let bounds = Bounds { minimum: Fen::new(4), maximum: Some(Fen::new(1_000)) };
    let mandated = released.mandated(&released.scene.kv).await.expect("open");
    let outlook = mandated.export_outlook(bounds).await.expect("read");
    assert_eq!((outlook.deferred, outlook.below_minimum), (tally(1, 4), tally(1, 3)));
    assert_eq!(amounts(&released.export(bounds).await.expect("exported")), [998, 4]);
}

#[tokio::test]
async fn an_export_orders_no_more_than_was_approved() {
    let released = Released::under(Backend::File).await;
    let mandated = released.mandated(&released.scene.kv).await.expect("open");
    mandated.store_orders(UNBOUNDED, tally(3, 7)).await.expect("stored");
    assert_eq!(released.money().await, [1_002, 7, 0, 0]);
}

#[tokio::test]
async fn nothing_is_exported_above_the_ceiling() {
    let mut released = Released::under(Backend::File).await;
    released.mandate.ceiling = Fen::new(1_008);
    released.store_mandate().await;
    assert!(matches!(released.export(UNBOUNDED).await, Err(FileError::AboveCeiling { .. })));
}

#[tokio::test]
async fn a_purse_without_finances_signature_is_neither_ordered_nor_listed() {
    let mut released = Released::under(Backend::File).await;
    released.break_signature(1).await;
    assert_eq!(amounts(&released.export(UNBOUNDED).await.expect("exported")), [3, 4]);
    released.break_signature(2).await;
    assert_eq!(amounts(&released.export(UNBOUNDED).await.expect("exported")), [4]);
}

#[tokio::test]
async fn under_another_back_end_an_export_waits_for_the_deadline() {
    let mut released = Released::under(Backend::Wallet).await;
    assert!(matches!(released.export(UNBOUNDED).await, Err(FileError::TooEarly { .. })));
    released.pass_deadline(0);
    assert_eq!(amounts(&released.export(UNBOUNDED).await.expect("exported")), OWED);
}

#[tokio::test]
async fn a_payers_order_is_named_apart_and_never_listed() {
    let mut released = Released::under(Backend::Wallet).await;
    let id = released.order(1).await;
    released.pass_deadline(5);
    assert_eq!(amounts(&released.export(UNBOUNDED).await.expect("exported")), [3, 4]);
    let mandated = released.mandated(&released.scene.kv).await.expect("open");
    let with_payers = mandated.export_outlook(UNBOUNDED).await.expect("read").with_payers;
    assert_eq!((with_payers.tally, with_payers.first[0].order), (tally(1, 1_002), Some(id)));
}

#[tokio::test]
async fn an_interrupted_export_loses_and_doubles_no_order() {
    let counter = Injector::default();
    let mut released = Released::under(Backend::File).await;
    released.export_through(&released.scene.kv.through(counter.clone()), UNBOUNDED).await.expect("exported");
    for (faults, when) in every_fault(counter.calls()) {
        released.reset().await;
        let first = released.export_through(&released.scene.kv.through(faults), UNBOUNDED).await;
        assert!(first.is_err() || first.is_ok_and(|listed| amounts(&listed) == OWED), "{when}");
        let listed = released.export(UNBOUNDED).await.expect("exported");
        assert_eq!(amounts(&listed), OWED, "{when}");
        assert!(listed.iter().all(|line| line.id.number == 0), "{when}");
    }
}

#[tokio::test]
async fn a_user_gets_an_order_once_he_has_an_account_and_a_file_of_new_orders_has_only_his() {
    let released = Released::under(Backend::File).await;
    let mandated = released.mandated(&released.scene.kv).await.expect("begun");
    let payable = Some(Arc::new([login(1), login(3)].into()));
    let contents = Contents { payable, ..UNBOUNDED.into() };
    let outlook = mandated.export_outlook(contents.clone()).await.expect("read");
    assert_eq!(outlook.without_account.first[0].user_id, login(2));
    mandated.store_orders(contents, tally(3, 1_009)).await.expect("stored");
    assert_eq!(released.money().await, [3, 1_006, 0, 0]);
    let outlook =
        mandated.export_outlook(Contents { is_new_only: true, ..UNBOUNDED.into() }).await.expect("read");
    assert_eq!([outlook.listed(), outlook.not_repeated], [tally(1, 3), tally(2, 1_006)]);
}
