//! The cash of an event: what sponsors paid in, what finance has paid itself, and an event's own way of paying.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use admin::text::local_time;
use serde_json::Value;
use tests::people::{People, approval_id};
use tests::{Background, DevCluster, eventually, path, program, run};
use ticket::money::Fen;
use world::Clock;
use world::clock::SystemClock;

use super::desk::{AMEND, Desk, FINISH, LAUNCH};

const BY_FILE: &str = "[payout]\nbackend = \"file\"\n\n[[node]]";
const TRANSFER: &str = "refund transferred --build build --sponsor 1 --yes --reference";

impl Desk {
    fn that_pays_by_file() -> Desk {
        let mut cluster = DevCluster::up_without_payouts();
        cluster.reconfigure("[[node]]", BY_FILE);
        Desk::at(cluster)
    }

    /// Gives sponsor 1 two rows of these yuan, in packets of 2 yuan.
    pub fn write_rows(&self, yuan: [u64; 2]) {
        let budget = fs::read_to_string(self.file("gala.csv")).expect("a budget");
        let mut text = format!("{}\n", budget.lines().next().expect("a header"));
        for (batch, yuan) in (1..).zip(yuan) {
            text += &format!("{batch},1,Aurora Soda,ESC-1,logo,{},{yuan}.00,,,fixed,,2016-01-25\n", yuan / 2);
        }
        fs::write(self.file("gala.csv"), text).expect("written");
    }

    /// Runs an export that stores its orders, and then cannot keep its file: that folder goes while it asks.
    fn fail_an_export(&self) {
        let line = format!("exec {} payout export --event gala --new --out one.csv", path(&program()));
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--flush", "--command", &line, "screen"]);
        script.env("SHELL", "/bin/sh").env("HONGBAO_DIR", self.cluster.dir()).env_remove("HONGBAO_CLUSTER");
        script.current_dir(self.folder.path()).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut export = Background(script.spawn().expect("util-linux has `script`"));
        let screen = || fs::read_to_string(self.file("screen")).unwrap_or_default();
        eventually("the export asks", || screen().contains("to continue").then_some(()));
        fs::remove_dir_all(self.cluster.records(&self.file("build")).join("bank-files")).expect("removed");
        writeln!(export.0.stdin.as_mut().expect("a keyboard"), "gala").expect("typed");
        let status = eventually("the export ends", || export.0.try_wait().expect("a process"));
        assert!(!status.success(), "{}", screen());
        assert!(screen().contains("storing the orders"), "{}", screen());
    }

    pub fn sponsor(&self) -> Value {
        self.json("refund show --build build")["sponsors"][0].take()
    }

    /// Has beancount check the ledger, and that the event's cash and the sponsor's refunds are these fen.
    pub fn check_ledger(&self, cash_fen: u64, due_fen: u64) {
        self.types("export ledger --build build --out ledger.beancount").expect(0);
        let file = self.file("ledger.beancount");
        let ledger = fs::read_to_string(&file).expect("a ledger");
        let sum = |leaf: &str| -> i64 {
            let postings = ledger.lines().filter_map(|line| line.strip_prefix("  ")?.strip_suffix(" CNY"));
            let amounts = postings.filter_map(|line| line.split_once(leaf));
            amounts.map(|(_, yuan)| yuan.trim().replace('.', "").parse::<i64>().expect("an amount")).sum()
        };
        assert_eq!(sum(":Cash"), cash_fen.cast_signed(), "{ledger}");
        assert_eq!(sum(":Refund") + sum(":Balance"), -due_fen.cast_signed(), "{ledger}");
        run(beancount("bean-check").arg("--no-cache").arg(file)).expect(0);
    }

