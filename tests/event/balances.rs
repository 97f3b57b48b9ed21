//! A sponsor's money comes once and leaves once, whatever finance repeats, mistypes or launches again.

use std::fs;

use serde_json::{Value, json};
use tests::people::{People, approval_id};
use tests::{DevCluster, path};

use super::desk::{AMEND, Desk, FINISH, LAUNCH};

const ENTRY: &str = "--build build --sponsor 1 --yes --reference";

fn launch_later(build: &str) -> String {
    LAUNCH.replace("--start-in 0", "--start-in 3600").replace("--build build", &format!("--build {build}"))
}

impl Desk {
    /// Returns a desk whose budget has 200 yuan of sponsor 1.
    fn with_small_budget() -> Desk {
        let desk = Desk::at(DevCluster::up_without_payouts());
        desk.write_rows([100, 100]);
        desk
    }

    /// Returns each open account as its event, the fen that the event holds, and its balance.
    fn balances(&self) -> Value {
        let listed = self.json("refund balances");
        let balances = listed["balances"].as_array().expect("a list").iter();
        balances.map(|it| json!([it["event"], it["held_fen"], it["balance_fen"]])).collect()
    }

    fn edit_script(&self, old: &str, new: &str) {
        let script = fs::read_to_string(self.file("gala.toml")).expect("a script");
        assert!(script.contains(old), "{script}");
        fs::write(self.file("gala.toml"), script.replace(old, new)).expect("written");
    }
}

#[test]
fn an_event_that_is_cancelled_and_launched_again_uses_its_deposit_once() {
    let desk = Desk::with_small_budget();
    desk.list_deposit(1, 150, "B-1");
    desk.types(&format!("{} -o json", launch_later("build")))
        .fails(7, "uncovered")
        .says(7, &["lack 50.00 yuan"]);
    desk.types(&format!("{} --dry-run -o json", launch_later("build"))).fails(7, "uncovered");
    desk.list_deposit(1, 60, "B-2");
    desk.types(&launch_later("build")).expect(0);
    assert_eq!(desk.balances(), json!([["gala", 20_000, 1_000]]));
    desk.types(FINISH).says(0, &["is finished"]);
    assert_eq!(desk.balances(), json!([["gala", 0, 21_000]]));

    desk.edit_script("yuan = \"60.00\"", "yuan = \"600.00\"");
    desk.types(&format!("{} -o json", launch_later("again"))).fails(7, "reference_used");
    desk.edit_script("yuan = \"600.00\"", "yuan = \"60.00\"");
    // The launch itself must tell the store of the balance that it uses.
    desk.cluster.stop_treasury();
    desk.types(&launch_later("again")).expect(0);
    assert_eq!(desk.sponsor()["due_fen"], 1_000);
    let from_archive = desk.json("refund show --build build --archive closing/gala.hba");
    assert_eq!(from_archive["sponsors"][0]["due_fen"], 1_000, "an older archive offers nothing that is used");
    desk.check_ledger(1_000, 1_000);
    desk.types(&format!("refund transferred {ENTRY} T-1 --yuan 210 -o json")).fails(7, "exceeds_due");

    desk.types("event finish --build again --out again-closing --yes").expect(0);
    assert_eq!(desk.json("refund show --build again")["sponsors"][0]["due_fen"], 20_000);
}

#[test]
fn a_budget_without_deposits_is_refused_where_it_has_two_readings() {
    let desk = Desk::with_small_budget();
    let unlisted = fs::read_to_string(desk.file("gala.toml")).expect("a script");
    desk.types(&launch_later("build")).expect(0);
    desk.write_rows([100, 10]);
    let amend = format!("{AMEND} --script gala.toml");
    desk.types(&format!("{amend} -o json"))
        .fails(7, "deposits_needed")
        .says(7, &["90.00 yuan", "typing error"]);
    desk.types(&format!("{amend} --dry-run -o json")).fails(7, "deposits_needed");
    desk.list_deposit(1, 110, "B-1");
    desk.types(&amend).expect(0);
    desk.types(FINISH).expect(0);
    assert_eq!(desk.sponsor()["due_fen"], 11_000, "the typing error is not due");
    desk.check_ledger(11_000, 11_000);

    fs::write(desk.file("gala.toml"), unlisted).expect("written");
    desk.rename_event("next");
    desk.types(&format!("{} -o json", launch_later("next")))
        .fails(7, "deposits_needed")
        .says(7, &["110.00 yuan"]);
    let budget = fs::read_to_string(desk.file("gala.csv")).expect("a budget");
    fs::write(desk.file("gala.csv"), budget.replace("ESC-1", "OTHER-1")).expect("written");
    desk.types(&launch_later("next")).expect(0);
    assert_eq!(
        desk.balances(),
        json!([["gala", 0, 11_000], ["next", 11_000, 0]]),
        "another company has that id"
    );
}

