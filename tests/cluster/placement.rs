//! Groups move between the storage nodes of a zone while users open packets, and nothing is lost.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::{Value, json};
use shell::login::Login;
use tests::{Background, DevCluster, NODES, eventually, free_base_port, operate, path, program};

const FURTHER: [&str; 3] = ["a2", "b2", "c2"];
const ALL_GROUPS: &str = "data-1-2,queue-0-1";
/// The build has 3,000 packets, which three nodes share.
const USERS_MAX: u64 = 2_400;

fn with_storage_nodes(nodes: &[&str]) -> DevCluster {
    let mut cluster = DevCluster::up_without_payouts();
    for node in nodes {
        cluster.add_node(&format!("{node} --storage"));
    }
    cluster
}

fn begin_event(cluster: &DevCluster) -> PathBuf {
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    cluster.types("rules set finish_percent=1 pace_percent=10000 --yes", &build).expect(0);
    build
}

/// Returns the data groups and partitions that each node runs, by its own report.
fn running(cluster: &DevCluster) -> BTreeMap<String, Vec<u64>> {
    let members = cluster.json("kv member list");
    let of_node = |node: &Value| {
        let groups = node["groups"].as_array().expect("groups").iter().filter_map(Value::as_u64);
        (
            node["node"].as_str().expect("a name").to_owned(),
            groups.filter(|group| ![0, 99].contains(group)).collect(),
        )
    };
    members["nodes"].as_array().expect("nodes").iter().map(of_node).collect()
}

fn await_running(cluster: &DevCluster, node: &str, groups: &[u64]) {
    eventually(&format!("{node} runs exactly {groups:?}"), || {
        (running(cluster).get(node)? == groups).then_some(())
    });
}

fn placement_findings(cluster: &DevCluster) -> Vec<String> {
    let report = cluster.run("doctor -o json").json();
    let concerns =
        |line: &&Value| ["nodes", "placement", "cluster.toml"].iter().any(|it| line["check"] == *it);
    let lines = report["checks"].as_array().expect("checks").iter().filter(concerns);
    lines.filter(|line| line["verdict"] != "ok").map(|line| line["detail"].to_string()).collect()
}

fn await_credit(cluster: &DevCluster, build: &Path, packets: u64) {
    eventually("every opened packet is credited", || {
        let ran = cluster.types("reconcile run --credit --build BUILD -o json", build);
        (ran.code == 0 && ran.json()["report"]["totals"]["credited"] == packets).then_some(())
    });
}

/// Users who win and open packets at the first voters, one after another.
#[derive(Default)]
struct Load {
    last_user: AtomicU64,
    /// Opens that were not acknowledged at the first attempt.
    failed: AtomicU64,
    is_over: AtomicBool,
}

impl Load {
    fn open_one(&self, cluster: &DevCluster, login: &Login, node: &str) {
        let token = login.token(self.last_user.fetch_add(1, Ordering::SeqCst) + 1, 1);
        let ticket = cluster.ticket(node, &token);
        eventually("the packet is opened", || {
            let is_opened = cluster.open(node, &token, &ticket).0 == 200;
            self.failed.fetch_add(u64::from(!is_opened), Ordering::SeqCst);
            is_opened.then_some(())
        });
    }

    fn users(&self) -> u64 {
        self.last_user.load(Ordering::SeqCst)
    }

    /// Runs `work` while a user is active at each first voter.
    fn during(&self, cluster: &DevCluster, work: impl FnOnce()) {
        let login = &Login::of_dev(Path::new(cluster.dir())).expect("the cluster's key");
        self.is_over.store(false, Ordering::SeqCst);
        std::thread::scope(|scope| {
            for node in NODES {
                scope.spawn(move || {
                    while !self.is_over.load(Ordering::SeqCst) && self.users() < USERS_MAX {
                        self.open_one(cluster, login, node);
                    }
                });
            }
            let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                eventually("users have opened packets", || (20 < self.users()).then_some(()));
                work();
            }));
            self.is_over.store(true, Ordering::SeqCst);
            worked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        });
    }
}

