//! A restore from a copy of the store that lacks the last bank file, transfer or list pays none of them again.

use std::fs;
use std::time::Duration;

use admin::text::rfc3339;
use tests::{LIBFAKETIME, Ran, eventually, run};
use ticket::money::Fen;
use world::Clock;
use world::clock::SystemClock;

use super::company::{BackEnd, Company, FINISH, LAUNCH, REFUSED, RESUME_PAYOUTS};
use super::files::copy;

const CHECK: &str = "money check --build BUILD --yes -o json";
const TRANSFER: &str = "refund transferred --build BUILD --sponsor 1 --yuan 1000 --reference T-1 --yes";
const RESTORED: &str = "--accept incomplete --reason restored";
const EXPORT: &str = "payout export --build BUILD --new --out again.csv --yes -o json";

/// Runs a command line four days from now, until it no longer has to wait.
fn later(company: &Company, line: &str) -> Ran {
    eventually(line, || {
        let mut command = company.command("ada", line);
        command.env("LD_PRELOAD", LIBFAKETIME).env("FAKETIME", "+4d").env("DONT_FAKE_MONOTONIC", "1");
        Some(run(&mut command)).filter(|ran| !company.is_to_be_repeated(ran))
    })
}

fn statement_until() -> String {
    format!("--statement-until {}", rfc3339(SystemClock::default().now().plus(Duration::from_hours(90))))
}

fn copy_store(company: &Company) {
    company.save_snapshot();
    company.end_treasury("TERM");
    copy(&company.file("store"), &company.file("copy"));
}

fn restore_from_copy(company: &mut Company) {
    company.lose_the_rest();
    fs::remove_dir_all(company.file("store")).expect("deleted");
    let (into, restored) =
        company.restore_into_new_dir(company.bare_command("backup restore --from HOME/copy"));
    restored.expect(0);
    company.start_restored(into);
}

/// Writes the bank's statement of the account, which has paid the exported order.
fn write_account_statement(company: &Company, fen: u64) {
    let orders = fs::read_to_string(company.file("desk/orders.csv")).expect("an export");
    let id = orders
        .lines()
        .nth(1)
        .and_then(|line| line.split(',').find(|cell| cell.contains("hb")))
        .expect("an order");
    fs::write(company.file("desk/account.csv"), format!("order_id,fen\n{id},{fen}\n")).expect("written");
}

#[test]
#[ignore = "long: two clusters in turn"]
fn money_waits_for_a_statement_that_reaches_past_the_banks_time_and_leaves_once() {
    let mut company = Company::with_store(BackEnd::BankFiles);
    company.insists(LAUNCH).expect(0);
    let paid_fen = company.win("mei");
    company.release("build");
    copy_store(&company);
    company.pay_by_bank("build", "mei");
    let refunded_fen = company.json(FINISH)["totals"]["refunded_fen"].as_u64().expect("fen");
    company.insists(TRANSFER).expect(0);

    restore_from_copy(&mut company);
    company.insists(RESUME_PAYOUTS).expect(0);
    company.insists(EXPORT).fails(REFUSED, "unchecked");
    company.insists("refund run --build BUILD --yes -o json").fails(REFUSED, "unchecked");
    let with_results = format!("{CHECK} --statement result.csv");
    company.insists(&with_results).fails(REFUSED, "payments_unbooked");
    company.insists("payout pause --build BUILD --yes").expect(0);
    company.insists("payout import result.csv --build BUILD --yes").expect(0);
    company.insists(RESUME_PAYOUTS).expect(0);
    write_account_statement(&company, paid_fen);
    let with_account = format!("{CHECK} --statement account.csv");
    let whole = format!("{with_account} --transferred 1000");
    company.insists(&whole).says(REFUSED, &["the books have 0.00 yuan"]);
    company.insists(TRANSFER).expect(0);
    company.insists(&whole).fails(REFUSED, "unchecked").says(REFUSED, &["may still be paying"]);
    company.insists(&format!("{FINISH} {RESTORED} -o json")).fails(REFUSED, "unchecked");

    company.cluster.run("dev down").expect(0);
    later(&company, "dev up").expect(0);
    let until = statement_until();
    later(&company, &format!("{with_results} {until}")).says(REFUSED, &["results are not enough"]);
    later(&company, &whole).says(REFUSED, &["have to reach"]);
    later(&company, &format!("{with_account} {until}")).says(REFUSED, &["--transferred"]);
    later(&company, &format!("{whole} {until}")).expect(0);
    assert_eq!(later(&company, EXPORT).expect(0).json()["listed"]["count"], 0);
    later(&company, &format!("{FINISH} {RESTORED}")).expect(0);
    let shown = later(&company, "refund show --build BUILD -o json").expect(0).json();
    assert_eq!(shown["total"]["payouts"]["paid_fen"], paid_fen, "{shown}");
    assert_eq!(shown["sponsors"][0]["due_fen"], refunded_fen - 100_000, "{shown}");
}

#[test]
#[ignore = "long: two clusters in turn"]
fn a_list_that_finance_has_paid_by_hand_is_booked_before_the_check_and_not_offered_again() {
    const PAID: &str = "payout by-hand --build BUILD --yes -o json";
    let mut company = Company::with_store(BackEnd::Missing);
    company.insists(LAUNCH).expect(0);
    let paid_fen = company.win("mei");
    company.win("bot");
    company.await_logged_open("mei");
    company.await_logged_open("bot");
    copy_store(&company);
    company.hold("bot");
    company.insists(FINISH).says(0, &["pay-by-hand-1.xlsx"]);
    company.insists(PAID).expect(0);
    fs::remove_dir_all(company.file("desk/closing")).expect("deleted");

    restore_from_copy(&mut company);
    company.cluster.run("dev down").expect(0);
    later(&company, "dev up").expect(0);
    let without_sum = format!("{CHECK} --transferred 0 {}", statement_until());
    later(&company, &without_sum).says(REFUSED, &["--paid-by-hand"]);
    let check = format!("{without_sum} --paid-by-hand {}", Fen::new(paid_fen));
    later(&company, &check).fails(REFUSED, "payments_unbooked");
    later(&company, PAID).fails(REFUSED, "event_not_ended");
    later(&company, &format!("{FINISH} {RESTORED} -o json")).fails(REFUSED, "unchecked");
    let with_sum = format!("{PAID} --yuan {}", Fen::new(paid_fen));
    later(&company, &with_sum).says(REFUSED, &["hold the winners"]);
    later(&company, "payout hold bot --build BUILD --reason bot --yes").expect(0);
    later(&company, PAID).says(REFUSED, &["--yuan"]);
    assert_eq!(later(&company, &with_sum).expect(0).json()["entry"]["paid_by_hand"]["fen"], paid_fen);
    later(&company, "resume --build BUILD --yes").says(REFUSED, &["no winner can be added"]);
    later(&company, &format!("{without_sum} --paid-by-hand 0")).says(REFUSED, &["whole lists"]);
    let with_lost_winners = format!("{without_sum} --paid-by-hand {} --dry-run", Fen::new(paid_fen + 1));
    later(&company, &with_lost_winners).says(REFUSED, &["--accept-loss"]);
    later(&company, &format!("{with_lost_winners} --accept-loss --reason lost")).expect(0);
    later(&company, &check).expect(0);

    later(&company, &format!("{FINISH} {RESTORED}")).expect(0);
    assert!(company.file("desk/closing/winners.xlsx").exists());
    assert!(!company.file("desk/closing/pay-by-hand-1.xlsx").exists());
}
