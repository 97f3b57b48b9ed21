//! What an event takes over from the last one, and what it keeps when the cluster changes: holds, the way of paying, and
//! the language of its files.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tests::people::People;
use tests::wallet::SampleWallet;
use tests::{DevCluster, eventually, path, program, run};

use super::cells;
use super::desk::{Desk, FINISH, LAUNCH};

impl Desk {
    /// Returns a figure of `payout status` for one build.
    fn payouts(&self, build: &str, figure: &str) -> Value {
        self.json(&format!("payout status --build {build}"))["builds"][0][figure].take()
    }

    fn cluster_file(&self) -> String {
        fs::read_to_string(Path::new(self.cluster.dir()).join("cluster.toml")).expect("a file")
    }

    /// Goes on with a cluster that is restored from this snapshot. Returns the lost one, whose directory has the store.
    fn restore(&mut self, snapshot: u64) -> DevCluster {
        let restored = self.cluster.restore(snapshot);
        std::mem::replace(&mut self.cluster, restored)
    }
}

/// Returns the text of a dev cluster's file, with the back end `file` in place of its wallet.
fn by_file(with_wallet: &str) -> String {
    let (before, wallet) = with_wallet.split_once("[payout]\n").expect("a back end");
    let after = wallet.find("\n[").map_or("", |end| &wallet[end..]);
    format!("{before}[payout]\nbackend = \"file\"\n{after}").replace(", \"payer\"", "")
}

#[test]
fn a_hold_outlives_its_event_unless_it_is_for_that_one_only() {
    let desk = Desk::at(DevCluster::up());
    desk.types(LAUNCH).expect(0);
    let first = [701, 702].map(|user| desk.win(user));
    desk.types("payout hold 701 703 --build build --reason bot --this-event-only --yes").expect(0);
    desk.types("payout hold 702 704 --build build --reason bot --yes").says(0, &["later events"]);
    desk.types("payout hold 705 --build build --reason bot --lasting --yes").says(0, &["every other event"]);
    desk.types("payout unhold 704 --build build --reason appeal --yes").expect(0);
    desk.types(&format!("{FINISH} --grace 0")).expect(6);

    desk.rename_event("next");
    let launched = desk.types(&LAUNCH.replace("--build build", "--build next")).expect(0);
    for warning in ["will pay (701, 703)", "held from earlier events (702, 705)"] {
        assert!(launched.err.contains(warning), "{}", launched.err);
    }
    let second = [701, 702].map(|user| desk.win(user));
    eventually("the free user is paid", || {
        desk.types("reconcile run --build next --release");
        let status = desk.types("payout status --build next -o json");
        let is_done = status.code == 0 && {
            let own = &status.json()["builds"][0];
            own["paid_fen"] == second[0] && own["held_fen"] == second[1]
        };
        is_done.then_some(())
    });

    desk.types("payout unhold 702 --build next --reason appeal --yes").expect(0);
    eventually("both events pay the freed user", || {
        let is_paid = desk.payouts("build", "paid_fen") == first[1] && desk.payouts("next", "held_fen") == 0;
        is_paid.then_some(())
    });
    assert_eq!(desk.payouts("build", "held_fen"), first[0]);
}