#[test]
#[ignore = "long: moves every group under load"]
fn every_group_moves_under_load_while_nodes_and_the_command_are_killed_and_nothing_is_lost() {
    let mut cluster = with_storage_nodes(&FURTHER);
    let build = begin_event(&cluster);
    let load = Load::default();
    load.during(&cluster, || {
        let mut command = Command::new(program());
        command.args(["kv", "rebalance", "--without", "a1", "--without", "b1", "--without", "c1", "--yes"]);
        let command = Background::start(command.args(["--dir", cluster.dir()]));
        eventually("a2 has begun to receive groups", || {
            let (_, status) = cluster.ask(("a2", "admin"), "GET /v1/status", &[], "").json();
            (status["groups"] != json!([])).then_some(())
        });
        // Zone c moves last. Its moves cannot end without c2, so the crashes hit the plan half-way.
        cluster.kill("c2");
        drop(command);
        cluster.kill("a2");
        let more = (load.users() + 20).min(USERS_MAX);
        eventually("users are served meanwhile", || (more <= load.users()).then_some(()));
        cluster
            .run("kv rebalance --without a1 --without b1 --without c1 --timeout 1")
            .says(6, &["still moving", "to c2"]);
        cluster.run("kv member list").says(0, &["moving to c2: "]);
        cluster.run("dev up").expect(0);
        cluster.run("kv rebalance --without a1 --without b1 --without c1").expect(0);
    });
    cluster.up_again();
    for (first, further) in NODES.into_iter().zip(FURTHER) {
        await_running(&cluster, first, &[]);
        await_running(&cluster, further, &[1, 2, 100, 101]);
    }
    await_credit(&cluster, &build, load.users());
    eventually("doctor finds nothing", || placement_findings(&cluster).is_empty().then_some(()));

    // The first voters must not form the groups anew, even if the file gives them to one of them.
    cluster.reconfigure("groups = [\"data 1-2\", \"queue 0-1\"]", "groups = []");
    assert_eq!(running(&cluster)["a1"], [0_u64; 0]);
    await_credit(&cluster, &build, load.users());
    assert!(placement_findings(&cluster).concat().contains("--as-configured"));
    cluster.run("kv rebalance --as-configured --yes").expect(0);
    await_running(&cluster, "a1", &[1, 2, 100, 101]);
    await_credit(&cluster, &build, load.users());
}

#[test]
fn no_open_fails_while_all_groups_move_away_and_back() {
    // Long timeouts, so that a busy machine causes no election of its own.
    let mut cluster = with_storage_nodes(&["a2", "b2"]);
    cluster
        .reconfigure("[listeners]", "[raft]\nheartbeat_ms = 100\nelection_timeout_ms = 2000\n\n[listeners]");
    let build = begin_event(&cluster);
    let load = Load::default();
    load.during(&cluster, || {
        for node in ["a2", "b2", "a1", "b1"] {
            let moved = cluster.json(&format!("kv member move {ALL_GROUPS} {node} --yes"));
            assert_eq!(moved["moves"].as_array().map(Vec::len), Some(4), "{moved}");
        }
    });
    assert_eq!(load.failed.load(Ordering::SeqCst), 0, "of {} opens", load.users());
    await_credit(&cluster, &build, load.users());
}

#[test]
fn a_plan_changes_nothing_and_a_storage_node_leaves_only_when_it_is_empty() {
    let cluster = with_storage_nodes(&["a2"]);
    let planned = cluster.json("kv rebalance --dry-run");
    assert_eq!(planned["nodes"]["a2"], json!(["data 2", "queue 1"]));
    assert_eq!(running(&cluster)["a2"], [0_u64; 0]);
    cluster.run("kv member move data-3 a2 --yes").says(3, &["this cluster has data 1-2, queue 0-1"]);
    cluster.run("kv member move system a2 --yes").says(2, &["stays on the first voter"]);

    assert_eq!(cluster.json("kv rebalance --yes")["changed"], true);
    assert_eq!(cluster.json("kv rebalance")["changed"], false);
    cluster.run("node remove a2 --yes").says(7, &["kv rebalance --without a2"]);
    cluster.run("kv rebalance --without a2 --yes").expect(0);
    cluster.run("node remove a2 --yes").expect(0);
    await_running(&cluster, "a1", &[1, 2, 100, 101]);
}

#[test]
fn a_move_to_a_node_that_has_died_is_called_off() {
    let cluster = with_storage_nodes(&["a2"]);
    cluster.kill("a2");
    cluster.run("kv member move data-1 a2 --yes").says(6, &["kv rebalance --without a2"]);
    let token =
        std::fs::read_to_string(Path::new(cluster.dir()).join("secrets/admin.token")).expect("a token");
    let request = r#"{"moves":[{"group":1,"to":"a2"}]}"#;
    let (_, placement) = cluster.post(("b1", "admin"), "/v1/placement", token.trim(), request);
    assert_eq!(placement["groups"]["1"]["incoming"], "a2");
    cluster.run("kv member move data-1 a1 --yes").expect(0);
    cluster.run("node remove a2 --yes --force").expect(0);
}

