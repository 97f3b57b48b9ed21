//! The books' rules for purses, on the real state machine.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::books::purse::id::DUE;
use crate::books::purse::sums::Sums;
use crate::payout::store::Purses;
use crate::payout::testing::{BUILD, START, Till, login, order_id, release};
use crate::testing::{block_on, refused_as};

const USER: u64 = 7;

fn order(user: u64, number: u16, fen: u64) -> PurseCommand {
    PurseCommand::Order { id: order_id(user, number), amount: Fen::new(fen), by_file: false, at: START }
}

fn paid(user: u64, number: u16, fen: u64) -> PurseCommand {
    let conclusion = Conclusion::Paid(Fen::new(fen));
    PurseCommand::Conclude { id: order_id(user, number), conclusion, at: START }
}

fn refused(user: u64, number: u16) -> PurseCommand {
    let conclusion = Conclusion::Refused("closed".to_owned());
    PurseCommand::Conclude { id: order_id(user, number), conclusion, at: START }
}

fn lapsed(user: u64, fen: u64) -> PurseCommand {
    PurseCommand::Lapse { purse: order_id(user, 0).purse, total: Fen::new(fen) }
}

/// Returns books in which the user was released 100 fen, and these commands were executed.
async fn after(commands: &[PurseCommand]) -> Till {
    let till = Till::new().await;
    till.release(USER, &[60, 40]).await;
    for command in commands {
        till.execute(command.clone()).await.expect("accepted");
    }
    till
}

/// Returns owed, sending, paid and lapsed.
async fn money(till: &Till) -> [u64; 4] {
    let Sums { owed, sending, paid, lapsed, .. } = till.sums().await;
    [owed, sending, paid, lapsed].map(Fen::get)
}

fn purse_changed() -> Refusal {
    Refusal::PurseChanged { user: login(USER).into() }
}

async fn check_refused(till: &Till, command: PurseCommand, refusal: Refusal) {
    let before = till.purse(USER).await;
    assert_eq!(till.execute(command).await, Err(refused_as(&refusal)));
    assert_eq!(till.purse(USER).await, before);
}

#[tokio::test]
async fn money_moves_once_however_often_and_late_the_commands_arrive() {
    let first = PurseCommand::Release(release(USER, &[60]));
    let commands = [
        order(USER, 0, 70),
        refused(USER, 0),
        order(USER, 1, 70),
        paid(USER, 1, 70),
        lapsed(USER, 30),
        first,
    ];
    let till = after(&[commands.clone(), commands].concat()).await;
    assert_eq!(money(&till).await, [0, 0, 70, 30]);
}

#[tokio::test]
async fn the_second_payer_is_told_the_first_payers_order() {
    let till = after(&[order(USER, 0, 60)]).await;
    let answer = till.execute(order(USER, 0, 100)).await.expect("a repeat");
    let purse = Purse::decode(&answer).expect("the purse");
    assert_eq!(purse.open_order().map(|(_, order)| order.amount.get()), Some(60));
}

#[tokio::test]
async fn an_order_needs_the_next_number_owed_money_and_no_open_order() {
    let till = after(&[]).await;
    let first = order_id(USER, 0);
    let second = order_id(USER, 1);
    check_refused(&till, order(USER, 1, 10), Refusal::OrderOutOfTurn { order: second, orders: 0 }).await;
    for fen in [101, 0] {
        let refusal = Refusal::AmountNotOwed { order: first, amount: Fen::new(fen), owed: Fen::new(100) };
        check_refused(&till, order(USER, 0, fen), refusal).await;
    }
    check_refused(&till, order(8, 0, 1), Refusal::NoPurse).await;
    till.execute(order(USER, 0, 10)).await.expect("accepted");
    check_refused(&till, order(USER, 1, 10), Refusal::OtherOrderOpen { order: second, open: first }).await;
}

#[tokio::test]
async fn a_conclusion_is_final() {
    let till = after(&[order(USER, 0, 10), paid(USER, 0, 10), order(USER, 1, 10), refused(USER, 1)]).await;
    for (number, command) in [(0, refused(USER, 0)), (0, paid(USER, 0, 11)), (1, paid(USER, 1, 10))] {
        check_refused(&till, command, Refusal::OrderConcluded { order: order_id(USER, number) }).await;
    }
}

#[tokio::test]
async fn the_back_ends_amount_counts_unless_it_exceeds_the_credits() {
    let till = after(&[order(USER, 0, 60)]).await;
    let refusal = Refusal::PaymentNotOwed { order: order_id(USER, 0), amount: Fen::new(101) };
    check_refused(&till, paid(USER, 0, 101), refusal).await;
    till.execute(paid(USER, 0, 90)).await.expect("accepted");
    assert_eq!(money(&till).await, [10, 0, 90, 0]);
}

#[tokio::test]
async fn money_that_may_have_been_paid_never_lapses() {
    let till = after(&[order(USER, 0, 60)]).await;
    check_refused(&till, lapsed(USER, 40), Refusal::LapseWhileOpen { open: order_id(USER, 0) }).await;
    till.execute(paid(USER, 0, 60)).await.expect("accepted");
    check_refused(&till, lapsed(USER, 100), purse_changed()).await;
}

#[tokio::test]
async fn a_release_cannot_drop_or_change_credits() {
    let till = after(&[]).await;
    check_refused(&till, PurseCommand::Release(release(USER, &[61, 40, 5])), purse_changed()).await;
}

#[tokio::test]
async fn a_late_note_does_not_hide_a_refusal() {
    let note = Some(Note::new(NoteKind::Confirm, "package"));
    let late = PurseCommand::Note { purse: order_id(USER, 0).purse, orders: 1, note };
    let till = after(&[order(USER, 0, 60), refused(USER, 0), late]).await;
    assert_eq!(till.purse(USER).await.note.map(|note| note.kind), Some(NoteKind::Refused));
}

fn any_command() -> impl Strategy<Value = PurseCommand> {
    (0..6_u8, 0..3_u64, 0..3_u16, 1..=3_u64).prop_map(|(kind, user, number, tens)| match kind {
        0 => PurseCommand::Release(release(user, &[10; 3][..tens as usize])),
        1 => order(user, number, 10 * tens),
        2 => paid(user, number, 10 * tens),
        3 => refused(user, number),
        4 => PurseCommand::Request(order_id(user, number)),
        _ => lapsed(user, 10 * tens),
    })
}

async fn check_sums_and_list(till: &Till) {
    let mut purses = Vec::new();
    let mut pages = Purses::new(&till.kv, BUILD);
    while let Some(page) = pages.next_page().await.expect("readable") {
        purses.extend(page);
    }
    let total = purses.iter().try_fold(Sums::default(), |total, purse| total.checked_add(purse.sums()));
    assert_eq!(total, Some(till.sums().await));
    let has_work = |purse: &&Purse| !purse.sums().owed.is_zero() || purse.open_order().is_some();
    let with_work: BTreeSet<Bytes> =
        purses.iter().filter(has_work).map(|purse| purse.id().to_bytes()).collect();
    let mut listed: Vec<Bytes> = till.kv.all(DUE).into_iter().map(|(_, id)| id).collect();
    listed.sort();
    assert_eq!(listed, Vec::from_iter(with_work));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn after_any_commands_the_sums_are_the_purses_and_the_list_has_those_with_work(
        commands in prop::collection::vec(any_command(), 0..60),
    ) {
        block_on(async {
            let till = Till::new().await;
            for command in commands {
                // Many are refused, which must change nothing either.
                let _ = till.execute(command).await;
                check_sums_and_list(&till).await;
            }
        });
    }
}
