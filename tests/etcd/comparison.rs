//! Runs the same etcdctl scripts against KvSvr and etcd, and compares the answers.
//!
//! Everything is compared, including revisions, except the cluster's id, the members' ids and the Raft term.
//! Consecutive steps go to different zones. A watch on each zone must report the whole first script.

use std::process::Stdio;

use serde_json::Value;
use tempfile::NamedTempFile;
use tests::etcd::{Etcd, ScriptRunner, compare};
use tests::{Background, DevCluster, Endpoint, eventually};

fn txn(compares: &[&str], then: &[&str], otherwise: &[&str]) -> String {
    let part = |lines: &[&str]| lines.iter().map(|line| format!("{line}\n")).collect::<String>();
    format!("{}\n{}\n{}\n", part(compares), part(then), part(otherwise))
}

/// A watch of everything, which etcdctl writes into a file as JSON, one line a response.
struct Watch {
    output: NamedTempFile,
    _process: Background,
}

impl Watch {
    fn start(endpoint: &Endpoint) -> Watch {
        let output = NamedTempFile::new().expect("a temporary file");
        let words = ["watch", "", "--prefix", "--rev=2", "--prev-kv", "-w", "json"];
        let mut command = endpoint.etcdctl_command(&words);
        command.stdin(Stdio::null()).stdout(output.reopen().expect("writable")).stderr(Stdio::null());
        Watch { output, _process: Background(command.spawn().expect("etcdctl starts")) }
    }

    /// Waits for the event of this revision, and returns all events.
    fn events_until(&self, revision: &Value) -> Vec<Value> {
        eventually("the watch tells the last write", || {
            let text = std::fs::read_to_string(self.output.path()).expect("readable");
            let (whole_lines, _) = text.rsplit_once('\n')?;
            let mut events = Vec::new();
            for line in whole_lines.lines() {
                let response: Value = serde_json::from_str(line).expect("JSON");
                events.extend(response["Events"].as_array().into_iter().flatten().cloned());
            }
            (events.last()?["kv"]["mod_revision"] == *revision).then_some(events)
        })
    }
}

