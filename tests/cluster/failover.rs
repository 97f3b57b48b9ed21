//! Failover under difficult conditions: stalled processes, commands that are sent twice, a watch that must
//! continue, and zones of two nodes that lose one.

use std::fs::{File, read_to_string};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Background, DevCluster, Ran, eventually, program};

fn zone(cluster: &DevCluster, verb: &str, zone: &str) -> Ran {
    cluster.run(&format!("zone {verb} {zone} --yes -o json"))
}

/// Checks that `hongbao kv watch` has printed every write of zone c's record once, in order.
fn check_watched(cluster: &DevCluster, output: &Path) {
    let own = cluster.json("kv get hongbao/zone/c");
    let version = &own["records"][0]["version"];
    let newest = &own["records"][0]["mod_revision"];
    let printed = eventually("every write is printed", || {
        let printed = read_to_string(output).expect("readable");
        (Some(printed.matches('\n').count() as u64) >= version.as_u64()).then_some(printed)
    });
    let json = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    let changes: Vec<Value> = printed.lines().map(json).collect();
    let revisions: Vec<i64> = changes.iter().filter_map(|change| change["revision"].as_i64()).collect();
    assert!(revisions.is_sorted_by(|one, next| one < next), "out of order: {printed}");
    assert_eq!((revisions.len() as u64, revisions.last().copied()), (3, newest.as_i64()), "{printed}");
    let states = changes.iter().map(|change| json(change["value"].as_str().expect("a put"))["state"].clone());
    assert_eq!(states.collect::<Vec<_>>(), ["active", "failed", "active"]);
}

#[test]
fn a_zone_that_stands_still_is_failed_over_and_restored() {
    let cluster = DevCluster::up();
    let output = Path::new(cluster.dir()).join("watched");
    let words = ["kv", "watch", "hongbao/zone/c", "--from", "1", "--dir", cluster.dir(), "-o", "json"];
    let child = Command::new(program()).args(words).stdout(File::create(&output).expect("a file")).spawn();
    let _watching = Background(child.expect("it starts"));
    // One of them leads the group that keeps the zones' records.
    for lost in ["a", "b", "c"] {
        let node = format!("{lost}1");
        cluster.signal(&node, "STOP");
        let failed = zone(&cluster, "failover", lost).expect(0).json();
        assert_eq!((&failed["state"], &failed["changed"]), (&json!("failed"), &json!(true)), "{failed}");
        let list = cluster.json("zone list");
        let found = list["zones"].as_array().expect("zones").iter().find(|zone| zone["zone"] == lost);
        let found = found.expect("the zone");
        assert_eq!(found["state"], "failed", "{list}");
        assert!(found["serving"] == false, "{list}");
        cluster.signal(&node, "CONT");
        eventually("the status says that it is failed over, and what ends that", || {
            cluster.run("status").out.contains(&format!("hongbao zone restore {lost} ")).then_some(())
        });
        eventually("it goes on, and is given its files back", || {
            let restored = zone(&cluster, "restore", lost);
            (restored.code == 0).then(|| assert_eq!(restored.json()["state"], "active"))
        });
        eventually("all zones serve again", || {
            let status = cluster.json("zone list");
            let zones = status["zones"].as_array().expect("zones").clone();
            zones.iter().all(|zone| zone["serving"] == true).then_some(())
        });
    }
    check_watched(&cluster, &output);
}

/// Starts a cluster with a second node in each zone. It has no copies of the groups.
fn two_nodes_a_zone() -> DevCluster {
    let mut cluster = DevCluster::up();
    cluster.run("dev down").expect(0);
    let file = Path::new(cluster.dir()).join("cluster.toml");
    let mut described: toml::Table = read_to_string(&file).expect("readable").parse().expect("TOML");
    let nodes = described["node"].as_array_mut().expect("nodes");
    for mut second in nodes.clone() {
        for (_, value) in second.as_table_mut().expect("a node").iter_mut() {
            let Some(text) = value.as_str() else { continue };
            let other = match text.rsplit_once(':') {
                Some((_, port)) => format!("127.0.0.2:{port}"),
                None => text.replace('1', "2"),
            };
            *value = other.into();
        }
        nodes.push(second);
    }
    std::fs::write(&file, toml::to_string(&described).expect("TOML")).expect("written");
    cluster.run("tls issue").expect(0);
    cluster.up_again();
    cluster
}