#[test]
fn a_wrong_transfer_is_reversed_and_a_balance_outlasts_its_event() {
    let desk = Desk::with_small_budget();
    desk.types(&launch_later("build")).expect(0);
    desk.types(FINISH).expect(0);
    desk.types(&format!("refund transferred {ENTRY} T-1")).says(2, &["--yuan"]);
    desk.types(&format!("refund transferred {ENTRY} T-1 --yuan 200")).expect(0);
    let from_archive = desk.json("refund show --build build --archive closing/gala.hba");
    assert_eq!(from_archive["sponsors"][0]["due_fen"], 0, "an older archive offers nothing that has left");
    desk.types(&format!("refund transferred {ENTRY} T-1 --yuan 20 -o json")).fails(4, "reference_used");
    desk.types(&format!("refund reverse {ENTRY} T-2")).expect(3);
    for changed in [true, false] {
        assert_eq!(desk.json(&format!("refund reverse {ENTRY} T-1"))["changed"], changed);
    }
    desk.types(&format!("refund transferred {ENTRY} T-1 --yuan 20")).expect(0);
    desk.check_ledger(18_000, 18_000);

    desk.types(FINISH).expect(0);
    let delete = "event delete --build build --archive closing/gala.hba --yes";
    desk.types(&format!("{delete} -o json")).fails(7, "refunds_due");
    desk.types(&format!("{delete} --accept balance --reason kept")).expect(0);
    desk.types(&format!("refund transferred {ENTRY} T-2 --yuan 30")).expect(0);
    assert_eq!(desk.balances(), json!([["gala", 0, 15_000]]));
    let from_archive = desk.json("export statement --build build --archive closing/gala.hba --out papers");
    assert_eq!(from_archive["sponsors"][0]["due_fen"], 15_000);
}

#[test]
fn balances_outlast_a_restore_and_fund_nothing_until_they_are_checked() {
    let mut desk = Desk::with_small_budget();
    desk.types(&launch_later("build")).expect(0);
    desk.types(FINISH).expect(0);
    desk.cluster.stop_treasury();
    desk.types(&format!("refund transferred {ENTRY} T-1 --yuan 20")).expect(0);
    desk.cluster.run("dev down").expect(0);

    let into = tempfile::tempdir().expect("a directory");
    let source = format!("--from {0}/backup --recovery-key {0}/recovery.key", desk.cluster.dir());
    tests::operate(path(into.path()), &format!("backup restore {source} --yes")).expect(0);
    let _with_the_store = std::mem::replace(&mut desk.cluster, DevCluster::up_in(into, &[]));
    assert_eq!(desk.balances(), json!([["gala", 0, 18_000]]));
    desk.types(&format!("refund transferred {ENTRY} T-2 --yuan 30")).expect(0);
    desk.types("export statement --build build --out papers -o json").fails(7, "unchecked");
    desk.rename_event("next");
    desk.write_rows([100, 50]);
    desk.list_deposit(1, 0, "B-0");
    desk.types(&format!("{} -o json", launch_later("next"))).fails(7, "unchecked");

    desk.types(&format!("{} --build build", tests::CHECK_RESTORED)).expect(0);
    desk.types(&launch_later("next")).expect(0);
    assert_eq!(desk.balances(), json!([["next", 15_000, 0]]));
}

#[test]
fn the_approver_sees_each_deposit_and_what_comes_from_a_balance() {
    let mut desk = Desk::with_small_budget();
    desk.types(&launch_later("build")).expect(0);
    desk.types(FINISH).expect(0);
    desk.rename_event("next");
    desk.write_rows([100, 150]);
    desk.list_deposit(1, 70, "B-7");
    desk.types(&format!("{} -o json", launch_later("next"))).fails(7, "deposits_needed");
    desk.types(&format!("refund confirm {ENTRY} M-1 --yuan 200")).expect(0);

    desk.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    let folder = path(desk.folder.path());
    let people = People { cluster: desk.cluster };
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let launch = launch_later(&format!("{folder}/next")).replace("gala.", &format!("{folder}/gala."));
    let asked = people.types("ada", &launch).expect(7);
    let card = people.types("bob", &format!("approve {} --dry-run", approval_id(&asked)));
    card.says(0, &["deposit: 70.00 yuan, Aurora Soda (1), 2016-01-25, B-7", "earlier events: 180.00 yuan"]);
}