    /// Pays the released money by file. The first payment comes back, and is made again.
    fn pay_twice_by_file(&self, build: &str) {
        for (orders, status) in [("one.xlsx", "paid"), ("one.xlsx", "returned"), ("two.xlsx", "paid")] {
            if !self.file(orders).exists() {
                self.types(&format!("payout export --build {build} --out {orders} --yes")).expect(0);
            }
            self.answer(orders, status);
            self.types(&format!("payout import result.xlsx --build {build} --correct --yes")).expect(0);
        }
    }
}

/// Returns a program of the environment in which beancount is installed.
fn beancount(program: &str) -> Command {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut install = Command::new(here.join("../deploy/setup/venv.sh"));
    let venv = run(install.arg(here.join("money/sponsor_exports/requirements.txt"))).expect(0).out;
    Command::new(Path::new(venv.trim()).join("bin").join(program))
}

#[test]
#[ignore = "long: a whole week, read by Beancount"]
fn beancount_finds_each_sponsors_account_of_a_week_at_what_the_statements_say() {
    let mut desk = Desk::at(DevCluster::up_without_payouts());
    desk.write_rows([100, 100]);
    desk.add_sponsor(3);
    desk.list_deposit(1, 200, "A-1");
    desk.list_deposit(3, 20, "A-3");
    desk.types(LAUNCH).expect(0);
    desk.win(1);
    desk.types(&format!("{FINISH} --grace 0")).expect(0);
    desk.types("payout by-hand --build build --yes").expect(0);
    desk.types(&format!("{TRANSFER} T-1 --yuan 30")).expect(0);

    desk.cluster.reconfigure("[[node]]", BY_FILE);
    desk.rename_event("next");
    desk.list_deposit(1, 220, "B-1");
    desk.list_deposit(3, 20, "B-3");
    desk.types(&LAUNCH.replace("--build build", "--build next")).expect(0);
    desk.write_rows([60, 160]);
    desk.add_sponsor(3);
    desk.types("event amend --budget gala.csv --build next --yes").expect(0);
    desk.win(2);
    let finish = "event finish --build next --out next-closing --grace 0 --yes";
    desk.types(finish).expect(6);
    desk.pay_twice_by_file("next");
    desk.types(finish).expect(0);

    let mut week = String::new();
    let mut due_fen: BTreeMap<String, u64> = BTreeMap::new();
    for build in ["build", "next"] {
        desk.types(&format!("export ledger --build {build} --out event.beancount")).expect(0);
        week += &fs::read_to_string(desk.file("event.beancount")).unwrap();
        let statements = desk.json(&format!("export statement --build {build} --out {build}-statements"));
        for statement in statements["sponsors"].as_array().expect("a list") {
            let sponsor = statement["sponsor"].as_str().expect("a name").to_owned();
            *due_fen.entry(sponsor).or_default() += statement["due_fen"].as_u64().expect("fen");
        }
    }
    fs::write(desk.file("week.beancount"), week).unwrap();
    let owed =
        run(beancount("python").args(["-c", include_str!("owed.py")]).arg(desk.file("week.beancount")));
    assert_eq!(owed.expect(0).json(), serde_json::json!(due_fen));
    assert_eq!(due_fen.len(), 2);
}

