//! `reconcile run --release` and `--follow` on real processes: from an open to the embedded wallet.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use tests::people::People;
use tests::{Background, DevCluster, NODES, Ran, bearer, eventually, path, program, run};

use super::killed_node::open_for_another;

const TREASURY_PAYS: &str = "the treasury pays the winners";
const COMMAND_PAYS: &str = "this command pays the winners";

/// A command that runs while the test goes on.
struct Running {
    process: Background,
    folder: TempDir,
}

impl Running {
    fn start(command: &mut Command) -> Running {
        let folder = tempfile::tempdir().expect("a directory");
        let [out, err] = ["out", "err"].map(|name| File::create(folder.path().join(name)).expect("a file"));
        command.env_remove("HONGBAO_DIR").env_remove("HONGBAO_CLUSTER");
        let process = command.stdin(Stdio::piped()).stdout(out).stderr(err).spawn().expect("it starts");
        Running { process: Background(process), folder }
    }

    fn printed(&self) -> [String; 2] {
        let read = |name| fs::read(self.folder.path().join(name)).expect("readable");
        ["out", "err"].map(|name| String::from_utf8_lossy(&read(name)).into_owned())
    }

    fn shows(&mut self, text: &str) {
        eventually(text, || {
            let has_ended = self.process.0.try_wait().expect("a process").is_some();
            let printed = self.printed().concat();
            assert!(!has_ended || printed.contains(text), "it has ended without {text:?}:\n{printed}");
            printed.contains(text).then_some(())
        });
    }

    fn types(&mut self, keys: &str) {
        self.process.0.stdin.as_mut().expect("a keyboard").write_all(keys.as_bytes()).expect("typed");
    }

    fn end(mut self) -> Ran {
        let status = eventually("the command ends", || self.process.0.try_wait().expect("a process"));
        let [out, err] = self.printed();
        Ran { code: status.code().unwrap_or(-1), out, err }
    }

    fn interrupt(self) -> Ran {
        run(Command::new("kill").args(["-INT", &self.process.0.id().to_string()])).expect(0);
        self.end()
    }
}

fn follow_line(options: &str) -> String {
    format!("reconcile run --follow --event gala {options}").trim_end().to_owned()
}

fn follow_command(cluster: &DevCluster, options: &str) -> Command {
    let mut command = Command::new(program());
    command.args(follow_line(options).split(' ')).args(["--dir", cluster.dir()]);
    command
}

fn follow(cluster: &DevCluster, options: &str) -> Running {
    Running::start(&mut follow_command(cluster, options))
}

fn follow_as_ada(cluster: &DevCluster, options: &str) -> Running {
    let token = Path::new(cluster.dir()).join("ada.token");
    Running::start(follow_command(cluster, options).env("HONGBAO_TOKEN_FILE", token))
}

/// Launches an event on a terminal, and answers when its winners are to be paid.
fn launch_on_a_terminal(cluster: &DevCluster, answer: &str) -> Running {
    cluster.build("gala", &[]);
    eventually("the cluster is ready", || (cluster.run("doctor").code == 0).then_some(()));
    let options = "--budget gala.csv --script gala.toml --build gala --start-in 0 --slot 600";
    let line = format!("exec {} event launch {options} --dir {}", path(&program()), cluster.dir());
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    let mut launch = Running::start(script.env("SHELL", "/bin/sh").current_dir(cluster.dir()));
    launch.shows("Pay the winners `now`");
    launch.types(&format!("{answer}\n"));
    launch.shows(") to continue");
    launch.types("gala\n");
    launch
}

fn begin(cluster: &DevCluster) -> PathBuf {
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    build
}

fn win(cluster: &DevCluster, user: u64) -> u64 {
    cluster.win_and_open("a1", "a1", &cluster.user(user)).fen
}

fn await_balance(cluster: &DevCluster, user: u64, fen: u64) {
    eventually("the money is in the wallet", || (cluster.balance(&user.to_string()) == fen).then_some(()));
}

fn payouts(cluster: &DevCluster) -> Value {
    cluster.json("payout status")["builds"][0].take()
}

#[test]
fn winners_wait_for_the_finish_until_the_treasury_is_asked_and_ctrl_c_does_not_stop_it() {
    let cluster = DevCluster::up();
    launch_on_a_terminal(&cluster, "finish").end().says(0, &["Winners are paid at the finish"]);
    let fen = win(&cluster, 1);
    let token = fs::read_to_string(Path::new(cluster.dir()).join("secrets/admin.token")).expect("a token");
    for node in NODES {
        eventually("the winners wait", || {
            let (_, watched) =
                cluster.ask((node, "admin"), "GET /v1/watch", &[&bearer(token.trim())], "").json();
            (watched["waiting"][0]["event"] == "gala").then_some(())
        });
    }
    let advice = format!("hongbao {}", follow_line(""));
    cluster.run("status").says(0, &["winners of event gala wait for its finish", &advice]);
    assert!(!cluster.has_payouts());

    let mut follower = follow(&cluster, "");
    follower.shows(TREASURY_PAYS);
    await_balance(&cluster, 1, fen);
    follower.interrupt().says(1, &["the treasury goes on releasing", "`hongbao payout pause"]);
    await_balance(&cluster, 2, win(&cluster, 2));
}

