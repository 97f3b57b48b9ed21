//! `hongbao zone drain` moves all leaders out of a zone before maintenance, and users notice nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tests::clients::{certified_client, write_until};
use tests::{DevCluster, NODES, eventually};

const WRITERS_PER_ZONE: usize = 4;

/// The leader of each group, as b1 sees it.
fn leaders(cluster: &DevCluster) -> BTreeMap<String, String> {
    let status = cluster.run("status -o json").json();
    let nodes = status["nodes"].as_array().expect("nodes");
    let of_b1 = nodes.iter().find(|node| node["node"] == "b1").expect("b1");
    // A node that does not answer reports nothing.
    let groups = of_b1["report"]["groups"].as_array().into_iter().flatten();
    let text = |field: &Value| field.as_str().unwrap_or("nobody").to_owned();
    groups.map(|group| (text(&group["name"]), text(&group["leader"]))).collect()
}

fn led_by(cluster: &DevCluster, node: &str) -> usize {
    leaders(cluster).values().filter(|leader| *leader == node).count()
}

/// Drains zone a while clients write. Returns the answer of the command.
async fn drain_under_load(cluster: &DevCluster) -> Value {
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for node in NODES.iter().cycle().take(3 * WRITERS_PER_ZONE) {
        writers.push(tokio::spawn(write_until(certified_client(cluster, node).await, Arc::clone(&stop))));
    }
    let drained = tokio::task::block_in_place(|| {
        std::thread::sleep(Duration::from_secs(1));
        let drained = cluster.run("zone drain a -o json");
        std::thread::sleep(Duration::from_secs(1));
        drained
    });
    stop.store(true, Ordering::SeqCst);
    for writer in writers {
        let (puts, longest) = writer.await.expect("no put fails");
        println!("{puts} puts, the longest took {longest:?}");
        assert_ne!(puts, 0);
    }
    drained.expect(0).json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_zone_leads_nothing_no_request_fails_and_undrained_it_leads_again() {
    let cluster = DevCluster::up();
    eventually("a1 leads the control group", || leaders(&cluster).remove("control").filter(|it| it == "a1"));
    let drained = drain_under_load(&cluster).await;
    assert_eq!(drained["left"], Value::Array(Vec::new()), "{drained}");
    assert!(drained["moved"].to_string().contains("control"), "{drained}");
    assert_eq!(led_by(&cluster, "a1"), 0, "{:?}", leaders(&cluster));
    let zones = cluster.json("zone list");
    let of_a = zones["zones"].as_array().expect("zones").iter().find(|zone| zone["zone"] == "a");
    assert_eq!(of_a.expect("zone a")["drained"], true, "{zones}");
    assert!(cluster.run("status").out.contains("`hongbao zone undrain a"));
    // One zone at a time.
    cluster.run("zone drain b").says(7, &["a1 is already drained"]);
    assert_eq!(cluster.etcdctl("a1", "put through-a1 v").expect(0).out, "OK\n");

    cluster.run("zone undrain a").expect(0);
    eventually("zone a leads what it is home of", || (led_by(&cluster, "a1") > 0).then_some(()));
}

#[test]
fn a_zone_is_drained_when_all_are_there_and_hands_over_what_it_is_elected_for_all_the_same() {
    let mut cluster = DevCluster::up();
    cluster.kill("c1");
    cluster.run("zone drain a").says(7, &["c1 (127.0.0.1:"]);
    cluster.run("zone drain d").expect(3);
    cluster.up_again();
    eventually("zone a is drained", || (cluster.run("zone drain a").code == 0).then_some(()));
    cluster.kill("b1");
    std::thread::sleep(Duration::from_secs(2));
    cluster.up_again();
    eventually("a1 leads nothing", || {
        let leaders = leaders(&cluster);
        let led = leaders.values().any(|leader| leader == "a1" || leader == "nobody");
        (!led && !leaders.is_empty()).then_some(())
    });
}
