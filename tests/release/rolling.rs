//! A cluster of an earlier release is upgraded zone by zone while users open packets.

mod approvals;
mod crowd;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use serde_json::Value;
use tests::{
    Background, DevCluster, Endpoint, NODES, Ran, bearer, eventually, free_base_port, here, path, run,
};

use self::crowd::{Crowd, StopOnDrop};
use super::samples::{Release, list, text};

const ORDERS: &str = "1,1,Aurora Soda,ESC-1,logo,18000,36000.00,0.50,5.00,lucky,,2016-01-25\n";
const BUDGET_FEN: u64 = 3_600_000;
const PACKETS_PER_USER: u32 = 4_000;
/// Exit code after a timeout, which asks to repeat the command.
const OUTCOME_UNKNOWN: i32 = 12;
/// Opens that must wait in the queue's old tables when the last node is upgraded.
const BACKLOG_MIN: u64 = 20;
/// A leader's log lines after it has proposed batches. The second also stands for an unknown outcome.
const BATCHES_BEGIN: [&str; 2] =
    ["the partition stores batches from now on", "raising the level of queue partition"];
const PAYOUT: &str = "\n[payout]\nbackend = \"file\"\n";
const RELEASE: &str = "reconcile run --build BUILD --release --accept incomplete --reason upgraded -o json";

#[derive(Clone, Copy, PartialEq)]
enum Version {
    Old,
    New,
}

/// Returns the program of a release.
fn program_of(release: Release) -> PathBuf {
    let mut script = Command::new(here().join("../deploy/setup/release.sh"));
    run(script.arg(release.version())).expect(0).out.trim().into()
}

struct Upgrade {
    cluster: DevCluster,
    from: Release,
    old: PathBuf,
    build: PathBuf,
    /// `cluster.toml` as the old program wrote it.
    settings: String,
}

impl Upgrade {
    /// Starts a cluster and its event with the old program alone.
    fn begin(from: Release) -> Upgrade {
        Upgrade::begin_with_slot_in(from, 1)
    }

    fn begin_with_slot_in(from: Release, seconds: u64) -> Upgrade {
        let old = program_of(from);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let in_dir =
            |line: &str| run(Command::new(&old).args(line.split(' ')).current_dir(dir.path())).expect(0);
        tests::event::build(dir.path(), "gala", ORDERS, PACKETS_PER_USER, &["rain"], &[]);
        in_dir("plan build --budget gala.csv --script gala.toml --scheme A --out build");
        in_dir(&format!("dev up --dir {} --base-port {}", path(dir.path()), free_base_port()));
        let build = dir.path().join("build");
        let settings = fs::read_to_string(dir.path().join("cluster.toml")).expect("readable");
        let upgrade = Upgrade { cluster: DevCluster::up_in(dir, &[]), from, old, build, settings };
        for line in ["keys", "push", &format!("activate --start-in {seconds} --slot 1800 --yes")] {
            let line = format!("deploy {line} --build {}", path(&upgrade.build));
            let known = || Some(upgrade.run_old(&line)).filter(|ran| ran.code != OUTCOME_UNKNOWN);
            eventually("the outcome is known", known).expect(0);
        }
        upgrade
    }

    fn run_old(&self, line: &str) -> Ran {
        run(Command::new(&self.old).args(line.split(' ')).args(["--dir", self.cluster.dir()]))
    }

    /// Restarts a zone as the manual says. Release 0.1.0 cannot read settings with payouts.
    fn restart(&mut self, node: &str, version: Version) {
        let zone = &node[..1];
        eventually("the zone is drained", || {
            (self.cluster.run(&format!("zone drain {zone}")).code == 0).then_some(())
        });
        self.cluster.end(node, "TERM");
        let file = Path::new(self.cluster.dir()).join("cluster.toml");
        if version == Version::Old {
            fs::write(&file, &self.settings).expect("written");
            self.run_old("dev up").expect(0);
        }
        if self.from == Release::V0_1 {
            fs::write(&file, format!("{}{PAYOUT}", self.settings)).expect("written");
        }
        self.cluster.up_again();
        eventually("the cluster serves", || (self.cluster.run("status").code == 0).then_some(()));
        self.cluster.run(&format!("zone undrain {zone}")).expect(0);
        let running =
            fs::read_link(format!("/proc/{}/exe", self.cluster.field(node, "pid"))).expect("it runs");
        assert_eq!(running == self.old, version == Version::Old, "{node} runs {}", running.display());
    }

