//! Tests of `payout import --correct`.

use super::{Released, UNBOUNDED, entry, tally};
use crate::payout::file::import::{Entry, Import, Problem};
use crate::payout::file::overpaid::{BookedOverpayment, Overpayments};
use crate::payout::purse::OrderState::{Paid, Refused};
use crate::payout::settings::{Backend, DAY};
use crate::payout::testing::order_id;

fn first_results() -> [Entry<u64>; 3] {
    [entry(2, 1, Paid, 1_002), entry(3, 2, Refused, 3), entry(4, 3, Paid, 4)]
}

async fn booked() -> Released {
    let mut released = Released::under(Backend::File).await;
    released.export(UNBOUNDED).await.expect("exported");
    released.import(&first_results()).await.expect("imported");
    released.now = released.now.plus(DAY);
    released
}

async fn correct(released: &Released, entries: &[Entry<u64>]) -> Result<Import, Problem<u64>> {
    correct_after(Overpayments::new(), released, entries).await
}

async fn correct_after(
    known: Overpayments,
    released: &Released,
    entries: &[Entry<u64>],
) -> Result<Import, Problem<u64>> {
    let mandated = released.mandated(&released.scene.kv).await.expect("begun");
    let checked = mandated.check_correction(entries, known).await.expect("no faults here");
    let import = checked.map_err(|mut problems| problems.remove(0).1)?;
    mandated.import(&import).await.expect("booked");
    Ok(import)
}

#[tokio::test]
async fn the_next_export_has_a_returned_payment_and_lacks_one_that_was_paid_after_all() {
    let mut released = booked().await;
    let later = [entry(2, 1, Refused, 1_002), entry(3, 2, Paid, 3)];
    let outlook = correct(&released, &later).await.expect("corrected").outlook;
    assert_eq!([outlook.returned, outlook.paid_after_all], [tally(1, 1_002), tally(1, 3)]);
    assert!(correct(&released, &later).await.expect("a repeat").is_booked());
    let listed = released.export(UNBOUNDED).await.expect("exported");
    assert_eq!(listed.iter().map(|order| order.id).collect::<Vec<_>>(), [order_id(1, 1)]);
    assert_eq!(released.money().await, [0, 1_002, 7, 0]);
}

#[tokio::test]
async fn the_earlier_file_does_not_undo_a_correction() {
    let released = booked().await;
    correct(&released, &[entry(2, 2, Paid, 3)]).await.expect("corrected");
    assert_eq!(released.import(&first_results()).await.expect("ignored").superseded, tally(1, 3));
    assert_eq!(correct(&released, &first_results()).await.err(), Some(Problem::Superseded(released.now)));
    assert_eq!(released.money().await, [0, 0, 1_009, 0]);
}

#[tokio::test]
async fn a_delayed_correction_does_not_undo_a_later_one() {
    let mut released = booked().await;
    let delayed = correct(&released, &[entry(2, 3, Refused, 4)]).await.expect("returned");
    released.now = released.now.plus(DAY);
    correct(&released, &[Entry { paid_ms: Some(released.now), ..entry(2, 3, Paid, 4) }])
        .await
        .expect("paid again");
    let mandated = released.mandated(&released.scene.kv).await.expect("begun");
    mandated.import(&delayed).await.expect_err("it no longer fits");
    assert_eq!(released.money().await, [3, 0, 1_006, 0]);
}

#[tokio::test]
async fn money_that_was_ordered_again_is_paid_after_all_only_with_its_successor_refused() {
    let mut released = booked().await;
    released.export(UNBOUNDED).await.expect("exported");
    let paid = || entry(2, 2, Paid, 3);
    let successor = |state| Entry { id: order_id(2, 1), ..entry(3, 2, state, 3) };
    assert_eq!(correct(&released, &[paid()]).await.err(), Some(Problem::OrderedAgain(order_id(2, 1))));
    correct(&released, &[paid(), successor(Refused)]).await.expect("corrected");
    assert_eq!(released.money().await, [0, 0, 1_009, 0]);
}

#[tokio::test]
async fn a_late_payment_whose_money_was_paid_again_is_an_entry_until_the_bank_recalls_it() {
    let mut released = booked().await;
    released.export(UNBOUNDED).await.expect("exported");
    let successor = |state| Entry { id: order_id(2, 1), ..entry(3, 2, state, 3) };
    let both = [entry(2, 2, Paid, 3), successor(Paid)];
    let [overpayment] = correct(&released, &both).await.expect("booked").overpaid[..] else {
        panic!("not one")
    };
    assert_eq!((overpayment.order, overpayment.fen.get()), (order_id(2, 0), 3));
    assert_eq!(released.money().await, [0, 0, 1_009, 0]);

    let booked = BookedOverpayment { overpayment, booked_ms: released.now, is_recalled: false };
    released.now = released.now.plus(DAY);
    let again = async |entries: &[Entry<u64>]| {
        correct_after([(overpayment.order, booked)].into(), &released, entries).await
    };
    for repeated in [&both[..], &first_results()] {
        assert!(again(repeated).await.expect("read").is_booked());
    }
    assert_eq!(again(&[successor(Refused)]).await.err(), Some(Problem::Overpaid(order_id(2, 0))));
    let recall = Entry { paid_ms: Some(released.now), ..entry(2, 2, Refused, 3) };
    assert_eq!(again(&[recall]).await.expect("booked").recalled, [overpayment]);
    assert_eq!(released.money().await, [0, 0, 1_009, 0]);
}
