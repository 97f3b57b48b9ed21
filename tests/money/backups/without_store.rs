//! Without a store, build directories keep the log. Guards keep a restored cluster from paying by half of it.

use tests::eventually;

use super::company::{BackEnd, CONFLICT, Company, FINISH, LAUNCH, REFUSED, RELEASE, RESUME_PAYOUTS};
use super::files::copy;

const SAVE: &str = "money snapshot save snapshot";
const CATCH_UP: &str = "money catch-up --build BUILD --yes";

#[test]
#[ignore = "long: two clusters in turn"]
fn after_a_restore_no_money_moves_until_a_person_has_named_every_copy_of_the_directory() {
    let mut company = Company::without_store(BackEnd::BankFiles);
    company.insists(LAUNCH).expect(0);
    copy(&company.file("desk/build"), &company.file("desk/laptop/build"));
    company.win("mei");
    company.win("lan");
    company.insists(SAVE).expect(0);
    company.release("laptop/build");
    company.pay_by_bank("laptop/build", "mei");

    company.restore_from_file();
    eventually("a plain reconcile warns", || {
        company.types("reconcile run --build BUILD").err.contains("money catch-up").then_some(())
    });
    for line in [
        RELEASE,
        FINISH,
        RESUME_PAYOUTS,
        "resume --build BUILD --yes",
        "payout export --build BUILD --out again.csv --yes",
        "refund run --build BUILD --yes",
    ] {
        company.insists(line).says(REFUSED, &["money catch-up", "--with"]);
    }
    assert!(!company.file("desk/again.csv").exists());

    company.insists(&format!("{CATCH_UP} --with laptop/build")).expect(0);
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_bank_has_paid("mei");
}

#[test]
#[ignore = "long: starts a cluster for one refusal"]
fn an_earlier_directory_does_not_choose_between_two_that_hold_the_plan_in_force() {
    let mut company = Company::without_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    company.amend();
    copy(&company.file("desk/build-2"), &company.file("desk/a-copy"));
    company.win("mei");

    company.insists(RELEASE).says(CONFLICT, &["a-copy", "build-2", "both hold the plan in force"]);
    company.release("build-2");
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_launch_that_the_snapshot_lacks_is_refused_without_the_advice_to_build_again() {
    let mut company = Company::without_store(BackEnd::EmbeddedWallet);
    company.insists(SAVE).expect(0);
    company.insists(LAUNCH).says(0, &["save a snapshot"]);
    company.win("mei");
    company.release("BUILD");

    company.restore_from_file();
    let refused = company.insists(LAUNCH).says(REFUSED, &["its budget is spent", "money catch-up"]);
    assert!(!refused.err.contains("plan again"), "{}", refused.err);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_catch_up_books_the_opens_that_a_follower_had_delayed() {
    const WINNERS: [&str; 2] = ["winner-mei", "winner-lan"];
    let mut company = Company::without_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    company.insists(SAVE).expect(0);
    let follow = company.command("ada", "reconcile run --follow --delay 30m --build BUILD");
    let follower = company.start_on_screen(follow);
    for user in WINNERS {
        company.win(user);
        company.await_logged_open(user);
    }
    drop(follower);

    company.restore_from_file();
    let account = company.json(CATCH_UP);
    assert_eq!(account["opens"], WINNERS.len(), "{account}");
    company.insists(RESUME_PAYOUTS).expect(0);
    company.insists(&format!("{RELEASE} --delay 0")).expect(0);
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn the_tickets_of_an_event_that_was_refunded_after_the_snapshot_open_neither_before_nor_after_the_catch_up() {
    let mut company = Company::without_store(BackEnd::EmbeddedWallet);
    company.insists(LAUNCH).expect(0);
    company.win("mei");
    let token = company.cluster.log_in("late");
    let ticket = company.cluster.ticket("a1", &token);
    company.insists(SAVE).expect(0);
    company.insists(FINISH).expect(0);

    company.restore_from_file();
    company.check_opens_wait(&token, &ticket);
    company.insists(CATCH_UP).says(0, &["its tickets are void"]);
    company.check_void(&token, &ticket);
}
