//! Benchmarks count what really happened, and leave a cluster as they found it.
//! Their limits are in `time_limits`.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tests::{DevCluster, eventually, free_base_port, hongbao, path};

/// Starts an event whose packets are all released at once, so that each node has one for everybody.
fn everything_released() -> (DevCluster, PathBuf) {
    let cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    cluster.types("rules set finish_percent=1 pace_percent=10000 --yes", &build).expect(0);
    (cluster, build)
}

#[test]
fn a_benchmark_counts_packets_and_nothing_else() {
    let (cluster, _) = everything_released();
    std::thread::sleep(Duration::from_secs(1));
    let beside = cluster.field("b1", "edge");
    let line = format!("bench shake --use-up gala --connections 4 --rounds 1 --against {beside}");
    let compared = cluster.json(&line);
    // Each user may have one packet, and gets it again at the node that has issued it.
    for side in ["ours", "peer"] {
        assert_eq!(compared[side]["ops"], 4, "{compared}");
        assert_ne!(compared[side]["errors"], 0, "{compared}");
    }
}

#[test]
fn every_winner_of_a_benchmark_is_exported_by_name() {
    let (cluster, build) = everything_released();
    let measured = cluster.json("bench win --use-up gala --users 50 --connections 4 --named");
    assert_eq!(measured["ops"], 50);
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("winners.jsonl");
    let export = format!("export winners --build BUILD --out {}", path(&file));
    eventually("all 50 winners are exported with their names", || {
        cluster.types(&export, &build);
        let winners = std::fs::read_to_string(&file).unwrap_or_default();
        let named = winners.lines().filter(|line| line.contains(r#""user":"o"#)).count();
        (named == 50).then_some(())
    });
}

/// Runs `bench failover` on a temporary cluster.
pub fn failover(options: &str) -> Value {
    let line = format!("bench failover --base-port {} -o json {options}", free_base_port());
    hongbao(&line.split(' ').collect::<Vec<_>>()).expect(0).json()
}

pub fn number(figures: &Value, pointer: &str) -> u64 {
    figures.pointer(pointer).and_then(Value::as_u64).unwrap_or_else(|| panic!("no {pointer} in {figures}"))
}

#[test]
fn a_failover_benchmark_reports_each_kill_of_its_own_cluster() {
    let figures = failover("--kills 2");
    assert_eq!(figures["kills"], 2);
    let times = ["/all_ms/0", "/all_ms/1"].map(|pointer| number(&figures, pointer));
    assert_eq!(number(&figures, "/p50_ms"), times[0].min(times[1]));
    assert_eq!(number(&figures, "/p99_ms"), times[0].max(times[1]));
    assert!(number(&figures, "/max_ms") <= number(&figures, "/all_groups/max_ms"), "{figures}");
}

#[test]
#[ignore = "long: a cluster for a benchmark"]
fn a_failover_benchmark_freezes_a_zone_and_thaws_it() {
    let figures = failover("--kills 2 --silent");
    assert_eq!(figures["silent"], true);
    assert!(number(&figures, "/open_max_ms") > 0, "{figures}");
}

#[test]
fn a_failover_benchmark_kills_and_restarts_one_node_of_a_dev_cluster() {
    let cluster = DevCluster::up();
    cluster.json("bench failover --kills 1");
    let after = cluster.json("dev status");
    let nodes = after["nodes"].as_array().expect("nodes");
    assert!(nodes.iter().all(|node| node["serving"] == true), "{after}");
    let before = cluster.status["nodes"].as_array().expect("nodes");
    let restarted = nodes.iter().zip(before).filter(|(now, before)| now["pid"] != before["pid"]);
    assert_eq!(restarted.count(), 1, "{after}");
}

#[test]
#[ignore = "long: strace needs root"]
fn delayed_syncs_slow_a_failover_down() {
    let figures = failover("--kills 1 --sync-delay-ms 200");
    // A vote and a put are synced one after the other, so no machine is faster.
    assert!(2 * 200 <= number(&figures, "/p50_ms"), "{figures}");
}

#[test]
fn a_drain_benchmark_counts_the_stored_puts_and_undrains_the_zone() {
    let cluster = DevCluster::up();
    let figures = cluster.json("bench drain --drains 1 --clients 3");
    assert_eq!(figures["drains"], 1);
    assert_eq!(figures["all_ms"][0], number(&figures, "/max_ms"));
    let stored = cluster.etcdctl("b1", "get none -w json").expect(0).json();
    let puts = number(&stored, "/header/revision") - 1;
    let acknowledged = number(&figures, "/puts");
    let sent = acknowledged + number(&figures, "/errors");
    assert!((acknowledged..=sent).contains(&puts), "{puts} puts are stored: {figures}");
    let zones = cluster.json("zone list");
    assert!(zones["zones"].as_array().expect("zones").iter().all(|zone| zone["drained"] == false), "{zones}");
}

#[test]
fn a_churn_benchmark_overwrites_every_key_and_compacts_the_history() {
    let cluster = DevCluster::up();
    let rounds = cluster.json("bench churn --keys 150 --size 16 --writes 2 --rounds 2 --settle 0");
    assert_eq!(number(&rounds, "/1/puts"), 150 * 2 * 2);
    for field in ["rss_bytes", "rss_max_bytes", "log_bytes", "state_bytes"] {
        assert_ne!(number(&rounds, &format!("/1/members/2/{field}")), 0, "{field}");
    }
    let values = cluster.etcdctl("b1", "get bench/churn/ --prefix --print-value-only").expect(0).out;
    assert_eq!(values.lines().filter(|value| value.starts_with("2.1.")).count(), 150, "{values}");
    cluster.etcdctl("b1", "get bench/churn/ --rev 2").says(1, &["compacted"]);
}

#[test]
fn no_benchmark_kills_drains_or_fills_a_cluster_with_an_event() {
    let (cluster, _) = everything_released();
    for line in ["bench failover --kills 1", "bench drain --drains 1", "bench churn --rounds 1"] {
        cluster.run(line).says(7, &["event gala", "would disturb it"]);
    }
}