#[test]
fn released_money_that_no_bank_has_had_can_go_to_a_wallet() {
    let mut desk = Desk::at(DevCluster::up());
    let with_wallet = desk.cluster_file();
    desk.cluster.reconfigure(&with_wallet, &by_file(&with_wallet));
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    desk.types(&format!("{FINISH} --grace 0")).expect(6);

    desk.cluster.reconfigure(&desk.cluster_file(), &with_wallet);
    desk.types("payout reroute --build build --yes").says(0, &["has not left", "wallet"]);
    assert_eq!(desk.json("payout reroute --build build --yes")["changed"], false);
    desk.types(FINISH).says(0, &["has paid all"]);
    assert_eq!(desk.payouts("build", "paid_fen"), won);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn what_a_bank_has_refused_can_go_to_a_wallet_and_a_restore_forgets_the_payments_of_neither() {
    let mut desk = Desk::at(DevCluster::up());
    let with_wallet = desk.cluster_file();
    desk.cluster.reconfigure(&with_wallet, &by_file(&with_wallet));
    desk.types(LAUNCH).expect(0);
    let won = [1, 2].map(|user| desk.win(user));
    desk.types("payout hold 2 --build build --reason bot --yes").expect(0);
    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    let snapshot = desk.cluster.save_backup();
    let import = "payout import result.xlsx --build build --yes";
    desk.types("payout export --build build --out one.xlsx --yes").expect(0);
    desk.answer("one.xlsx", "paid");
    desk.types(import).expect(0);
    desk.types("payout unhold 2 --build build --reason appeal --yes").expect(0);
    desk.types("payout export --build build --out two.xlsx --yes").expect(0);

    desk.cluster.reconfigure(&desk.cluster_file(), &with_wallet);
    desk.types("payout reroute --build build --yes").says(7, &["payout import"]);
    desk.answer("two.xlsx", "refused");
    desk.types(import).expect(0);
    desk.types("payout reroute --build build --yes").says(0, &["has not left", "wallet"]);
    desk.types(FINISH).says(0, &["has paid all"]);
    let balances = [("2".to_owned(), won[1])].into();
    assert_eq!(desk.cluster.balances(), balances);

    let _lost = desk.restore(snapshot);
    assert_eq!(desk.payouts("build", "paid_fen"), won[0]);
    desk.cluster.book_lost_payments("gala");
    assert_eq!(desk.payouts("build", "paid_fen"), won[0] + won[1]);
    assert_eq!(desk.cluster.balances(), balances);
}

#[test]
fn a_banks_late_payment_is_booked_while_a_wallet_pays_and_is_not_paid_again() {
    let mut desk = Desk::at(DevCluster::up());
    let with_wallet = desk.cluster_file();
    desk.cluster.reconfigure(&with_wallet, &by_file(&with_wallet));
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    desk.types("payout export --build build --out one.xlsx --yes").expect(0);
    desk.answer("one.xlsx", "refused");
    desk.types("payout import result.xlsx --build build --yes").expect(0);
    desk.types("payout hold 1 --build build --reason late --yes").expect(0);
    desk.cluster.reconfigure(&desk.cluster_file(), &with_wallet);
    desk.types("payout reroute --build build --yes").expect(0);

    desk.answer("one.xlsx", "paid");
    desk.types("payout import result.xlsx --correct --build build --yes").expect(0);
    desk.types("payout unhold 1 --build build --reason paid --yes").expect(0);
    desk.types(FINISH).says(0, &["has paid all"]);
    assert_eq!(desk.payouts("build", "paid_fen"), won);
    assert!(desk.cluster.balances().is_empty());
}

#[test]
fn what_a_wallet_has_not_paid_goes_by_file_once_the_wallet_is_gone() {
    let mut desk = Desk::at(DevCluster::up());
    desk.types(LAUNCH).expect(0);
    let won = [1, 2].map(|user| desk.win(user));
    desk.types("payout hold 2 --build build --reason bot --yes").expect(0);
    let snapshot = desk.cluster.save_backup();
    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    assert_eq!(desk.payouts("build", "paid_fen"), won[0]);

    let with_wallet = desk.cluster_file();
    desk.cluster.reconfigure(&with_wallet, &by_file(&with_wallet));
    desk.types("payout unhold 2 --build build --reason appeal --yes").expect(0);
    assert_eq!(desk.json("event show")["next"]["command"], "payout reroute");
    desk.paste_next().expect(0);
    assert_eq!(desk.json("payout export --build build --out orders.xlsx --yes")["listed"]["fen"], won[1]);
    desk.answer("orders.xlsx", "paid");
    desk.types("payout import result.xlsx --build build --yes").expect(0);
    desk.types(FINISH).says(0, &["has paid all"]);

    let _lost = desk.restore(snapshot);
    assert_eq!(desk.payouts("build", "paid_fen"), won[0] + won[1]);
}

#[test]
fn finances_workbooks_have_the_language_of_the_budgets() {
    let desk = Desk::at(DevCluster::up());
    let mut init = Command::new(program());
    run(init.args(["plan", "init", "zh", "--xlsx", "--lang", "zh"]).current_dir(desk.folder.path()))
        .expect(0);
    desk.types("event launch --budget zh/budget.xlsx --build build --start-in 0 --slot 600 --yes").expect(0);
    let first_header = |file: &str| cells::read(&desk.file(file))[0].1[0][0].clone();

    desk.types(&format!("{FINISH} --grace 0")).expect(0);
    assert_eq!(first_header("closing/winners.xlsx"), "红包编号");
    assert!(fs::read_to_string(desk.file("closing/ledger.csv")).unwrap().contains("debit_yuan"));
    desk.types("export winners --build build --out english.xlsx --lang en").expect(0);
    assert_eq!(first_header("english.xlsx"), "packet_id");
}

#[test]
fn a_cluster_with_a_real_wallet_refuses_sample_rows_in_a_launch_and_in_an_amendment() {
    let wallet = SampleWallet::start();
    let port = tests::free_base_port().to_string();
    let secret = wallet.secret_file();
    let options =
        ["--base-port", &port, "--wallet-url", &wallet.url(), "--wallet-secret-file", tests::path(&secret)];
    let desk = Desk::at(DevCluster::up_in(tempfile::tempdir().expect("a directory"), &options));
    let own_rows = fs::read_to_string(desk.file("gala.csv")).expect("the budget");
    let sample_row = "2,101,Aurora Soda (sample),ESC-101,logo,3000,9000.00,0.50,8.00,lucky,,2016-01-26\n";
    let write = |more: &str| fs::write(desk.file("gala.csv"), own_rows.clone() + more).expect("written");

    write(sample_row);
    desk.types(&format!("{LAUNCH} -o json")).fails(7, "sample_rows").says(7, &["ESC-101"]);
    write("");
    desk.types(LAUNCH).expect(0);
    write(sample_row);
    desk.types("event amend --budget gala.csv --build build --yes -o json").fails(7, "sample_rows");
}

#[test]
fn revoking_the_approver_of_a_launch_files_the_request_that_pays_later_winners() {
    let mut desk = Desk::at(DevCluster::up());
    desk.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    let folder = path(desk.folder.path());
    let people = People { cluster: desk.cluster };
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    people.add(Some("ada"), "cy", "treasurer", Some("bob"));
    let launch = LAUNCH.replace("gala.", &format!("{folder}/gala."));
    let launch = launch.replace("--build build", &format!("--build {folder}/build --follow"));
    people.approve("bob", &people.types("ada", &launch).expect(7));
    let _following = people.starts("ada", &launch);
    let cluster = &people.cluster;
    let pays = |user: u64, before: u64| {
        let fen = before + cluster.win_and_open("a1", "b1", &cluster.user(user)).fen;
        eventually("the winner is paid", || {
            (cluster.json("payout status")["builds"][0]["paid_fen"] == fen).then_some(())
        });
        fen
    };
    let paid = pays(701, 0);

    let revoked = people.types("ada", "person revoke bob").expect(0);
    assert!(revoked.err.contains("no further winner of event gala"), "{}", revoked.err);
    people.approve("cy", &revoked);
    pays(702, paid);
}
