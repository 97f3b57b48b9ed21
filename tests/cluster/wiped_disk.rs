//! A real process whose disk was wiped, and the command that replaces it.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tests::streaming::StreamingCommand;
use tests::{Background, DevCluster, program, run, within};

fn report<'v>(members: &'v Value, node: &str) -> Option<&'v Value> {
    members["nodes"].as_array().expect("nodes").iter().find(|report| report["node"] == node)
}

/// Starts the nodes that are down, and ends the command once it has said something. The nodes keep running.
fn first_words_of_dev_up(cluster: &DevCluster) -> String {
    let mut command = Command::new(program());
    command.args(["dev", "up", "--dir", cluster.dir()]).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut starting = Background(command.spawn().expect("the command starts"));
    let mut line = String::new();
    BufReader::new(starting.0.stderr.take().expect("its messages")).read_line(&mut line).expect("text");
    line
}

/// Waits until the live picture offers this command for a problem.
fn await_advice(cluster: &DevCluster, advice: &str) {
    let mut watch = Command::new(program());
    watch.args(["status", "--watch", "-o", "json", "--dir", cluster.dir()]);
    StreamingCommand::start(&mut watch)
        .picture(advice, |picture| picture["problems"].to_string().contains(advice));
}

#[test]
fn a_wiped_disk_stays_out_until_it_is_replaced_and_then_three_vote_again() {
    let cluster = DevCluster::up();
    let members = || cluster.json("kv member list");
    for number in 0..50 {
        cluster.etcdctl("a1", &format!("put kept/{number:02} v")).expect(0);
    }
    let lost = report(&members(), "c1").expect("c1 answers")["disk"].clone();
    cluster.kill("c1");
    let dir = cluster.data_dir("c1");
    for part in ["log-db", "state-db"] {
        std::fs::remove_dir_all(dir.join(part)).expect("there");
    }
    // With the identity left behind it is a disk that lost its data, and no new one.
    run(&mut cluster.serve("c1")).says(7, &["log-db of disk c1-", "is empty", "kv member replace"]);
    std::fs::remove_dir_all(&dir).expect("there");

    let said = first_words_of_dev_up(&cluster);
    assert!(said.contains("c1 waits for an operator to admit its disk"), "{said}");
    let status = cluster.status_when("c1 waits for its admission", |status| {
        tests::report_of(status, "c1")["waiting_reason"] == "admission"
    });
    let new = report(&members(), "c1").expect("c1 answers")["disk"].clone();
    assert_ne!(lost, new, "a wiped disk came back as the old one");

    assert!(status.out.contains("c1: it waits for an operator to admit its disk"), "{}", status.out);
    assert!(status.out.contains("hongbao kv member replace c1 --reason 'new disk'"), "{}", status.out);
    status.says(10, &["not serving: c1"]);
    await_advice(&cluster, "hongbao kv member replace c1 --reason 'new disk'");
    cluster
        .run("zone failover a --force --reason test --yes -o json")
        .fails(7, "too_few_zones")
        .says(7, &["c1"]);

    let replace = "kv member replace c1 --reason test";
    cluster.run(&format!("{replace} -o json")).fails(2, "needs_confirmation").says(2, &["--yes"]);
    assert_eq!(cluster.json(&format!("{replace} --dry-run"))["changed"], false);
    let replaced = cluster.json(&format!("{replace} --yes"));
    assert_eq!((&replaced["changed"], &replaced["disk"]), (&Value::Bool(true), &new));
    let again = cluster.json(&format!("{replace} --yes"));
    assert_eq!(again["changed"], false, "repeating it changes nothing");
    let commands = cluster.json("audit search /v1/members/c1");
    let idle = commands.as_array().expect("commands").iter().filter(|act| act["node"] == "c1").count();
    assert!(commands[0]["node"].is_string(), "c1 led no group: {commands}");
    assert_eq!(idle, 0, "c1 led no group: {commands}");

    let after = members();
    let reports = after["nodes"].as_array().expect("nodes").iter();
    for group in reports.flat_map(|report| report["leads"].as_array().expect("groups")) {
        let members = group["members"].as_array().expect("members");
        let vote = members.iter().all(|member| member["votes"] == true && member["disk"] != lost);
        assert_eq!(members.len(), 3, "{group}");
        assert!(vote, "{group}");
        assert!(members.iter().any(|member| member["disk"] == new), "{group}");
    }
    within(Duration::from_secs(30), "the cluster is healthy", || {
        (cluster.run("status").code == 0).then_some(())
    });
    // The new disk counts: without a1 there is still a quorum, and it holds everything.
    cluster.kill("a1");
    within(Duration::from_secs(20), "c1 serves with b1 alone", || {
        let ran = cluster.etcdctl("c1", "get kept/ --prefix --keys-only --command-timeout=2s");
        (ran.out.split_whitespace().count() == 50).then_some(())
    });
}
