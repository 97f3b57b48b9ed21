//! Benchmarks that use up an event count what users really received.

use std::path::PathBuf;
use std::time::Duration;

use tests::{DevCluster, eventually, path};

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