    /// Checks that names and payouts, which release 0.1.0 cannot read, are refused.
    fn check_features_wait(&self) {
        let named = self.cluster.run("token issue --user ada");
        assert_ne!(named.code, 0, "{}", named.out);
        assert!(named.err.contains("upgraded"), "{}", named.err);
        self.cluster.types(RELEASE, &self.build).says(7, &["without payouts", "Upgrade them first"]);
    }

    /// Checks that `status` and `doctor` tell the release from this program. 0.2.0 misreports itself.
    fn check_versions_are_named(&self) {
        let new = concat!("hongbao ", env!("CARGO_PKG_VERSION"));
        let old = self.from.version();
        self.cluster.run("status").says(0, &[&format!("hongbao {old}"), new]);
        self.run_old("status").says(0, &[new]);
        let checks = self.cluster.run("doctor -o json").json()["checks"].take();
        let line = |name: &str| list(&checks).iter().find(|line| line["check"] == name).expect("a check");
        assert!(text(&line("versions")["detail"]).contains(&format!("it runs {old}")), "{checks}");
        if self.from == Release::V0_2 {
            let older = "it writes checkpoint 1, journal 1, manifest 3, payout sums 1, purse 1, queue 2, sessions 2, \
                         terms 1, token 3 where";
            assert!(text(&line("formats")["detail"]).contains(older), "{checks}");
        }
    }

    fn queue_total(&self, count: &str) -> u64 {
        let stats = || Some(self.cluster.run("queue stats -o json")).filter(|ran| ran.code == 0);
        eventually("the queue answers", stats).json()["total"][count].as_u64().expect("a count")
    }

    fn partitions_with_batches(&self) -> usize {
        let log = |node: &str| fs::read_to_string(Path::new(self.cluster.dir()).join(node).join("log"));
        let logs = NODES.map(|node| log(node).expect("a log")).concat();
        BATCHES_BEGIN.iter().map(|line| logs.matches(line).count()).sum()
    }

    /// Upgrades the last node while opens wait in the queue, and then restarts another. Before 0.3.0 they wait in
    /// the old tables, so that restart finds some in both the old and the new ones.
    fn finish_with_backlog(&mut self, last: &str, another: &str, crowd: &Crowd) {
        self.cluster.run("switch set settling off --yes").expect(0);
        eventually("opens pile up", || (self.queue_total("ready") >= BACKLOG_MIN).then_some(()));
        let partitions = list(&self.cluster.json("queue stats")["partitions"]).len();
        let has_old_tables = self.from < Release::V0_3;
        if has_old_tables {
            assert_eq!(self.partitions_with_batches(), 0, "{last} cannot read batches");
        }
        let accepted_before = self.queue_total("accepted");

        self.restart(last, Version::New);
        if has_old_tables {
            eventually("batches begin", || (self.partitions_with_batches() >= partitions).then_some(()));
        }
        crowd.await_opens();
        self.restart(another, Version::New);
        assert!(self.queue_total("acked") < accepted_before, "the backlog drained too early");

        self.cluster.run("switch set settling on --yes").expect(0);
        crowd.await_opens();
    }

    fn paid_fen(&self) -> u64 {
        self.cluster.json("payout status")["builds"][0]["paid_fen"].as_u64().unwrap_or_default()
    }

    /// Checks that names are accepted, and that winners are still being paid.
    fn check_features_work(&self) {
        self.cluster.run("token issue --user ada").expect(0);
        let before = self.paid_fen();
        eventually("more is paid", || (self.paid_fen() > before).then_some(()));
    }

