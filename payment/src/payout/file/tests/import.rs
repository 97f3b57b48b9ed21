//! Tests of `payout import`.

use kvsvr::api::Kv;
use kvsvr::testing::Injector;
use ticket::control::{FORMAT, encode};
use ticket::id::BuildId;
use ticket::money::Fen;

use super::{Released, UNBOUNDED, entry, tally};
use crate::payout::command::PurseCommand;
use crate::payout::file::import::{Entry, Problem, is_payee};
use crate::payout::id::PurseId;
use crate::payout::purse::OrderState::{Open, Paid, Refused};
use crate::payout::settings::{Backend, DAY};
use crate::payout::testing::{BUILD, START, login, order_id};
use crate::restored::{Restored, restored_key};
use crate::testing::every_fault;

async fn exported() -> Released {
    let mut released = Released::under(Backend::File).await;
    released.export(UNBOUNDED).await.expect("exported");
    released
}

/// Returns books as a restore leaves them: paused, and without the orders of later exports.
async fn restored() -> Released {
    let mut released = Released::under(Backend::File).await;
    released.pause().await;
    released
}

fn results() -> [Entry<u64>; 3] {
    [entry(2, 1, Paid, 1_002), entry(3, 2, Refused, 3), entry(4, 3, Open, 4)]
}

/// Returns the results of two exports, the later one first.
fn two_rounds() -> Vec<Entry<u64>> {
    [Entry { id: order_id(2, 1), ..entry(1, 2, Paid, 3) }].into_iter().chain(results()).collect()
}

#[tokio::test]
async fn results_conclude_their_orders_and_an_empty_status_leaves_one_open() {
    let released = exported().await;
    let outlook = released.import(&results()).await.expect("imported");
    assert_eq!([outlook.paid, outlook.refused, outlook.open], [tally(1, 1_002), tally(1, 3), tally(1, 4)]);
    assert_eq!(released.money().await, [3, 4, 1_002, 0]);
    assert_eq!(released.purse(2).await.note.expect("a note").text, "the account is closed");
}

#[tokio::test]
async fn a_payment_of_a_past_month_is_booked_today() {
    let mut released = exported().await;
    let month_began = START.plus(DAY * 2);
    released.now = START.plus(DAY * 3);
    let paid_at = |user, fen, at| Entry { paid_ms: Some(at), ..entry(user, user, Paid, fen) };
    let entries = [paid_at(2, 3, START.plus(DAY)), paid_at(3, 4, month_began)];
    let mandated = released.mandated(&released.scene.kv).await.expect("a mandate").in_month(month_began);
    let import = mandated.check_import(&entries).await.expect("read").expect("no problem");
    mandated.import(&import).await.expect("booked");
    assert_eq!(released.purse(2).await.orders[0].concluded_ms, Some(released.now));
    assert_eq!(released.purse(3).await.orders[0].concluded_ms, Some(month_began));
}

#[tokio::test]
async fn an_old_result_does_not_touch_the_next_order() {
    let mut released = exported().await;
    released.import(&results()).await.expect("imported");
    released.export(UNBOUNDED).await.expect("exported");
    let outlook = released.import(&results()).await.expect("imported");
    assert_eq!(outlook.already_booked, tally(2, 1_005));
    assert_eq!(released.money().await, [0, 7, 1_002, 0]);
}

#[tokio::test]
async fn one_wrong_row_is_named_and_keeps_the_whole_file_out() {
    let mut released = exported().await;
    released.import(&[entry(2, 3, Paid, 4)]).await.expect("imported");
    let of_user_2 = || entry(9, 2, Paid, 3);
    let of_other_build = PurseId::of(BuildId([1; 16]), &login(2)).order(0);
    for (wrong, problem) in [
        (entry(9, 1, Paid, 1_002), Problem::Duplicate(2)),
        (entry(9, 2, Paid, 30), Problem::OtherAmount(Fen::new(3))),
        (entry(9, 3, Refused, 4), Problem::Contradiction(Paid)),
        (entry(9, 77, Paid, 3), Problem::NoPurse),
        (Entry { id: order_id(2, 1), ..of_user_2() }, Problem::NoOrder),
        (Entry { id: of_other_build, ..of_user_2() }, Problem::OtherBuild),
        (Entry { amount: None, ..of_user_2() }, Problem::NoAmount),
        (Entry { payee: Some("3".to_owned()), ..of_user_2() }, Problem::OtherPayee("2".to_owned())),
    ] {
        assert_eq!(released.import(&[entry(2, 1, Paid, 1_002), wrong]).await, Err(vec![(9, problem)]));
        assert_eq!(released.money().await, [0, 1_005, 4, 0]);
    }
    released.pause().await;
    released.break_signature(2).await;
    assert_eq!(released.import(&[of_user_2()]).await, Err(vec![(9, Problem::NotSigned)]));
}

#[tokio::test]
async fn a_payers_order_is_concluded_only_a_day_after_the_deadline() {
    let mut released = Released::under(Backend::Wallet).await;
    released.order(2).await;
    released.pass_deadline(0);
    let refusal = [entry(2, 2, Refused, 3)];
    assert_eq!(released.import(&refusal).await, Err(vec![(2, Problem::WithPayer(released.now.plus(DAY)))]));
    released.pass_deadline(1);
    released.import(&refusal).await.expect("imported");
    assert_eq!(released.money().await, [1_009, 0, 0, 0]);
}

