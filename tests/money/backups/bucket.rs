//! Two treasurers run an event whose store is a bucket of MinIO, lose every machine in mid-slot, and finish it.

use std::process::Command;

use tests::minio::{ACCESS_KEY, BUCKET, Minio, SECRET_KEY};
use tests::{eventually, run};

use super::company::{BackEnd, Company, FINISH, SPONSORS};

/// Prepares a command line that ends with the store's URL, with the bucket's endpoint and keys.
fn with_bucket(minio: &Minio, company: &Company, line: &str) -> Command {
    let line = format!("{line} s3://{BUCKET}/gala --endpoint http://{}", minio.address);
    let mut command = company.bare_command(&line);
    command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
    command
}

fn company_with_bucket(minio: &Minio) -> Company {
    let mut company = Company::with_default_store(BackEnd::OutsideWallet);
    company.appoint_two_treasurers();
    company.stop_and_forget_store();
    run(with_bucket(minio, &company, "backup init").args(["--dir", company.cluster.dir()])).expect(0);
    company.put_key_into_safe();
    company.cluster.up_again();
    company.await_no_notice();
    company
}

fn check_sponsors(company: &Company) {
    let exported = company.json("export statement --build BUILD --out statements");
    let statements = exported["sponsors"].as_array().expect("statements");
    assert_eq!(statements.len(), SPONSORS.len());
    for ((sponsor, funded_fen), statement) in SPONSORS.into_iter().zip(statements) {
        let told_fen = company.sponsored[sponsor];
        assert_eq!(statement["sponsor"], sponsor);
        assert_eq!(statement["funded"]["fen"], funded_fen, "{statement}");
        assert_eq!(statement["payouts"]["paid_fen"], told_fen, "{statement}");
        assert_eq!(statement["refunded"]["fen"], funded_fen - told_fen, "{statement}");
        assert_eq!(statement["is_final"], true, "{statement}");
    }
}

#[test]
#[ignore = "long: installs MinIO, and runs two clusters in turn"]
fn an_event_that_is_restored_from_bucket_and_key_alone_ends_with_each_wallet_and_sponsor_right_to_the_fen() {
    let minio = Minio::start();
    let mut company = company_with_bucket(&minio);
    company.launch_and_close_terminal("--follow");
    company.win("mei");
    company.check_paid_except(&[]);
    company.amend();
    company.hold("bot");
    let held_fen = company.win("bot");
    company.win("lan");
    company.check_paid_except(&["bot"]);
    // This winner's money is released, and still on its way when the cluster is lost.
    company.wallet.as_mut().expect("a wallet").kill();
    company.win("wei");
    company.await_payouts("released_fen", company.told_fen());

    company.lose_everything();
    company.wallet.as_mut().expect("a wallet").restart();
    let account = company.restore_by(with_bucket(&minio, &company, "backup restore --from"));
    assert_eq!(account["lost"].as_array().map(Vec::len), Some(0), "{account}");
    for line in ["payout resume", "resume"] {
        company.insists(&format!("{line} --build BUILD --yes")).expect(0);
    }
    company.start_second_slot();
    company.win("mei");
    let mut newcomers = (1..).map(|number| format!("newcomer-{number}"));
    eventually("both sponsors have winners", || {
        company.win(&newcomers.next().expect("another user"));
        (company.sponsored.len() == SPONSORS.len()).then_some(())
    });
    // Nobody has asked to follow since the restore.
    company.check_paid_except(&["bot"]);
    assert_eq!(company.payouts("held_fen"), held_fen);

    company.insists("payout unhold bot --build BUILD --reason appeal --yes").expect(0);
    company.check_restored();
    company.insists(FINISH).says(0, &["is finished"]);
    company.check_paid_except(&[]);
    check_sponsors(&company);
    let statement = company.wallet.as_ref().expect("a wallet").statement();
    let compared = company.json(&format!("reconcile run --build BUILD --statement {}", statement.display()));
    assert_eq!(compared["report"]["verdict"], "clean", "{compared}");
}