    /// Refunds the event, and compares its books with what users were told.
    fn check_refund(&self, told_fen: u64) {
        self.cluster.types("refund run --build BUILD --yes", &self.build).expect(0);
        let report = eventually("a report", || self.report(""));
        assert_eq!(report["verdict"], "clean", "{report}");
        assert_eq!(report["totals"]["credited_fen"], told_fen);
        assert_eq!(report["totals"]["refunded_fen"], BUDGET_FEN - told_fen);
    }

    /// Checks that the old program does not start on a disk with batches, which it would misread.
    fn check_old_program_refuses(&self, node: &str) {
        self.cluster.end(node, "TERM");
        let started = self.run_old("dev up");
        assert_ne!(started.code, 0, "{}", started.out);
        let reasons = ["written in format 3", "unknown feature level 1"];
        assert!(reasons.iter().any(|reason| started.err.contains(reason)), "{}", started.err);
    }

    fn report(&self, more: &str) -> Option<Value> {
        let ran = self.cluster.types(&format!("reconcile run --build BUILD -o json{more}"), &self.build);
        (ran.code == 0).then(|| ran.json()["report"].take())
    }
}

/// Upgrades all zones under load, with one going back in between. `check_mixed` runs whenever the versions
/// differ. Returns the fen of each packet that the users 1 to 3 opened.
fn upgrade_under_load(upgrade: &mut Upgrade, check_mixed: impl Fn(&Upgrade)) -> [Vec<u64>; 3] {
    let cluster = &upgrade.cluster;
    let edges = NODES.map(|node| Endpoint { address: cluster.field(node, "edge"), tls: cluster.tls_dir() });
    let tokens = [1, 2, 3].map(|user| upgrade.run_old(&format!("token issue --user {user}")).expect(0).out);
    let crowd = Crowd {
        edges,
        told: Default::default(),
        failures: Mutex::default(),
        is_over: AtomicBool::new(false),
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&crowd);
        for (zone, token) in tokens.iter().enumerate() {
            let crowd = &crowd;
            scope.spawn(move || crowd.play(zone, token.trim()));
        }
        crowd.await_opens();
        let mixed = [("a1", Version::New), ("b1", Version::New), ("a1", Version::Old), ("c1", Version::New)];
        for (node, version) in mixed {
            upgrade.restart(node, version);
            crowd.await_opens();
            check_mixed(upgrade);
        }
        upgrade.finish_with_backlog("a1", "b1", &crowd);
    });
    assert_eq!(*crowd.failures.lock().expect("no user panics"), [""; 0]);

    // The queue must still know the opens that it accepted in the old format.
    for (zone, token) in tokens.iter().enumerate() {
        crowd.reopen(zone, token.trim());
    }
    let opened = crowd.opened().iter().sum::<usize>() as u64;
    assert_eq!(upgrade.queue_total("accepted"), opened);
    eventually("every open is settled", || (upgrade.queue_total("acked") == opened).then_some(()));
    crowd.told.map(|told| told.into_inner().expect("no user panics").into_values().collect())
}

#[test]
#[ignore = "long: builds release 0.1.0, and restarts six zones under load"]
fn zones_are_upgraded_from_0_1_0_and_taken_back_in_a_running_event_without_a_failed_open() {
    let mut upgrade = Upgrade::begin(Release::V0_1);
    let mut told = upgrade_under_load(&mut upgrade, Upgrade::check_features_wait).concat();
    let Upgrade { cluster, build, .. } = &upgrade;

    let issued = || Some(cluster.run("token issue --user ada -o json")).filter(|ran| ran.code == 0);
    let ada = eventually("names are accepted", issued).json();
    let token = text(&ada["token"]);
    let ticket = cluster.ticket("a1", token);
    told.push(eventually("ada opens", || cluster.open("b1", token, &ticket).1["amount_fen"].as_u64()));
    let told_fen: u64 = told.iter().sum();

    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    eventually("all is credited", || {
        upgrade.report(" --credit").filter(|it| it["totals"]["credited"] == told.len())
    });
    let released = cluster.types(RELEASE, build).expect(0).json();
    assert_eq!(released["released_now"]["fen"], told_fen, "{released}");
    upgrade.check_refund(told_fen);
}