#[tokio::test]
async fn the_banks_time_of_payment_is_booked() {
    let mut released = exported().await;
    released.now = START.plus(3 * DAY);
    let paid_ms = Some(START.plus(DAY));
    released.import(&[Entry { paid_ms, ..entry(2, 2, Paid, 3) }]).await.expect("imported");
    assert_eq!(released.purse(2).await.orders[0].concluded_ms, paid_ms);
}

#[tokio::test]
async fn orders_that_a_restore_lost_are_made_again() {
    let released = restored().await;
    assert_eq!(released.import(&two_rounds()).await.expect("imported").recreated, tally(4, 1_012));
    assert_eq!(released.money().await, [0, 4, 1_005, 0]);
}

#[tokio::test]
async fn a_lost_order_must_be_the_next_one_and_be_owed() {
    let released = restored().await;
    let rows = [Entry { id: order_id(2, 1), ..entry(2, 2, Paid, 3) }, entry(3, 3, Paid, 5)];
    let problems = vec![(2, Problem::DoesNotFollow), (3, Problem::NotOwed(Fen::new(4)))];
    assert_eq!(released.import(&rows).await, Err(problems));
}

#[tokio::test]
async fn an_interrupted_import_is_completed_by_a_repeat() {
    let counter = Injector::default();
    let mut released = restored().await;
    let counted = released.import_through(&released.scene.kv.through(counter.clone()), &two_rounds()).await;
    assert!(matches!(counted, Ok(Ok(_))));
    for (faults, when) in every_fault(counter.calls()) {
        released.reset().await;
        let first = released.import_through(&released.scene.kv.through(faults), &two_rounds()).await;
        assert!(first.is_err() || released.money().await == [0, 4, 1_005, 0], "{when}");
        released.import(&two_rounds()).await.expect(&when);
        assert_eq!(released.money().await, [0, 4, 1_005, 0], "{when}");
    }
}

#[test]
fn a_payee_is_recognised_with_or_without_the_exports_apostrophe() {
    let login = "007".parse().expect("a login");
    assert!(is_payee("007", &login));
    assert!(is_payee("'007", &login));
    assert!(!is_payee("7", &login));
    assert!(is_payee("a\nb", &"\u{200b}a\r\nb ".parse().expect("a login")));
}

/// Stores the record of a restore that has caught up, after `change` has added its doubts.
async fn note_restore(released: &Released, change: fn(&mut Restored)) {
    let mut record = Restored {
        format: FORMAT,
        build: BUILD,
        event: "gala".to_owned(),
        saved_ms: START,
        restored_ms: START,
        took_opens: true,
        caught_up_ms: Some(START),
        is_plan_in_doubt: false,
        unanswered_since_ms: None,
        may_lack_bank_files: false,
        paused: None,
    };
    change(&mut record);
    released.scene.kv.put(restored_key(BUILD).as_bytes(), &encode(&record)).await.expect("no faults here");
}

#[tokio::test]
async fn a_guessed_order_takes_the_paid_amount_and_its_rest_waits_for_the_back_end() {
    let mut released = Released::under(Backend::Wallet).await;
    released.order(1).await;
    released.pass_deadline(1);
    let paid = [Entry { paid_ms: Some(START), ..entry(2, 1, Paid, 200) }];
    assert_eq!(released.import(&paid).await, Err(vec![(2, Problem::OtherAmount(Fen::new(1_002)))]));

    note_restore(&released, |record| record.unanswered_since_ms = Some(START)).await;
    assert_eq!(released.import(&paid).await.expect("imported").paid, tally(1, 200));
    released.export(UNBOUNDED).await.expect("exported");
    released.lapse().await.expect("nothing is due");
    assert_eq!(released.money().await, [802, 7, 200, 0]);

    note_restore(&released, |_| {}).await;
    released.export(UNBOUNDED).await.expect("exported");
    assert_eq!(released.money().await, [0, 809, 200, 0]);
}

#[tokio::test]
async fn a_payers_order_may_have_been_paid_with_more_but_not_beyond_the_credits() {
    let mut released = Released::under(Backend::Wallet).await;
    let amount = Fen::new(100);
    released.execute(PurseCommand::Order { id: order_id(1, 0), amount, by_file: false, at: START }).await;
    released.pass_deadline(1);
    assert_eq!(
        released.import(&[entry(2, 1, Paid, 1_003)]).await,
        Err(vec![(2, Problem::OtherAmount(amount))])
    );
    released.import(&[entry(2, 1, Paid, 1_002)]).await.expect("imported");
    assert_eq!(released.money().await, [7, 0, 1_002, 0]);
}

#[tokio::test]
async fn a_restore_by_0_4_0_that_may_lack_bank_files_counts_as_unchecked() {
    let released = restored().await;
    let mark = async || crate::unchecked::read(&released.scene.kv, BUILD).await.expect("no faults here");
    note_restore(&released, |_| {}).await;
    assert_eq!(mark().await, None);
    note_restore(&released, |record| record.may_lack_bank_files = true).await;
    assert_eq!(mark().await.map(|mark| mark.restored_ms), Some(START));
}
