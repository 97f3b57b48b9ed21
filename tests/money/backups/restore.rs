//! `backup restore` brings back what happened after its snapshot.
//!
//! The treasury saves a snapshot after each launch and amendment, so these tests name an earlier one.

use tests::eventually;

use super::company::{BackEnd, CONFLICT, Company, DENIED, FINISH, LAUNCH, RELEASE, RESUME_PAYOUTS, SPONSORS};
use super::files::copy;

#[test]
fn a_restore_brings_back_a_later_amendment_hold_revocation_pause_and_payment() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    for person in ["eve", "otto"] {
        company.insists(&company.appointment(person, "operator")).expect(0);
    }
    company.launch_and_close_terminal("--follow");
    let snapshot = company.save_snapshot();
    company.amend();
    company.insists("person revoke eve").expect(0);
    company.hold("bot");
    let held_fen = company.win("bot");
    company.win("mei");
    // The store has holds and revocations before each release.
    company.await_payouts("released_fen", company.told_fen());
    company.check_paid_except(&["bot"]);
    company.insists("payout pause --build BUILD --reason fraud --yes").expect(0);
    company.await_logged_command("fraud");

    company.lose_everything();
    let account = company.restore(&snapshot);
    assert_eq!(account["amendments_applied"].as_array().map(Vec::len), Some(1), "{account}");
    let funded_fen: u64 = SPONSORS.iter().map(|(_, fen)| fen).sum();
    assert_eq!(company.json("event show")["funded_fen"], funded_fen);
    assert_eq!(company.payouts("paused")["reason"], "fraud");
    // The restored journal ends before it, and the store has the rest.
    company.insists("audit search fraud").says(0, &["pause"]);
    company.await_answer("otto", 0);
    company.types_as("eve", "person list").expect(DENIED);
    company.insists(RESUME_PAYOUTS).expect(0);
    company.await_payouts("held_fen", held_fen);
    company.check_paid_except(&["bot"]);
}

#[test]
#[ignore = "long: three clusters in turn"]
fn a_revocation_outlasts_a_second_restore_from_a_snapshot_of_the_first_cluster() {
    const FURTHER_PEOPLE: u32 = 12;
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    company.insists(&company.appointment("eve", "operator")).expect(0);
    let early = company.save_snapshot();
    // The first cluster's journal of commands becomes longer than the second one's will be.
    for number in 0..FURTHER_PEOPLE {
        company.insists(&company.appointment(&format!("otto{number}"), "operator")).expect(0);
    }
    let late = company.save_snapshot();

    company.lose_everything();
    company.restore(&early);
    company.insists("person revoke eve").expect(0);
    company.save_snapshot();
    company.lose_everything();
    company.restore(&late);
    company.await_answer("otto0", 0);
    company.types_as("eve", "person list").expect(DENIED);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_snapshot_with_a_failed_over_zone_restores_and_the_zone_returns_by_its_command() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow");
    company.win("mei");
    company.await_payouts("released_fen", company.told_fen());
    company.insists("zone failover c --force --yes").expect(0);
    let snapshot = company.save_snapshot();

    company.lose_everything();
    company.restore(&snapshot);
    assert_eq!(company.json("zone list")["zones"][2]["state"], "failed");
    eventually("c is restored", || (company.types("zone restore c --yes").code == 0).then_some(()));
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_restore_books_the_opens_that_waited_for_their_delay() {
    const WINNERS: [&str; 2] = ["winner-mei", "winner-lan"];
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow --delay 30m");
    let snapshot = company.save_snapshot();
    for user in WINNERS {
        company.win(user);
        company.await_logged_open(user);
    }

    company.lose_everything();
    let account = company.restore(&snapshot);
    assert_eq!(account["opens"], WINNERS.len(), "{account}");
    assert_eq!(account["lost"].as_array().map(Vec::len), Some(0), "{account}");
    company.insists(RESUME_PAYOUTS).expect(0);
    assert_eq!(company.payouts("released_fen"), 0, "the delay is not over");
    company.insists(&format!("{RELEASE} --delay 0")).expect(0);
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_restore_names_the_users_whose_wins_were_never_opened() {
    const WINNERS: [&str; 3] = ["1873459921034567681", "oQx7k5Tn2L", "福娃"];
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow");
    let [number, openid, chinese] = WINNERS;
    let win = |user| company.cluster.ticket("a1", &company.cluster.log_in(user));
    win(number);
    let snapshot = company.save_snapshot();
    win(openid);
    win(chinese);
    company.await_logged_win(chinese);

    company.lose_everything();
    let account = company.restore(&snapshot);
    let lost = account["lost"].as_array().expect("a list");
    let mut ids: Vec<&str> = lost.iter().filter_map(|win| win["user_id"].as_str()).collect();
    ids.sort_unstable();
    assert_eq!(ids, WINNERS, "{account}");
    eventually("support finds the win that the snapshot lacks", || {
        let shown = company.types(&format!("user show {chinese} -o json"));
        (!shown.out.is_empty() && shown.json()["unopened"][0].is_object()).then_some(())
    });
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_restore_knows_the_bank_files_of_a_second_copy_of_the_build_directory() {
    let mut company = Company::with_store(BackEnd::BankFiles);
    company.insists(LAUNCH).expect(0);
    copy(&company.file("desk/build"), &company.file("desk/laptop/build"));
    company.win("mei");
    company.win("lan");
    let snapshot = company.save_snapshot();
    company.release("laptop/build");
    company.pay_by_bank("laptop/build", "mei");

    company.lose_everything();
    company.restore(&snapshot);
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_restored();
    company.check_bank_has_paid("mei");
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_restore_keeps_the_tickets_of_a_refunded_event_void() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.insists(LAUNCH).expect(0);
    company.win("mei");
    let token = company.cluster.log_in("late");
    let ticket = company.cluster.ticket("a1", &token);
    let snapshot = company.save_snapshot();
    let refunded_fen = company.json(FINISH)["totals"]["refunded_fen"].as_u64().expect("an amount");

    company.lose_everything();
    let account = company.restore(&snapshot);
    assert_eq!(account["was_refunded"], true, "{account}");
    company.check_void(&token, &ticket);
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_restored();
    assert_eq!(company.json(FINISH)["totals"]["refunded_fen"], refunded_fen);
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn an_event_that_began_after_the_snapshot_cannot_be_launched_again_from_its_inputs() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    let snapshot = company.save_snapshot();
    company.insists(LAUNCH).expect(0);
    let won_fen = company.win("mei");
    company.release("BUILD");

    company.lose_everything();
    let account = company.restore(&snapshot);
    assert_eq!(account["unbooked"][0]["user_id"], "mei", "{account}");
    assert_eq!(account["unbooked"][0]["released_fen"], won_fen, "{account}");
    company.insists(&format!("{LAUNCH} -o json")).fails(CONFLICT, "event_id_used");
}