#[test]
fn all_nodes_of_a_zone_serve_and_the_second_goes_on_without_the_first() {
    let cluster = two_nodes_a_zone();
    let build = cluster.build("gala", &["--nodes-per-zone", "2"]);
    cluster.begin(&build, 600);
    let mut users = 1..;
    let mut next_user = || cluster.user(users.next().expect("another user"));
    for pair in ["a1", "a2", "b1", "b2", "c1", "c2", "a1"].windows(2) {
        cluster.win_and_open(pair[0], pair[1], &next_user());
    }
    cluster.run("status").expect(0);
    cluster.kill("a1");
    cluster.win_and_open("a2", "a2", &next_user());
}

/// Names a zone that is not in the cluster, when nobody can be asked.
fn check_without_nodes(cluster: &DevCluster) {
    cluster.run("dev down").expect(0);
    for verb in ["failover", "restore", "drain", "undrain"] {
        let yes = if verb.ends_with("drain") { "" } else { " --yes" };
        let refused = cluster.run(&format!("zone {verb} z{yes}")).expect(3).err;
        assert!(refused.contains("no zone z"), "{verb}: {refused}");
        assert!(refused.contains("a, b, c"), "{verb}: {refused}");
    }
    cluster.run("zone failover b --dry-run").says(6, &["no node could answer"]);
}

#[test]
fn a_command_that_is_sent_twice_is_carried_out_once_and_a_wrong_one_is_refused_without_nodes() {
    let cluster = DevCluster::up();
    for (line, code, hint) in [("b --yes", 7, "--force"), ("b --force", 2, "--yes")] {
        cluster.run(&format!("zone failover {line}")).says(code, &[hint]);
    }
    let token = std::fs::read_to_string(format!("{}/secrets/admin.token", cluster.dir())).expect("the token");
    let send = |node: &str, verb: &str, operation: Option<&str>| -> (u16, Value) {
        let body = json!({ "reason": "a test", "force": true, "operation": operation }).to_string();
        cluster.post((node, "admin"), &format!("/v1/zones/b/{verb}"), token.trim(), &body)
    };
    let said = |(status, answer): (u16, Value)| {
        assert_eq!(status, 200, "{answer}");
        (answer["state"].clone(), answer["epoch"].clone(), answer["changed"] == true)
    };
    let (status, answer) = send("a1", "close", None);
    assert_eq!((status, &answer["error"]["code"]), (404, &json!("not_found")), "there is no such verb");
    let first = said(send("a1", "failover", Some("one")));
    assert_eq!(first, (json!("failed"), json!(2), true));
    assert_eq!(said(send("c1", "failover", Some("one"))), first, "the same command, by another node");
    assert_eq!(said(send("c1", "failover", Some("two"))), (json!("failed"), json!(2), false));
    assert_eq!(said(send("c1", "failover", None)), (json!("failed"), json!(2), false));
    // Both at the same moment, by two nodes.
    let (one, other) = std::thread::scope(|scope| {
        let one = scope.spawn(|| said(send("a1", "restore", Some("three"))));
        let other = scope.spawn(|| said(send("c1", "restore", Some("three"))));
        (one.join().expect("answered"), other.join().expect("answered"))
    });
    assert_eq!((&one, &other), (&(json!("active"), json!(3), true), &one));
    let (status, late) = send("a1", "failover", Some("one"));
    assert_eq!(status, 409, "a sending that stood still somewhere and arrives now: {late}");
    assert!(late["error"]["message"].to_string().contains("this command already ran"), "{late}");
    assert_eq!(said(send("a1", "failover", Some("four"))), (json!("failed"), json!(4), true));
    check_without_nodes(&cluster);
}
