//! An operator has the `cluster.toml` from before a colleague added nodes.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tests::streaming::StreamingCommand;
use tests::{DevCluster, eventually, hongbao, path, program};

fn nodes_in_zone_a(picture: &Value) -> usize {
    picture["zones"][0]["nodes"].as_array().map_or(0, Vec::len)
}

#[test]
fn with_an_old_file_commands_are_right_or_refuse_and_a_console_sees_nodes_come_and_go() {
    let mut cluster = DevCluster::up_without_payouts();
    let file = Path::new(cluster.dir()).join("old.toml");
    std::fs::copy(file.with_file_name("cluster.toml"), &file).expect("copied");
    let target = ["--cluster", path(&file)];
    let old = |line: &str| hongbao(&line.split(' ').chain(target).collect::<Vec<_>>());
    let mut console = StreamingCommand::start(
        Command::new(program()).args(["status", "--watch", "-o", "json"]).args(target),
    );
    console.picture("the console runs", |picture| nodes_in_zone_a(picture) == 1);

    cluster.add_node("a2");
    cluster.add_node("b2 --storage");
    cluster.run("kv member move queue-0-1 b2 --yes").expect(0);
    console.picture("it shows a2", |picture| nodes_in_zone_a(picture) == 2);
    eventually("status counts all nodes", || {
        let status = old("status -o json").json();
        let serving = status["nodes"].as_array()?.iter().filter(|node| node["report"]["serving"] == true);
        (serving.count() == 5).then_some(())
    });
    let status = old("status").out;
    assert!(status.starts_with("5 of 5"), "{status}");
    old("queue stats").expect(0);
    old("kv rebalance --dry-run -o json").fails(4, "older_cluster_file").says(4, &["b2"]);
    let build = cluster.build("gala", &[]);
    old(&format!("deploy keys --build {} -o json", path(&build)))
        .fails(4, "older_cluster_file")
        .says(4, &["a2"]);

    cluster.kill("a2");
    eventually("a dead access node does not prevent a drain", || {
        (old("zone drain c --dry-run").code == 0).then_some(())
    });
    old("zone undrain a").says(0, &["were skipped: a2"]);
    cluster.run("node remove a2 --yes --force").expect(0);
    cluster.kill("b2");
    old("status").says(10, &["b2"]);
    old("zone drain a").says(7, &["zone b is degraded", "hold all its groups"]);
    console.picture("a2 is gone and b2 is missed", |picture| {
        nodes_in_zone_a(picture) == 1 && picture["zones"][1]["health"] == "degraded"
    });
}
