//! When a node closes its ports for users, and when it must not: cuts, failovers, and a failover that is forgotten.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use admin::config::Cluster;
use serde_json::{Value, json};
use tests::zones::{self, Zones, leaders, report};
use tests::{DevCluster, NODES, PATIENCE, eventually, operate};

/// Longer than a node takes to find that it is isolated.
const LONG_SILENCE: Duration = Duration::from_secs(4);

fn await_closed(address: &str) {
    let refusal =
        || TcpStream::connect(address).err().filter(|error| error.kind() == ErrorKind::ConnectionRefused);
    eventually(&format!("{address} refuses connections"), refusal);
}

fn await_open(address: &str) {
    eventually(&format!("{address} accepts connections"), || TcpStream::connect(address).ok());
}

fn await_b_leads(dir: &str) {
    eventually("b leads a group", || {
        operate(dir, "zone undrain b");
        leaders(dir, "a1").filter(|all| all.contains(&"b1".to_owned()))
    });
}

fn await_b_leads_nothing(dir: &str) {
    eventually("a and c lead all groups", || {
        leaders(dir, "a1").filter(|all| !all.contains(&"b1".to_owned()))
    });
}

#[test]
fn an_isolated_node_drops_its_users_and_comes_back_by_itself() {
    if !zones::inside("an_isolated_node_drops_its_users_and_comes_back_by_itself") {
        return;
    }
    let mut zones = Zones::up(None);
    let edges: Vec<String> = zones.addresses.iter().map(|addresses| addresses.edge.clone()).collect();

    zones.part(0, 1);
    std::thread::sleep(LONG_SILENCE);
    for node in NODES {
        assert_eq!(report(zones.dir(), node)["user_ports"], json!({ "state": "open" }), "{node} reaches c");
    }

    let folder = zones.tls_dir();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut user =
        runtime.block_on(tests::clients::net(&folder, "person").connect(&edges[1])).expect("connected");
    zones.cut_off(1);
    await_closed(&edges[1]);
    let end = runtime.block_on(async {
        let mut rest = Vec::new();
        tokio::time::timeout(PATIENCE, tokio::io::AsyncReadExt::read_to_end(&mut user, &mut rest)).await
    });
    assert!(end.is_ok(), "the user's connection stays open");
    assert_eq!(report(zones.dir(), "b1")["user_ports"], json!({ "state": "isolated" }));
    for edge in [&edges[0], &edges[2]] {
        TcpStream::connect(edge).expect("the other zones stay open");
    }

    zones.heal();
    await_open(&edges[1]);
}

#[test]
fn the_last_zone_stays_open_beside_stalled_nodes_and_closes_beside_dead_ones() {
    let mut cluster = DevCluster::up();
    let ports = ["edge", "link"].map(|port| cluster.field("c1", port));
    let mut user = TcpStream::connect(&ports[0]).expect("it is open");
    for node in ["a1", "b1"] {
        cluster.signal(node, "STOP");
    }
    user.set_read_timeout(Some(LONG_SILENCE)).expect("set");
    let silence = user.read(&mut [0]).expect_err("the connection stays");
    assert_eq!(silence.kind(), ErrorKind::WouldBlock);

    for node in ["a1", "b1"] {
        cluster.kill(node);
    }
    ports.iter().for_each(|port| await_closed(port));
    cluster.up_again();
    ports.iter().for_each(|port| await_open(port));
}

