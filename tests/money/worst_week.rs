//! Two treasurers amend an event and pay its winners. All disks are lost, and the only snapshot is older than the
//! amendment. In the end each wallet holds what its user was told, and the sponsors have the rest.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use admin::text::local_time;
use tempfile::TempDir;
use tests::event::{ORDER, Opened, build};
use tests::people::People;
use tests::{DevCluster, NODES, Ran, eventually, hongbao, path, run, within};
use world::Clock;
use world::clock::SystemClock;

const LATE_ORDER: &str = "2,2,Birch Tea,ESC-2,logo,3000,9000.00,0.50,8.00,lucky,,2016-01-26\n";
const FUNDED_FEN: u64 = 1_500_000;
const PACKETS_PER_USER: u32 = 3;
/// Time between `slot move` and the slot's start.
const NOTICE: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(120);
const LATER: i32 = 6;

struct Week {
    people: People,
    /// Clusters that are gone. The wallet's data and the secrets stay in the first one's directory.
    lost: Vec<DevCluster>,
    /// The treasurers' disk, for which `HOME` stands in command lines.
    home: TempDir,
    told: BTreeMap<String, u64>,
}

impl Week {
    /// Activates the build `HOME/gala`, whose slots are an hour ahead, and saves a snapshot.
    fn begin() -> Week {
        let home = tempfile::tempdir().expect("a directory");
        build(home.path(), "gala", ORDER, PACKETS_PER_USER, &["first", "second"], &[]);
        let mut people = People { cluster: DevCluster::up() };
        people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
        people.add(None, "ada", "treasurer", None);
        people.add(None, "bob", "treasurer", Some("ada"));
        let week = Week { people, lost: Vec::new(), home, told: BTreeMap::new() };
        week.deploy("gala");
        week.agreed("deploy activate --build HOME/gala --start-in 3600 --slot 600 --yes").expect(0);
        week.ada("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
        week.ada("money snapshot save HOME/snapshot").expect(0);
        week
    }

    fn ada(&self, line: &str) -> Ran {
        let line = line.replace("HOME", path(self.home.path()));
        within(PATIENCE, &line, || {
            let ran = self.people.types("ada", &line);
            eprintln!("$ {line}\n{}{}", ran.err, ran.out);
            (ran.code != LATER).then_some(ran)
        })
    }

    /// Runs a command that must ask for an approval, and has bob give each one that it asks for.
    fn agreed(&self, line: &str) -> Ran {
        let mut ran = self.ada(line).says(7, &["hongbao approve"]);
        while ran.code == 7 && ran.err.contains("hongbao approve") {
            self.people.approve("bob", &ran);
            ran = self.ada(line);
        }
        ran
    }

    fn deploy(&self, dir: &str) {
        self.ada(&format!("deploy keys --build HOME/{dir}")).expect(0);
        self.ada(&format!("deploy push --build HOME/{dir}")).expect(0);
    }

    /// Adds a sponsor, in the directory `HOME/amended`.
    fn amend(&self) {
        let budget = self.home.path().join("gala.csv");
        let orders = fs::read_to_string(&budget).expect("readable");
        fs::write(&budget, orders + LATE_ORDER).expect("written");
        self.ada("plan amend --build HOME/gala --budget HOME/gala.csv --out HOME/amended").expect(0);
        self.deploy("amended");
        self.agreed("deploy amend --build HOME/amended --yes").expect(0);
    }

    /// Copies a build directory to `HOME/elsewhere`, where no command looks for it.
    fn copy_elsewhere(&self, dir: &str) {
        let elsewhere = self.home.path().join("elsewhere");
        fs::create_dir(&elsewhere).expect("created");
        run(Command::new("cp").arg("-a").arg(self.home.path().join(dir)).arg(elsewhere)).expect(0);
    }

    fn move_slot(&self, slot: &str) -> Ran {
        let start = local_time(SystemClock::new().now().plus(NOTICE), "Asia/Shanghai");
        let time_of_day = &start["2016-02-07 ".len()..][.."10:00:00".len()];
        self.ada(&format!("slot move {slot} --start {time_of_day} --yes"))
    }

    fn run_slot(&self, slot: &str) {
        eventually("the slot is moved", || {
            let moved = self.move_slot(slot);
            // The first slot moves to before the approved start. The approval also covers a later time.
            if moved.err.contains("hongbao approve") {
                self.people.approve("bob", &moved);
            }
            (moved.code == 0).then_some(())
        });
    }

    fn log_in(&self, user: &str) -> String {
        self.lost.first().unwrap_or(&self.people.cluster).log_in(user)
    }

    fn win(&mut self, user: &str) -> Opened {
        let cluster = &self.people.cluster;
        let node = NODES[self.told.len() % NODES.len()];
        let opened = cluster.win_and_open(node, node, &self.log_in(user));
        *self.told.entry(user.to_owned()).or_default() += opened.fen;
        opened
    }

    fn reopen(&self, user: &str, opened: &Opened) {
        let cluster = &self.people.cluster;
        assert_eq!(cluster.edge("b1").open(&self.log_in(user), &opened.ticket), *opened);
    }

    fn release(&self, dir: &str) {
        self.agreed(&format!("reconcile run --release --build HOME/{dir}")).expect(0);
    }

    fn check_wallets(&self) {
        eventually("nothing is owed", || {
            let payouts = self.people.cluster.json("payout status")["builds"][0].take();
            (payouts["paid_fen"] == payouts["released_fen"]).then_some(())
        });
        assert_eq!(self.people.cluster.balances(), self.told);
    }

    /// Destroys all nodes' disks, and starts a cluster from the snapshot.
    fn restore(&mut self) {
        let old = &self.people.cluster;
        for node in NODES {
            old.kill(node);
            fs::remove_dir_all(old.data_dir(node)).expect("a disk is lost");
        }
        old.run("dev down").expect(0);
        let into = tempfile::tempdir().expect("a directory");
        let snapshot = self.home.path().join("snapshot");
        let described = Path::new(old.dir()).join("cluster.toml");
        let words = ["money", "snapshot", "restore", path(&snapshot), "--dir", path(into.path())];
        hongbao(&[&words[..], &["--cluster", path(&described)]].concat()).expect(0);
        for token in ["ada.token", "bob.token"] {
            fs::copy(Path::new(old.dir()).join(token), into.path().join(token)).expect("copied");
        }
        self.lost.push(std::mem::replace(&mut self.people.cluster, DevCluster::up_in(into, &[])));
    }

    /// Ends the event, and checks its papers. Returns the refunded fen.
    fn wind_up(&self, dir: &str) -> u64 {
        let build = format!("--build HOME/{dir}");
        self.agreed(&format!("deploy close --grace 0 --yes {build}")).expect(0);
        let planned = self.ada(&format!("refund run --dry-run {build} -o json")).expect(0).json();
        let refund = self.agreed(&format!("refund run --yes {build} -o json")).expect(0).json();
        assert_eq!(refund["refunded_fen"], planned["refunded_fen"]);
        let statement = self.people.cluster.wallet_statement();
        self.ada(&format!("reconcile run {build} --statement {}", path(&statement))).expect(0);
        self.ada(&format!("export ledger {build} --out HOME/ledger.csv")).expect(0);
        self.ada(&format!("event archive {build} --out HOME/gala.hba")).expect(0);
        refund["refunded_fen"].as_u64().expect("an amount")
    }
}

#[test]
fn after_a_restore_from_before_the_amendment_each_wallet_is_right_to_the_fen() {
    let mut week = Week::begin();
    week.amend();
    week.copy_elsewhere("amended");
    week.run_slot("first");
    let paid = week.win("1");
    week.win("mei");
    week.release("elsewhere/amended");
    week.win("2");
    week.release("amended");
    week.check_wallets();
    let paid_fen: u64 = week.told.values().sum();
    let unreleased = week.win("3");
    week.ada("reconcile run --build HOME/amended").expect(0);

    week.restore();
    week.deploy("gala");
    week.deploy("amended");
    week.ada("resume --event gala --yes").says(7, &["`money catch-up", "as --build"]);
    let catch_up = "money catch-up --build HOME/amended --yes";
    week.agreed(catch_up).says(7, &["another copy", "--with"]);
    let account = week.agreed(&format!("{catch_up} --with HOME/elsewhere/amended -o json")).expect(0).json();
    assert_eq!(account["amendments_applied"].as_array().map(Vec::len), Some(1));
    assert_eq!(account["paid_fen"], paid_fen);
    assert_eq!(account["lost"][0]["packet"], unreleased.packet);
    assert_eq!(account["lost"][0]["user_id"], "3");
    assert_eq!(account["lost"].as_array().map(Vec::len), Some(1));
    week.move_slot("first").says(7, &["cannot run again"]);
    week.ada(catch_up).says(0, &["released again: 0 packets", &unreleased.packet]);

    week.ada("resume --event gala --yes").expect(0);
    week.agreed("payout resume --yes").expect(0);
    week.reopen("1", &paid);
    week.reopen("3", &unreleased);
    week.run_slot("second");
    for user in ["1", "mei", "4"] {
        week.win(user);
    }
    week.release("amended");
    week.check_wallets();
    assert_eq!(week.wind_up("amended"), FUNDED_FEN - week.told.values().sum::<u64>());
}

#[test]
#[ignore = "long: three clusters in turn"]
fn a_payment_that_only_a_lost_directory_knew_takes_nothing_from_a_later_win_through_two_restores() {
    let mut week = Week::begin();
    week.run_slot("first");
    week.win("1");
    week.release("gala");
    week.copy_elsewhere("gala");
    let forgotten = week.win("mei");
    week.release("elsewhere/gala");
    week.check_wallets();

    let catch_up = "money catch-up --build HOME/gala --yes -o json";
    week.restore();
    week.deploy("gala");
    week.agreed(catch_up).expect(0);
    week.ada("resume --event gala --yes").expect(0);
    week.agreed("payout resume --yes").expect(0);
    week.run_slot("second");
    week.win("mei");
    week.release("gala");
    eventually("the purse is held", || week.ada("payout show mei").out.contains("catch-up").then_some(()));
    week.agreed(catch_up).says(7, &["mei", "--accept-loss"]);
    let account = week.agreed(&format!("{catch_up} --accept-loss --reason stolen")).expect(0).json();
    assert_eq!(account["written_off"][0]["fen"], forgotten.fen);
    week.agreed("payout resume --yes").expect(0);
    week.check_wallets();
    week.wind_up("gala");

    week.restore();
    week.deploy("gala");
    let again = week.agreed(catch_up).expect(0).json();
    assert_eq!(again["written_off"], account["written_off"]);
    assert_eq!(again["was_refunded"], true);
    week.check_wallets();
}

#[test]
#[ignore = "long: two events and two clusters"]
fn an_event_that_the_snapshot_lacks_cannot_run_again_and_its_users_are_listed() {
    let mut week = Week::begin();
    build(week.home.path(), "encore", ORDER, PACKETS_PER_USER, &["only"], &[]);
    let close = "deploy close --grace 0 --yes --build HOME/gala";
    let activate = "deploy activate --build HOME/encore --start-in 3600 --slot 600 --yes";
    week.agreed(close).expect(0);
    week.deploy("encore");
    week.agreed(activate).expect(0);
    week.run_slot("only");
    let paid = week.win("mei");
    week.release("encore");
    week.check_wallets();

    week.restore();
    week.deploy("gala");
    week.agreed("money catch-up --build HOME/gala --newest --yes").expect(0);
    week.agreed(close).expect(0);
    week.deploy("encore");
    for line in [activate, "reconcile run --release --build HOME/encore"] {
        let refused = week.ada(line).expect(7);
        assert!(!refused.err.contains("hongbao approve"), "{}", refused.err);
    }
    let statement = week.people.cluster.wallet_statement();
    let line = format!("money catch-up --build HOME/encore --yes -o json --statement {}", path(&statement));
    let account = week.ada(&line).expect(7).json();
    let expected = serde_json::json!([{ "user_id": "mei", "released_fen": paid.fen, "paid_fen": paid.fen }]);
    assert_eq!(account["unbooked"], expected);
}