#[test]
fn a_sponsor_gets_back_what_he_paid_in_less_what_winners_kept_and_only_once() {
    let desk = Desk::that_pays_by_file();
    desk.write_rows([100, 100]);
    desk.types(LAUNCH).expect(0);
    desk.write_rows([60, 140]);
    desk.types(AMEND).expect(0);
    let manifest: Value =
        serde_json::from_slice(&fs::read(desk.file("build-2/manifest.json")).unwrap()).unwrap();
    assert_eq!(manifest["format"], 5);
    let moves = serde_json::json!([{ "sponsor_id": 1, "from": 1, "to": 2, "amount_fen": 4_000 }]);
    assert_eq!(manifest["amendments"][0]["changes"]["moves"], moves);
    let won = desk.win(1);
    desk.types(&format!("{TRANSFER} T-1 --yuan 1 -o json")).fails(7, "event_not_ended");

    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    assert!(desk.file("closing/statements/sponsor-1.html").exists());
    assert!(desk.file("closing/PROVISIONAL.txt").exists());
    desk.pay_twice_by_file("build");
    desk.types(FINISH).says(0, &["hongbao refund transferred --build build"]);
    assert!(!desk.file("closing/PROVISIONAL.txt").exists());
    let due = 20_000 - won;
    assert_eq!(desk.sponsor()["due_fen"], due);
    assert_eq!(desk.json("export ledger --build build --out ledger.csv")["totals_fen"]["returned"], won);
    desk.check_ledger(due, due);

    desk.types(&format!("{TRANSFER} T-1 --yuan 200 -o json")).fails(7, "exceeds_due");
    desk.types("refund take-back --build build --sponsor 1 --yuan 50 --reference M-1 --yes").expect(0);
    let transfer = format!("{TRANSFER} T-1 --yuan {}", Fen::new(due - 5_000));
    assert_eq!(desk.json(&transfer)["changed"], true);
    assert_eq!(desk.json(&transfer)["changed"], false);
    desk.types(&format!("{TRANSFER} T-2 --yuan 1 -o json")).fails(7, "exceeds_due").says(7, &["0.00 yuan"]);
    desk.check_ledger(0, 0);
    let statement = desk.json("export statement --build build --out statements")["sponsors"][0].take();
    assert_eq!(statement["due_fen"], 0, "{statement}");
    // Both runs of `event finish` have issued one.
    assert_eq!(statement["number"], 3);
    let changes = statement["replaces"]["changes"].as_array().expect("a list");
    let changed: Vec<&Value> = changes.iter().map(|change| &change["item"]).collect();
    assert_eq!(changed, ["transferred to you", "deposit that never arrived", "due to you"]);
    assert_eq!(desk.json("export statement --build build --out again")["sponsors"][0]["number"], 3);
    assert!(fs::read_to_string(desk.file("again/sponsor-1.html")).unwrap().contains("Replaces number"));
}

#[test]
fn a_month_that_was_exported_keeps_its_postings_and_the_current_one_corrects_it() {
    let desk = Desk::that_pays_by_file();
    desk.write_rows([100, 100]);
    desk.types(LAUNCH).expect(0);
    let ledger = |options: &str| -> Vec<Value> {
        desk.types(&format!("export ledger --build build --out ledger.jsonl{options}")).expect(0);
        let text = fs::read_to_string(desk.file("ledger.jsonl")).expect("a ledger");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    };
    let filed = ledger("");
    assert!(filed.iter().all(|leg| leg["date"] == "2016-01-25"), "{filed:?}");

    let budget = fs::read_to_string(desk.file("gala.csv")).unwrap();
    fs::write(desk.file("gala.csv"), budget.replacen("2016-01-25", "2015-12-20", 1)).unwrap();
    desk.types(AMEND).expect(0);
    let later = ledger("");
    let (kept, corrections) = later.split_at(filed.len());
    assert_eq!(kept, filed);
    let references: Vec<&Value> = corrections.iter().step_by(2).map(|leg| &leg["reference"]).collect();
    assert_eq!(references, ["corrects 2015-12-20", "corrects 2016-01-25"]);
    assert!(corrections.iter().all(|leg| leg["date"].as_str() > Some("2017")), "{corrections:?}");

    let detailed = ledger(" --detail");
    let of_december = detailed.iter().filter(|leg| leg["date"] == "2015-12-20");
    let debited: Vec<&str> =
        of_december.step_by(2).filter_map(|leg| leg["account"].as_str()?.rsplit(':').next()).collect();
    assert_eq!(debited, ["Cash", "Unopened"], "the month's totals stay at zero");
    desk.check_ledger(20_000, 0);
}