/// Upgrades under load while the old program's follower releases, and checks that each winner is paid once.
fn upgrade_while_paying(from: Release) -> Upgrade {
    let mut upgrade = Upgrade::begin(from);
    // Lost answers keep orders open, so that one version concludes what the other has sent.
    upgrade.run_old("dev wallet faults --lose-answers 20").expect(0);
    let mut follow = Command::new(&upgrade.old);
    follow.args(["reconcile", "run", "--follow", "--build", path(&upgrade.build)]);
    let follower = Background::start(follow.args(["--dir", upgrade.cluster.dir()]));
    let told = upgrade_under_load(&mut upgrade, |mixed| {
        mixed.check_versions_are_named();
        mixed.check_features_work();
    });
    drop(follower);

    let cluster = &upgrade.cluster;
    let won: BTreeMap<String, u64> =
        (1..).zip(&told).map(|(user, fen)| (format!("{user}"), fen.iter().sum())).collect();
    let told_fen: u64 = won.values().sum();
    cluster.run("dev wallet faults").expect(0);
    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    eventually("all is released", || {
        upgrade.report(" --release").filter(|report| report["totals"]["credited_fen"] == told_fen)
    });
    eventually("all is paid", || (upgrade.paid_fen() == told_fen).then_some(()));
    assert_eq!(cluster.balances(), won);
    upgrade.check_refund(told_fen);
    upgrade
}

#[test]
#[ignore = "long: builds release 0.2.0, and restarts six zones under load"]
fn zones_are_upgraded_from_0_2_0_and_taken_back_while_each_winner_is_paid_once() {
    upgrade_while_paying(Release::V0_2).check_old_program_refuses("c1");
}

#[test]
#[ignore = "long: builds release 0.3.0, and restarts six zones under load"]
fn zones_are_upgraded_from_0_3_0_and_taken_back_while_each_winner_is_paid_once() {
    upgrade_while_paying(Release::V0_3);
}

#[test]
#[ignore = "long: builds release 0.4.0, and restarts six zones under load"]
fn zones_are_upgraded_from_0_4_0_and_taken_back_while_each_winner_is_paid_once() {
    let upgrade = upgrade_while_paying(Release::V0_4);
    // The old treasury and the new commands have written to one store.
    let key = Path::new(upgrade.cluster.dir()).join("recovery.key");
    let rehearsed = upgrade.cluster.json(&format!("backup rehearse --recovery-key {}", path(&key)));
    assert_eq!(rehearsed["events"][0]["account"]["sums"]["released_fen"], upgrade.paid_fen(), "{rehearsed}");
}

#[test]
#[ignore = "long: needs the program of release 0.2.0"]
fn a_brand_is_refused_until_the_last_node_is_upgraded() {
    let mut upgrade = Upgrade::begin_with_slot_in(Release::V0_2, 900);
    upgrade.restart("a1", Version::New);
    upgrade.restart("b1", Version::New);
    let script = upgrade.build.with_file_name("gala.toml");
    fs::write(&script, fs::read_to_string(&script).unwrap() + "[brand]\ntitle = 'Rain'\n").unwrap();
    let out = upgrade.build.with_file_name("branded");
    let amend = format!("deploy amend --build BUILD --script {} --out {} --yes", path(&script), path(&out));
    upgrade.cluster.types(&amend, &upgrade.build).says(7, &["without brands", "c1. Upgrade them first"]);
    let hold = "payout hold 7 --build BUILD --reason bot --yes";
    upgrade.cluster.types(hold, &upgrade.build).says(7, &["without holds", "c1. Upgrade them first"]);
    upgrade.restart("c1", Version::New);
    upgrade.cluster.types(&amend, &upgrade.build).expect(0);
}