#[test]
#[ignore = "long: two large clusters in turn"]
fn a_placed_cluster_is_drained_gets_a_new_disk_and_is_restored_from_a_snapshot() {
    let mut cluster = with_storage_nodes(&FURTHER);
    cluster.run("kv rebalance --yes").expect(0);
    let build = begin_event(&cluster);
    let load = Load::default();
    load.during(&cluster, || {});

    assert_eq!(cluster.json("zone drain b --yes")["left"], json!([]));
    cluster.run("zone undrain b").expect(0);

    cluster.kill("b2");
    std::fs::remove_dir_all(cluster.data_dir("b2")).expect("deleted");
    let b2 = Background::start(&mut cluster.serve("b2"));
    await_running(&cluster, "b2", &[2, 101]);
    eventually("doctor gives the hint", || {
        placement_findings(&cluster).concat().contains("kv member replace b2").then_some(())
    });
    cluster.run("kv member replace b2 --reason lost --yes").expect(0);
    drop(b2);
    cluster.up_again();
    await_credit(&cluster, &build, load.users());

    let restored = cluster.restore(cluster.save_backup());
    assert_eq!(running(&restored)["c1"], [1, 100]);
    assert_eq!(running(&restored)["c2"], [2, 101]);
    await_credit(&restored, &build, load.users());
}

#[test]
fn a_new_cluster_places_its_groups_as_its_file_says() {
    let dir = tempfile::Builder::new().prefix("gala").tempdir().expect("tempdir");
    let nodes = "--node a1=127.0.0.1 --node b1=127.0.0.1 --node c1=127.0.0.1 --node a2=127.0.0.1=voter";
    // Four nodes take 40 ports.
    let ports = format!("--base-port {} --port a2.peers={}", free_base_port(), free_base_port());
    let a2_base = free_base_port();
    let a2_ports = ["edge", "link", "admin", "etcd", "raft"].iter().zip(a2_base..);
    let a2_ports: String = a2_ports.map(|(name, port)| format!(" --port a2.{name}={port}")).collect();
    let line = format!("cluster init --treasurers 1 {nodes} --spread --data-groups 4 {ports}{a2_ports}");
    operate(path(dir.path()), &line).expect(0);
    let cluster = DevCluster::up_in(dir, &[]);
    await_running(&cluster, "a2", &[3, 4, 101]);
    await_running(&cluster, "a1", &[1, 2, 100]);
    await_running(&cluster, "b1", &[1, 2, 3, 4, 100, 101]);
}

#[test]
fn a_holder_that_starts_without_its_groups_does_not_count_as_serving() {
    let cluster = with_storage_nodes(&["a2"]);
    cluster.run("kv rebalance --yes").expect(0);
    cluster.kill("a2");
    let file = Path::new(cluster.dir()).join("cluster.toml");
    let text = std::fs::read_to_string(&file).expect("the file");
    let kept: Vec<&str> = text.lines().filter(|line| !line.starts_with("groups = ")).collect();
    std::fs::write(&file, kept.join("\n")).expect("written");
    let _a2 = Background::start(&mut cluster.serve("a2"));
    eventually("status names the cause", || {
        cluster.run("status -o json").out.contains("it should hold data 2, queue 1").then_some(())
    });
    assert_eq!(cluster.ask(("a2", "admin"), "GET /v1/health", &[], "").json().0, 503);
}

#[test]
fn a_storage_node_that_joins_a_running_event_needs_nothing_of_its_build() {
    let mut cluster = DevCluster::up_without_payouts();
    let build = begin_event(&cluster);
    cluster.add_node("b2 --storage");
    assert!(!cluster.run("doctor -o json").out.contains("not pushed"));
    let pushed = cluster.types("deploy push --build BUILD", &build).expect(0);
    assert!(!pushed.err.contains("b2"), "{}", pushed.err);
}

fn publish_command(folder: &Path) -> String {
    std::fs::write(folder.join("card.png"), "a red envelope").expect("written");
    format!("resource publish {} --version 1", path(folder))
}

#[test]
fn a_new_node_that_only_stores_lacks_no_resources() {
    let mut cluster = with_storage_nodes(&[]);
    let folder = tempfile::tempdir().expect("tempdir");
    cluster.run(&publish_command(folder.path())).expect(0);
    cluster.add_node("a2 --storage");
    cluster.run("resource verify").says(0, &["a1 b1 c1"]);
}

#[test]
fn a_node_that_only_stores_counts_as_no_copy_of_resources() {
    let cluster = with_storage_nodes(&["a2"]);
    let folder = tempfile::tempdir().expect("tempdir");
    let published = cluster.json(&publish_command(folder.path()));
    assert_eq!(published["nodes"], json!(NODES));
}