fn transactions() -> Vec<String> {
    let many: Vec<String> = (0..129).map(|number| format!("put many/{number} v")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    vec![
        txn(&["mod(\"a\") > \"0\""], &["put t 1", "get t"], &["get a"]),
        txn(&["value(\"a\") = \"no\""], &["put t 1"], &["get a", "get t", "put u 2"]),
        txn(&["version(\"none\") = \"0\"", "create(\"a\") = \"2\""], &["del t", "put v 1"], &[]),
        txn(&["value(\"none\") = \"\""], &["put x 1"], &["put y 1"]),
        txn(&["version(\"a\") != \"3\"", "mod(\"b\") < \"100\""], &["get b --rev=4"], &["get c"]),
        txn(&["lease(\"a\") = \"0\""], &["get a"], &["get b"]),
        txn(&["value(\"b\") < \"2\""], &["del <unused>", "get a"], &[]),
        txn(&[], &["put twice 1", "put twice 2"], &[]),
        txn(&[], &["put both 1", "del both"], &[]),
        txn(&[], &["put m/1 1", "del m/ n"], &[]),
        txn(&[], &["del m/ n", "put o 1"], &[]),
        txn(&[], &["get a --rev=2000"], &[]),
        txn(&[], &many, &[]),
        txn(&[], &many[..128], &[]),
        txn(&[], &["del many/ many0"], &[]),
        txn(&[], &["put l v --lease=5"], &[]),
        txn(&[], &["put z --ignore-value"], &[]),
        txn(&[], &[], &[]),
        txn(&["version(\"a\") > \"0\""], &["put p/1 1", "put p/2 2", "del b", "get p/ --prefix"], &[]),
    ]
}

/// Runs each command for programs, and for people, too, if it only reads.
fn tell(runner: &mut ScriptRunner<'_>, script: &str) {
    for line in script.lines() {
        runner.step(&format!("{line} -w json"), "");
        if line.starts_with("get") {
            runner.step(line, "");
        }
    }
}

fn leases(runner: &mut ScriptRunner<'_>) {
    runner.grant("100");
    for line in include_str!("comparison/leases.txt").lines() {
        runner.step(line, "");
    }
    runner.grant("1");
    runner.grant("0");
    runner.step("put gone v --lease=L1 -w json", "");
    eventually("both leases expire", || {
        runner.run("lease list", "").out.starts_with("found 0 leases").then_some(())
    });
    runner.step("get gone -w json", "");
    runner.step("lease timetolive L1", "");
    runner.step("put after v -w json", "");
    runner.step("lock l echo held", "");
}

#[test]
fn the_command_line_of_etcd_cannot_tell_us_from_etcd() {
    let cluster = DevCluster::up();
    let etcd = Etcd::start(&[]);
    let zones = cluster.endpoints();
    let watches: Vec<Watch> = zones.iter().chain([&etcd.endpoint]).map(Watch::start).collect();
    compare(&zones, &etcd, |runner| {
        tell(runner, include_str!("comparison/keys.txt"));
        transactions().iter().for_each(|input| runner.step("txn -w json", input));
        tell(runner, include_str!("comparison/compactions.txt"));
    });
    let newest = etcd.endpoint.etcdctl("get a -w json").expect(0).json()["header"]["revision"].take();
    let mut told: Vec<Vec<Value>> = watches.into_iter().map(|watch| watch.events_until(&newest)).collect();
    let theirs = told.pop().expect("etcd's");
    for (zone, ours) in zones.iter().zip(told) {
        assert_eq!(ours, theirs, "the watch at {} differs", zone.address);
    }
    compare(&zones, &etcd, leases);
    // Users, roles and permissions, before and while authentication is enabled.
    let auth = include_str!("comparison/auth.txt");
    compare(&zones, &etcd, |runner| auth.lines().for_each(|line| runner.step(line, "")));
}

#[test]
fn endpoints_are_healthy_name_their_leader_and_agree_in_their_hashes() {
    let cluster = DevCluster::up();
    for number in 0..20 {
        cluster.etcdctl("a1", &format!("put key/{} v", number % 5)).expect(0);
    }
    // With a scheme etcdctl 3.4 sends an authority that HTTP/2 does not allow when it asks for the
    // status, for hashes and to defragment.
    let others = ["b1", "c1"].map(|node| cluster.endpoint(node).url()).join(",");
    let ask = |line: &str| {
        cluster.etcdctl("a1", &format!("{line} --endpoints={others} --command-timeout=10s")).expect(0)
    };
    ask("compaction 10");
    ask("defrag");
    let healthy = ask("endpoint health");
    let lines = format!("{}{}", healthy.out, healthy.err);
    assert_eq!(lines.matches("is healthy").count(), 3, "{lines}");
    let status = ask("endpoint status -w json").json();
    let status: Vec<&Value> = status.as_array().expect("a list").iter().map(|zone| &zone["Status"]).collect();
    let ids: Vec<&Value> = status.iter().map(|status| &status["header"]["member_id"]).collect();
    assert_eq!(ids.len(), 3, "{status:?}");
    assert!(status.iter().all(|status| ids.contains(&&status["leader"])), "{status:?}");

    // Each member answers for itself: once all have applied the last write they agree.
    let hashes = |line: &str| {
        let told = ask(line).json();
        let hashes = told.as_array().expect("a list").iter().map(|zone| zone["HashKV"]["hash"].as_u64());
        hashes.map(|hash| hash.expect("a hash")).collect::<Vec<_>>()
    };
    let hash = eventually("the hashes agree", || {
        let hashes = hashes("endpoint hashkv -w json");
        hashes.iter().all(|hash| *hash == hashes[0]).then_some(hashes[0])
    });
    ask("put key/0 another");
    assert_eq!(hashes("endpoint hashkv --rev=21 -w json"), [hash; 3], "a past revision hashes as it did");
}