#[test]
fn a_failover_reaches_a_node_that_cannot_hear_the_quorum_and_outlasts_its_restart() {
    if !zones::inside("a_failover_reaches_a_node_that_cannot_hear_the_quorum_and_outlasts_its_restart") {
        return;
    }
    let mut zones = Zones::up(None);
    let edge = zones.addresses[1].edge.clone();
    zones.cut_store_off(1);
    await_b_leads_nothing(zones.dir());
    TcpStream::connect(&edge).expect("b1 still reaches the others' admin ports");

    let outcome = operate(zones.dir(), "zone failover b --force --yes -o json").expect(0).json();
    assert_eq!(outcome["not_told"], Value::Null, "{outcome}");
    await_closed(&edge);
    assert_eq!(report(zones.dir(), "b1")["user_ports"], json!({ "state": "failed_over" }));

    zones.kill(1);
    zones.start(1);
    let cluster = Cluster::load(&Path::new(zones.dir()).join("cluster.toml")).expect("readable");
    await_open(&cluster.nodes[1].admin);
    assert_eq!(report(zones.dir(), "b1")["user_ports"], json!({ "state": "failed_over" }));

    zones.heal();
    eventually("b is restored", || (operate(zones.dir(), "zone restore b --yes").code == 0).then_some(()));
    await_open(&edge);
}

#[test]
fn a_node_that_no_other_zone_can_call_gives_its_groups_away_and_stays_open() {
    if !zones::inside("a_node_that_no_other_zone_can_call_gives_its_groups_away_and_stays_open") {
        return;
    }
    let mut zones = Zones::up(None);
    eventually("both other zones have called b", || {
        let links = report(zones.dir(), "b1")["activity"]["links"].clone();
        ["a", "c"].iter().all(|zone| links[zone]["calling_ms"].as_u64() > Some(0)).then_some(())
    });
    await_b_leads(zones.dir());
    zones.refuse_calls(1);
    await_b_leads_nothing(zones.dir());
    TcpStream::connect(&zones.addresses[1].edge).expect("b1 reaches the others");
}

#[test]
fn a_record_that_the_quorum_never_stored_closes_no_node_that_hears_it() {
    let cluster = DevCluster::up();
    let forged = json!({ "format": 1, "state": "failed", "epoch": 99, "reason": "", "at_ms": 0 }).to_string();
    assert_eq!(cluster.ask(("b1", "admin"), "POST /v1/zones/a/record", &[], &forged).status, 400);
    // On a busy machine the store may be late, and then has the last word a moment later.
    eventually("a user's connection outlasts the record", || {
        let mut user = TcpStream::connect(cluster.field("b1", "edge")).ok()?;
        assert_eq!(cluster.ask(("b1", "admin"), "POST /v1/zones/b/record", &[], &forged).status, 200);
        user.set_read_timeout(Some(Duration::from_secs(1))).expect("set");
        user.read(&mut [0]).err().filter(|error| error.kind() == ErrorKind::WouldBlock)
    });
}

#[test]
fn a_failed_over_zone_serves_and_leads_nothing_unless_another_is_lost() {
    let mut cluster = DevCluster::up();
    cluster.begin(&cluster.build("gala", &[]), 600);
    let edge = cluster.field("b1", "edge");
    cluster.win_and_open("b1", "b1", &cluster.user(1));
    await_b_leads(cluster.dir());

    cluster.run("zone failover b --force --yes").says(0, &["serves no user and leads no group"]);
    await_closed(&edge);
    await_b_leads_nothing(cluster.dir());
    let is_out = |zone: &serde_json::Value| zone["health"] == "serving" && zone["is_out"] == true;
    let status = cluster.status_when("status does not count b", |status| is_out(&status["zones"]["b"])).out;
    assert!(status.starts_with("2 of 3 nodes serve."), "{status}");
    assert!(status.contains("Zone b is well, but failed over."), "{status}");

    cluster.kill("a1");
    await_open(&edge);
    // More than the stock that it may have kept.
    for user in 2..12 {
        cluster.win_and_open("b1", "b1", &cluster.user(user));
    }
    let zone = &cluster.json("zone list")["zones"][1];
    assert_eq!((&zone["state"], &zone["steps_in"]), (&json!("failed"), &json!(true)), "{zone}");

    cluster.up_again();
    await_closed(&edge);
    await_b_leads_nothing(cluster.dir());
    eventually("b is restored", || (cluster.run("zone restore b --yes").code == 0).then_some(()));
    await_open(&edge);
    cluster.win_and_open("b1", "b1", &cluster.user(12));
}
