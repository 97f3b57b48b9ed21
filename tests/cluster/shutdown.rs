//! A node stops when told to, even with clients connected, and can restart at once. Commands that start the
//! same cluster wait for each other.

use std::fs;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use etcd_client::{Client, LeaseKeepAliveStream, LeaseKeeper, WatchStream};
use tests::clients::certified_client;
use tests::{Background, DevCluster, NODES, eventually, free_base_port, operate, path, program, run};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

const GONE_WITHIN: Duration = Duration::from_secs(2);

/// Returns an idle client, a watch and a lease that is kept alive; another client waits for a lock.
async fn hold(
    cluster: &DevCluster,
    node: &str,
) -> (Client, WatchStream, (LeaseKeeper, LeaseKeepAliveStream)) {
    let mut client = certified_client(cluster, node).await;
    let watch = client.watch("k", None).await.expect("a watch");
    let lease = client.lease_grant(60, None).await.expect("a lease").id();
    let kept_alive = client.lease_keep_alive(lease).await.expect("kept alive");
    client.lock("name", None).await.expect("the lock is free");
    let mut waiter = client.clone();
    tokio::spawn(async move { waiter.lock("name", None).await });
    sleep(Duration::from_millis(200)).await;
    (client, watch, kept_alive)
}

/// Tells a node to stop, checks that all its parts ended by themselves, and returns how long that took.
fn stop(cluster: &DevCluster, node: &str, connected: &str) -> Duration {
    let since = Instant::now();
    cluster.end(node, "TERM");
    let taken = since.elapsed();
    println!("{node} with {connected}: gone after {taken:?}");
    let log = fs::read_to_string(format!("{}/{node}/log", cluster.dir())).expect("a log");
    assert!(!log.contains("did not end"), "{log}");
    assert!(log.contains("INFO"), "a log file has colours, or no lines: {log}");
    assert!(!log.contains('\x1b'), "a log file has colours, or no lines: {log}");
    taken
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_node_stops_within_two_seconds_whoever_is_connected() {
    let mut cluster = DevCluster::up();
    assert!(stop(&cluster, "a1", "nobody") < GONE_WITHIN);
    cluster.up_again();
    let runtime = Runtime::new().expect("a runtime");
    let _held = runtime.block_on(hold(&cluster, "b1"));
    assert!(stop(&cluster, "b1", "clients") < GONE_WITHIN);
}

#[test]
fn a_node_stops_whoever_is_connected_and_starts_again_right_after() {
    let mut cluster = DevCluster::up();
    stop(&cluster, "a1", "nobody");
    cluster.up_again();
    let runtime = Runtime::new().expect("a runtime");
    let held = runtime.block_on(hold(&cluster, "b1"));
    stop(&cluster, "b1", "clients");
    drop(held);

    // All at once, and started while they stop.
    cluster.up_again();
    let before = NODES.map(|node| cluster.field(node, "pid"));
    NODES.iter().for_each(|node| cluster.signal(node, "TERM"));
    cluster.up_again();
    for (node, before) in NODES.iter().zip(before) {
        assert_ne!(cluster.field(node, "pid"), before, "{node} was stopping");
        assert_eq!(cluster.field(node, "serving"), "true", "{node}");
    }
}

/// Processes of nodes whose cluster is in this directory.
fn nodes_of(dir: &str) -> usize {
    let processes = fs::read_dir("/proc").expect("processes").flatten();
    // A process may end meanwhile.
    let lines = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    let is_node = |line: &String| line.contains("\0serve\0") && line.contains("\0--node\0");
    lines.filter(|line| is_node(line) && line.contains(dir)).count()
}

#[test]
fn two_commands_start_a_cluster_one_after_the_other_and_down_leaves_no_node() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = free_base_port().to_string();
    let start = || -> Child {
        Command::new(program())
            .args(["dev", "up", "--dir", path(dir.path()), "--base-port", &port])
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts")
    };
    let one = start();
    let other = start();
    let ended = [one, other].map(|child| child.wait_with_output().expect("it ends"));
    let cluster = DevCluster::up_in(dir, &[]);
    assert_eq!(nodes_of(cluster.dir()), NODES.len());
    assert!(ended.iter().all(|output| output.status.success()), "{ended:?}");
    let waits =
        |output: &Output| String::from_utf8_lossy(&output.stderr).contains("waiting for another command");
    assert!(ended.iter().any(waits), "{ended:?}");
    let treasury = || cluster.json("dev status")["treasury"]["pid"].as_u64();
    assert!(treasury().is_some(), "a new cluster has a store");
    cluster.run("dev down").expect(0);
    assert_eq!(nodes_of(cluster.dir()), 0);
    assert_eq!(treasury(), None);
}

#[test]
fn a_demo_that_is_told_to_stop_leaves_no_node() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let home = dir.path().join("demo");
    let cluster = dir.path().join("demo/cluster");
    let port = free_base_port().to_string();
    let words = ["demo", "--dir", path(&home), "--base-port", &port];
    let mut demo = Background::start(Command::new(program()).args(words));
    let status = || operate(path(&cluster), "dev status -o json").out;
    eventually("its nodes serve", || {
        let shown: serde_json::Value = serde_json::from_str(&status()).ok()?;
        shown["nodes"].as_array()?.iter().all(|node| node["serving"] == true).then_some(())
    });
    run(Command::new("kill").args(["-TERM", &demo.0.id().to_string()])).expect(0);
    assert_eq!(demo.0.wait().expect("our child").code(), Some(1));
    assert!(!status().contains("\"serving\": true"), "{}", status());
}
