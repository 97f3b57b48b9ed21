//! Nine nodes lose a whole zone during a slot, while a node of another zone is dead.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use shell::login::Login;
use tests::payouts::close_and_release;
use tests::{Background, DevCluster, eventually};

const ZONE_B: [&str; 3] = ["b1", "b2", "b3"];

/// The users who have won, each one packet.
struct Winners {
    login: Login,
    /// The fen that each was told of.
    told: BTreeMap<String, u64>,
}

impl Winners {
    /// Lets a new user win at `node`, and open in zone c after `meanwhile`.
    fn add(&mut self, cluster: &DevCluster, node: &str, meanwhile: impl FnOnce()) {
        let user = self.told.len() as u64 + 1;
        let token = self.login.token(user, 1);
        let ticket = cluster.ticket(node, &token);
        meanwhile();
        self.told.insert(user.to_string(), cluster.edge("c2").open(&token, &ticket).fen);
    }
}

/// Waits until `zone list` has zone b in this state and health, and checks the advice that people then read.
fn await_zone_b(cluster: &DevCluster, state: &str, health: &str, down: &[&str], advice: &str) {
    let expected = json!([["active", "serving", ["a2"]], [state, health, down], ["active", "serving", []]]);
    eventually(&format!("zone b is {state} and {health}"), || {
        let listed = Some(cluster.run("zone list -o json")).filter(|ran| !ran.out.is_empty())?.json();
        let zones = listed["zones"].as_array()?;
        let is_steady = zones.iter().take(2).all(|zone| zone["symptom"].is_null());
        let seen = zones.iter().map(|zone| json!([zone["state"], zone["health"], zone["nodes_down"]]));
        (is_steady && seen.collect::<Value>() == expected).then_some(())
    });
    let listed = cluster.run("zone list").out;
    assert!(listed.contains(advice) && listed.contains("Zone a is serving without a2."), "{listed}");
}

fn check_everybody_calls_b_lost(cluster: &DevCluster) {
    eventually("status judges the zones", || {
        let status = cluster.run("status -o json").expect(10).json();
        let health: [&Value; 3] = ["a", "b", "c"].map(|zone| &status["zones"][zone]["health"]);
        (json!(health) == json!(["serving", "lost", "serving"])).then_some(())
    });
    let checks = cluster.run("doctor").expect(10).out;
    assert!(checks.contains("zone b is lost"), "{checks}");
    eventually("a metric says that b is lost", || {
        let pages =
            ["a1", "c1"].map(|node| cluster.ask((node, "admin"), "GET /metrics", &[], "").body).concat();
        let lines = ["hongbao_zone_lost{of=\"a\"} 0", "hongbao_zone_lost{of=\"b\"} 1"];
        lines.iter().all(|line| pages.contains(line)).then_some(())
    });
}

#[test]
fn a_lost_zone_is_failed_over_and_restored_while_nodes_are_down_and_every_winner_is_paid() {
    let mut cluster = DevCluster::up();
    for node in ["a2", "b2", "c2", "a3", "b3", "c3"] {
        cluster.add_node(node);
    }
    let build = cluster.build("gala", &["--nodes-per-zone", "3"]);
    cluster.begin(&build, 600);
    let login = Login::of_dev(Path::new(cluster.dir())).expect("the cluster's key");
    let mut winners = Winners { login, told: BTreeMap::new() };

    // Each node dies right after a win, mostly before its journal has that win.
    winners.add(&cluster, "a2", || cluster.kill("a2"));
    for node in ZONE_B {
        winners.add(&cluster, node, || cluster.kill(node));
    }
    await_zone_b(
        &cluster,
        "active",
        "lost",
        &ZONE_B,
        "Zone b is lost. Its users move to the other two zones",
    );
    check_everybody_calls_b_lost(&cluster);
    cluster.run("zone failover a --yes").says(7, &["--force"]);
    cluster.run("zone failover b --yes").says(0, &["zone b is failed over"]);
    winners.add(&cluster, "a3", || {});

    let _returned = ["b1", "b2"].map(|node| Background::start(&mut cluster.serve(node)));
    await_zone_b(&cluster, "failed", "serving", &["b3"], "restore it: `hongbao zone restore b");
    cluster.run("zone restore b --yes").says(0, &["zone b is active", "still down: b3"]);
    winners.add(&cluster, "b2", || {});

    close_and_release(&cluster, &build);
    eventually("every winner is paid", || (cluster.balances() == winners.told).then_some(()));
}
