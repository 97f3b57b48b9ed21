//! A running cluster gets a store, and its recovery key appoints a treasurer.

use std::fs;

use super::company::{BackEnd, Company, DENIED, LAUNCH, RESUME_PAYOUTS};
use super::files::{check_unchanged, files_in};

#[test]
#[ignore = "long: restarts a cluster, and restores it"]
fn a_new_store_takes_over_the_log_of_an_existing_build_directory() {
    let mut company = Company::without_store(BackEnd::OutsideWallet);
    company.insists(LAUNCH).expect(0);
    company.win("mei");
    company.release("BUILD");
    company.check_paid_except(&[]);
    let build = company.file("desk/build");
    let with_own_log = files_in(&build);

    company.cluster.run("dev down").expect(0);
    company.types("backup init file://HOME/store").says(0, &["recovery.key", "backup save"]);
    company.put_key_into_safe();
    company.cluster.up_again();
    company.types("backup save --build BUILD --dry-run").says(0, &["would save to"]);
    assert_eq!(company.json("backup list")["builds"].as_array().map(Vec::len), Some(0));
    company.insists("backup save --build BUILD").expect(0);
    let listed = company.json("backup list");
    assert_eq!(listed["builds"][0]["was_activated"], true, "{listed}");
    let snapshot = company.save_snapshot();
    company.win("lan");
    company.release("BUILD");
    company.check_paid_except(&[]);
    check_unchanged(&build, &with_own_log);

    company.lose_everything();
    let account = company.restore(&snapshot);
    assert_eq!(account["unlogged_fen"], 0, "the log has the release from before the store: {account}");
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_paid_except(&[]);
}

#[test]
#[ignore = "long: restarts a cluster for two treasurers"]
fn the_recovery_key_appoints_a_treasurer_when_both_have_lost_their_tokens_and_the_journal_shows_it() {
    let mut company = Company::with_store(BackEnd::EmbeddedWallet);
    company.appoint_two_treasurers();
    for token in ["ada.token", "bob.token"] {
        fs::remove_file(company.file(token)).expect("lost");
    }
    let add = company.appointment("cy", "treasurer");
    company.write_other_key();
    company.insists(&format!("{add} --recovery-key HOME/other.key")).says(DENIED, &["does not match"]);
    company.types_as("cy", "person list").expect(DENIED);

    company.insists(&format!("{add} --recovery-key HOME/recovery.key")).says(0, &["has the role treasurer"]);
    company.await_answer("cy", 0);
    assert_eq!(company.json("person list")["cy"]["role"], "treasurer");
    company.types_as("cy", "audit search appoint").says(0, &["appoint cy as treasurer", "recovery key"]);
}
