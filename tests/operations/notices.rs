//! What stops without an error is named wherever people look, until it is fixed.

use std::fs;
use std::process::Command;

use tests::event::small_build;
use tests::{Background, DevCluster, Endpoint, bearer, eventually, hongbao, program};

const LAUNCH: &str = "event launch --budget gala.csv --script gala.toml --build gala --start-in 3600 --slot 600 --follow --yes";

/// Returns the value of the metric for a code; `None` while the node cannot judge.
fn count(cluster: &DevCluster, code: &str) -> Option<u64> {
    let page = cluster.ask(("a1", "admin"), "GET /metrics", &[], "").body;
    let series = format!("hongbao_notices{{code=\"{code}\"}} ");
    page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn await_ready(cluster: &DevCluster) {
    eventually("the cluster is ready", || (cluster.run("doctor").code == 0).then_some(()));
}

fn await_count(cluster: &DevCluster, code: &str, expected: u64) {
    eventually(&format!("{code} is {expected}"), || (count(cluster, code) == Some(expected)).then_some(()));
}

/// Waits until the office shows an operator a problem of this kind, and returns its Chinese sentence.
fn await_in_office(cluster: &DevCluster, kind: &str) -> String {
    let file = format!("{}/otto.token", cluster.dir());
    let digest = hongbao(&["person", "token", &file]).expect(0).out;
    cluster.run(&format!("person add otto --role operator --digest {}", digest.trim())).expect(0);
    let token = bearer(fs::read_to_string(&file).expect("a token").trim());
    let url = cluster.status["office"][0].as_str().expect("an address");
    let address = url.trim_start_matches("https://").trim_end_matches('/').to_owned();
    let office = Endpoint { address, tls: cluster.tls_dir() };
    eventually("the office shows the problem", || {
        let (_, picture) = office.ask("GET /office/picture", &[&token], "").json();
        let problem = picture["problems"].as_array()?.iter().find(|problem| problem["kind"] == kind)?;
        problem["zh"].as_str().map(str::to_owned)
    })
}

#[test]
fn a_follower_that_is_killed_before_the_first_slot_is_named_everywhere_until_the_launch_is_repeated() {
    let cluster = DevCluster::up();
    let desk = tempfile::tempdir().expect("a directory");
    // The launch builds the plan itself, from the inputs that stay.
    fs::remove_dir_all(small_build(desk.path(), "gala", &[])).expect("removed");
    await_ready(&cluster);
    let launch = || {
        let mut command = Command::new(program());
        command.args(LAUNCH.split(' ')).args(["--dir", cluster.dir()]).current_dir(desk.path());
        Background::start(&mut command)
    };
    let follower = launch();
    eventually("the event is launched and followed", || {
        let succeeds = |line: &str| cluster.run(line).code == 0;
        (succeeds("event show") && succeeds("kv get hongbao/watch/follower/")).then_some(())
    });
    await_count(&cluster, "follower_silent", 0);

    drop(follower);
    await_count(&cluster, "follower_silent", 1);
    for command in ["status", "doctor", "event show"] {
        cluster.run(command).says(0, &["A follower was approved for event gala", "event launch … --follow"]);
    }
    assert!(await_in_office(&cluster, "follower_silent").contains("已批准自动放款"));

    let _follower = launch();
    await_count(&cluster, "follower_silent", 0);
}

#[test]
fn a_missing_backup_is_named_until_a_snapshot_is_saved_and_a_missing_back_end_stays() {
    let cluster = DevCluster::up_without_payouts();
    let codes = || {
        let status = cluster.json("status");
        let notices = status["notices"].as_array().expect("notices");
        notices.iter().map(|notice| notice["code"].as_str().expect("a code").to_owned()).collect::<Vec<_>>()
    };
    await_ready(&cluster);
    await_count(&cluster, "backup_missing", 1);
    assert_eq!(codes(), ["no_back_end", "backup_missing"]);
    cluster.run("doctor").says(0, &["no payment back end", "no backup", "hongbao money snapshot save"]);

    cluster.run(&format!("money snapshot save {}/money.snapshot", cluster.dir())).expect(0);
    assert_eq!(codes(), ["no_back_end"]);
}