#[test]
fn without_a_treasury_the_command_pays_and_it_gives_way_when_one_starts() {
    const CTRL_C: &str = "\x03";
    let mut cluster = DevCluster::up();
    cluster.stop_treasury();
    let mut launch = launch_on_a_terminal(&cluster, "now");
    launch.shows(COMMAND_PAYS);
    await_balance(&cluster, 1, win(&cluster, 1));
    launch.types(CTRL_C);
    launch.shows("releases stop until a treasury runs");
    launch.end().expect(1);

    let while_stopped = win(&cluster, 2);
    let mut follower = follow(&cluster, "");
    follower.shows(COMMAND_PAYS);
    await_balance(&cluster, 2, while_stopped);
    cluster.up_again();
    follower.shows(TREASURY_PAYS);
    drop(follower);
    await_balance(&cluster, 3, win(&cluster, 3));
}

#[test]
fn the_treasury_pays_what_two_treasurers_approve_and_no_more_also_after_the_loss_of_a_zone() {
    let mut people = People { cluster: DevCluster::up() };
    begin(&people.cluster);
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));
    let cluster = &people.cluster;
    let ask = |options: &str| {
        follow_as_ada(cluster, &format!("{options} -o json")).end().fails(7, "awaits_approval")
    };

    let first = win(cluster, 1);
    let refused = ask("--ceiling 0.01");
    assert!(!cluster.has_payouts());
    people.approve("bob", &refused);
    assert_eq!(follow_as_ada(cluster, "--ceiling 0.01 -o json").end().expect(7).json()["ending"], "ceiling");
    let enough = "--ceiling 100";
    let refused = ask(enough).says(7, &["100.00 yuan"]);
    assert_eq!(payouts(cluster)["released_fen"], 0);

    people.approve("bob", &refused);
    let mut follower = follow_as_ada(cluster, enough);
    follower.shows(TREASURY_PAYS);
    drop(follower);
    await_balance(cluster, 1, first);
    ask("--ceiling 200");
    assert_eq!(payouts(cluster)["ceiling_fen"], 10_000);

    let mut follower = follow_as_ada(cluster, enough);
    follower.shows(TREASURY_PAYS);
    cluster.kill("c1");
    await_balance(cluster, 2, win(cluster, 2));
    let close = "deploy close --grace 0 --yes --event gala";
    people.approve("ada", &people.types("bob", close).expect(7));
    people.types("bob", close).expect(0);
    follower.end().expect(0);
    assert_eq!(cluster.balances().len(), 2);
    ask(enough);
}

#[test]
fn a_follower_stops_at_a_finding_and_goes_on_without_that_packet_once_it_is_accepted() {
    let cluster = DevCluster::up();
    let build = begin(&cluster);
    let follower = follow(&cluster, "-o json");
    await_balance(&cluster, 1, win(&cluster, 1));
    open_for_another(&cluster, &build, 2, 66);
    let stopped = follower.end().expect(8).json();
    assert_eq!(stopped["ending"], "finding");
    assert_eq!(stopped["finding"]["kind"], "row");

    let later = win(&cluster, 3);
    let _follower = follow(&cluster, "--accept row --reason known");
    await_balance(&cluster, 3, later);
    assert_eq!(cluster.balance("66"), 0);
}

#[test]
fn a_running_follower_pays_the_winners_of_a_node_that_joins() {
    let mut cluster = DevCluster::up();
    let build = begin(&cluster);
    let _follower = follow(&cluster, "--ceiling 100");
    await_balance(&cluster, 1, win(&cluster, 1));

    cluster.add_node(&format!("a2 --build {}", path(&build)));
    cluster.types("deploy push --build BUILD", &build).expect(0);
    eventually("a2 serves", || (cluster.run("status").code == 0).then_some(()));
    await_balance(&cluster, 2, cluster.win_and_open("a2", "b1", &cluster.user(2)).fen);
}

#[test]
fn credited_money_is_paid_only_after_its_release_which_fixes_the_deadline() {
    let cluster = DevCluster::up();
    let build = begin(&cluster);
    let fen = win(&cluster, 1);
    let reconcile = |options: &str| cluster.types(&format!("reconcile run --build BUILD {options}"), &build);
    let credited = eventually("it is settled", || Some(reconcile("--credit")).filter(|ran| ran.code == 0));
    credited.says(0, &["nothing of it is paid until `hongbao reconcile run --release"]);
    reconcile("--release --dry-run").says(0, &["would release up to", "back end wallet"]);
    assert!(!cluster.has_payouts());

    assert_eq!(reconcile("--release -o json").expect(0).json()["released_now"]["fen"], fen);
    await_balance(&cluster, 1, fen);
    let again = reconcile("--release -o json").expect(0).json();
    assert_eq!(again["released_now"]["fen"], 0);
    assert_eq!(again["payouts"]["released_fen"], fen);
    reconcile("--release --deadline 2099-01-01T00:00 -o json").fails(4, "deadline_fixed");
}