#[test]
fn both_treasurers_are_told_of_a_deposit_that_an_undo_takes_back() {
    let mut desk = Desk::at(DevCluster::up_without_payouts());
    desk.types(&LAUNCH.replace("--start-in 0", "--start-in 3600")).expect(0);
    desk.add_sponsor(3);
    desk.types(AMEND).expect(0);
    let told = "the added 20.00 yuan of sponsor 3";
    desk.types("deploy amend --build build-2 --undo --dry-run").says(0, &[told]);

    desk.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    let people = People { cluster: desk.cluster };
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let undo = format!("deploy amend --build {}/build-2 --undo --yes", path(desk.folder.path()));
    let asked = people.types("ada", &undo).expect(7);
    let card = people.types("bob", &format!("approve {} --dry-run", approval_id(&asked)));
    card.says(0, &[&format!("WARNING: {told}")]);
}

#[test]
fn an_export_that_fails_loses_no_order_and_a_bank_file_can_be_written_again() {
    let desk = Desk::that_pays_by_file();
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    let export = "payout export --build build --yes --out";

    desk.fail_an_export();
    assert_eq!(desk.json("payout status")["builds"][0]["sending_fen"], won);
    assert_eq!(desk.json("event show")["next"]["command"], "payout export");

    // The second has numbered its file, and cannot sign it.
    fs::create_dir(desk.file("one.csv.sig")).unwrap();
    desk.types(&format!("{export} one.csv --new")).expect(1);
    assert_eq!(desk.json("event show")["next"]["command"], "payout export");
    desk.types(&format!("{export} two.csv --new")).says(7, &["--again 1"]);
    assert_eq!(desk.json(&format!("{export} two.csv --again 1"))["listed"]["fen"], won);
    let file = fs::read_to_string(desk.file("two.csv")).unwrap();
    assert!(file.contains(r#","new","#), "{file}");

    assert_eq!(desk.json(&format!("{export} none.csv --new"))["listed"]["count"], 0);
    desk.types(&format!("{export} three.csv --again 1")).expect(0);
    assert_eq!(fs::read_to_string(desk.file("three.csv")).unwrap(), file);
    run(Command::new(program())
        .args(["payout", "verify", "three.csv", "--key", "build/keys/sign.pub"])
        .current_dir(desk.folder.path()))
    .expect(0);
    desk.types("payout hold 1 --build build --reason bot --yes").expect(0);
    desk.types(&format!("{export} four.csv --again 1 -o json")).fails(7, "bank_file_outdated");
}

#[test]
#[ignore = "long: a cluster for one rare entry"]
fn a_second_copy_and_a_payment_beyond_the_credit_are_entries_and_the_ledger_has_the_banks_cash() {
    let desk = Desk::that_pays_by_file();
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    for (orders, status) in [("one.xlsx", "refused"), ("two.xlsx", "paid")] {
        desk.types(&format!("payout export --build build --out {orders} --yes")).expect(0);
        if status == "paid" {
            desk.types("payout export --build build --again 2 --out copy.xlsx --yes").expect(0);
        }
        desk.answer(orders, status);
        desk.types("payout import result.xlsx --build build --yes").expect(0);
    }
    desk.types(FINISH).expect(0);

    desk.answer("one.xlsx", "paid");
    let late = "payout import result.xlsx --correct --build build --yes";
    assert_eq!(desk.json(late)["overpaid"]["fen"], won);
    assert_eq!(desk.json(late)["changes_books"], false);
    desk.check_ledger(600_000 - 2 * won, 600_000 - won);
    let entries = desk.cluster.run("kv get hongbao/cash/").expect(0).out;
    assert!(entries.contains("/copy/0000000002/") && entries.contains("/overpaid/"), "{entries}");
}

#[test]
fn a_back_end_that_comes_later_never_pays_winners_whom_finance_was_told_to_pay() {
    let mut desk = Desk::at(DevCluster::up_without_payouts());
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    desk.types(&format!("{FINISH} --grace 0")).says(0, &["finance pays the winners"]);
    desk.cluster.reconfigure("[[node]]", BY_FILE);

    desk.types(FINISH).says(0, &["finance pays the winners"]);
    desk.types("reconcile run --build build --release -o json").fails(7, "other_way");
    assert_eq!(desk.json("payout by-hand --build build --yes")["entry"]["paid_by_hand"]["fen"], won);
    assert_eq!(desk.json("event show")["paid_fen"], won);
    desk.types("payout reroute --build build --yes -o json").fails(7, "other_way");
    desk.types(FINISH).says(0, &["No winner is left to pay"]);
    desk.types("export winners --build build --out again.csv").says(0, &["Do not pay from this list"]);
    desk.types("event delete --build build --archive closing/gala.hba --dry-run -o json")
        .fails(7, "refunds_due");
    assert_eq!(desk.json("payout resume --yes")["builds"], serde_json::json!([]));
    desk.check_ledger(600_000 - won, 600_000 - won);
    let today = local_time(SystemClock::default().now(), "Asia/Shanghai");
    let tax = desk
        .json(&format!("export tax --build build --out tax.csv --tax-percent 50 --month {}", &today[..7]));
    assert_eq!(tax["tax_fen"], won);
}

#[test]
fn two_treasurers_change_the_way_and_an_event_by_file_ends_without_its_back_end() {
    let mut desk = Desk::at(DevCluster::up_without_payouts());
    desk.types(LAUNCH).expect(0);
    let won = desk.win(1);
    desk.cluster.reconfigure("[[node]]", BY_FILE);
    desk.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    let mut people = People { cluster: desk.cluster };
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let folder = path(desk.folder.path());
    let together = |people: &People, line: &str| {
        let line = format!("{line} --build {folder}/build --yes");
        people.approve("bob", &people.types("ada", &line).expect(7));
        people.types("ada", &line)
    };
    together(&people, "payout reroute").says(0, &["through the back end file"]);

    people.cluster.reconfigure("[payout]\nbackend = \"file\"\n", "");
    let finish = format!("event finish --out {folder}/closing --grace 0 -o json");
    let waiting = together(&people, &finish).expect(6).json()["waiting"].take();
    assert_eq!(waiting["cause"], "export");
    assert_eq!(waiting["unpaid_fen"], won);
}

#[test]
fn a_launch_is_refused_if_the_daily_limit_spreads_a_prize_past_the_deadline() {
    let mut cluster = DevCluster::up();
    cluster.reconfigure("[payout]\n", "[payout]\nuser_daily_limit_fen = 20\n");
    let desk = Desk::at(cluster);
    desk.types(LAUNCH).says(7, &["5.00 yuan over 25 days", "set payout.deadline_days to 24"]);
    desk.types("event show").expect(3);
}

#[test]
fn an_event_that_outlasts_the_back_end_gets_no_follower_later_either() {
    let desk = Desk::at(DevCluster::up());
    let launch = format!("{LAUNCH} --gap {}", 85 * 24 * 3_600);
    desk.types(&launch).expect(0);
    desk.types(&format!("{launch} --follow")).says(7, &["at most 80 days"]);
}

#[test]
fn an_order_of_a_failed_export_stays_new_while_its_user_is_held() {
    let desk = Desk::that_pays_by_file();
    desk.types(LAUNCH).expect(0);
    let won = [1, 2].map(|user| desk.win(user));
    desk.types(&format!("{FINISH} --grace 0")).expect(6);
    let export = "payout export --build build --new --yes --out";
    desk.fail_an_export();

    desk.types("payout hold 2 --build build --reason bot --yes").expect(0);
    assert_eq!(desk.json(&format!("{export} one.csv"))["listed"]["fen"], won[0]);
    desk.types("payout unhold 2 --build build --reason appeal --yes").expect(0);
    assert_eq!(desk.json(&format!("{export} two.csv"))["listed"]["fen"], won[1]);
    assert_eq!(desk.json(&format!("{export} three.csv"))["listed"]["count"], 0);
}