#[test]
#[ignore = "long: needs the program of release 0.3.0"]
fn rain_and_wechats_sdk_are_refused_until_the_last_node_is_upgraded_from_0_3_0() {
    let mut upgrade = Upgrade::begin_with_slot_in(Release::V0_3, 900);
    upgrade.restart("a1", Version::New);
    upgrade.restart("b1", Version::New);
    let script = upgrade.build.with_file_name("gala.toml");
    fs::write(&script, fs::read_to_string(&script).unwrap() + "[brand]\ngame = 'rain'\n").unwrap();
    let out = upgrade.build.with_file_name("rain");
    let amend = format!("deploy amend --build BUILD --script {} --out {} --yes", path(&script), path(&out));
    let sign =
        "session login-url https://login.example/ --wx-config-url https://login.example/wx-config --yes";
    upgrade.cluster.types(&amend, &upgrade.build).says(7, &["without rain", "c1. Upgrade them first"]);
    upgrade.cluster.run(sign).says(7, &["without WeChat's JS-SDK", "c1. Upgrade them first"]);
    upgrade.restart("c1", Version::New);
    upgrade.cluster.types(&amend, &upgrade.build).expect(0);
    upgrade.cluster.run(sign).expect(0);
}

#[test]
#[ignore = "long: needs the program of release 0.2.0"]
fn beside_an_old_node_an_event_is_amended_and_finished_and_a_launch_names_that_node() {
    let mut upgrade = Upgrade::begin_with_slot_in(Release::V0_2, 900);
    upgrade.restart("a1", Version::New);
    upgrade.restart("b1", Version::New);
    let home = Path::new(upgrade.cluster.dir());
    let types = |line: &str| {
        let mut command = Command::new(tests::program());
        run(command.args(line.split(' ')).args(["--yes", "--dir", path(home)]).current_dir(home))
    };
    let budget = fs::read_to_string(home.join("gala.csv")).unwrap();
    fs::write(home.join("gala.csv"), budget + "2,2,Birch Tea,ESC-2,logo,10,20.00,,,fixed,,2016-01-25\n")
        .unwrap();
    types("event amend --budget gala.csv --build build").says(0, &["is in force"]);
    let finished = types("event finish --build build --out closing --grace 0 -o json").expect(0).json();
    assert_eq!(finished["totals"]["refunded_fen"], BUDGET_FEN + 2_000);

    tests::event::small_build(home, "encore", &[]);
    let launch = "event launch --budget encore.csv --script encore.toml --build next --start-in 0 --slot 600";
    let launched = types(launch).expect(0);
    for warning in ["going on without these nodes: c1", "finish the upgrade"] {
        assert!(launched.err.contains(warning), "{}", launched.err);
    }
    upgrade.cluster.win_and_open("a1", "b1", &upgrade.cluster.user(1));
}

#[test]
#[ignore = "long: needs the program of release 0.2.0"]
fn beside_old_nodes_the_office_shows_the_event_and_says_what_needs_the_upgrade() {
    let mut upgrade = Upgrade::begin(Release::V0_2);
    let home = PathBuf::from(upgrade.cluster.dir());
    let port = free_base_port();
    fs::write(home.join("cluster.toml"), format!("{}\n[office.ports]\na1 = {port}\n", upgrade.settings))
        .unwrap();
    upgrade.restart("a1", Version::New);
    let cluster = &upgrade.cluster;
    cluster.run("person invite ada --role treasurer").says(7, &["without invitations", "Upgrade them first"]);
    let digest = tests::hongbao(&["person", "token", path(&home.join("ada.token"))]).expect(0).out;
    cluster.run(&format!("person add ada --role treasurer --digest {}", digest.trim())).expect(0);

    let token = bearer(fs::read_to_string(home.join("ada.token")).unwrap().trim());
    let office = Endpoint { address: format!("127.0.0.1:{port}"), tls: cluster.tls_dir() };
    let ask = |request: &str, body: &str| office.ask(request, &[&token], body).json();
    let (_, list) =
        eventually("ada is known", || Some(ask("GET /v1/events", "")).filter(|(status, _)| *status == 200));
    assert_eq!(list["events"][0]["funded_fen"], BUDGET_FEN);
    let (status, audience) = ask(&format!("GET /office/audience/{}", text(&list["events"][0]["build"])), "");
    assert_eq!(status, 200, "{audience}");
    let (_, refusal) = ask("POST /v1/approvals/5f2a/decline", "{}");
    assert!(refusal.to_string().contains("b1, c1. Upgrade them first"), "{refusal}");
}
