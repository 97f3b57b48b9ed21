//! Real nodes recognise a half-alive zone, and every screen offers the failover that takes it out.

use serde_json::Value;
use tests::zones::{self, Zones};
use tests::{DevCluster, eventually, operate};

const FAILOVER: &str = "hongbao zone failover b --force --reason 'zone b is half alive'";

fn links(cluster: &DevCluster, node: &str) -> Value {
    cluster.ask((node, "admin"), "GET /v1/status", &[], "").json().1["activity"]["links"].clone()
}

/// Waits until the other zones both report this of their links to zone b.
fn await_links(cluster: &DevCluster, what: &str, is_so: impl Fn(&Value) -> bool) {
    eventually(what, || ["a1", "c1"].into_iter().all(|node| is_so(&links(cluster, node)["b"])).then_some(()));
}

#[test]
fn a_zone_that_keeps_stopping_is_offered_for_failover_and_not_for_restore() {
    let cluster = DevCluster::up_without_payouts();
    for _ in 0..3 {
        // A zone that has never answered is silent for as long as it has called.
        await_links(&cluster, "b answers", |link| {
            let silent_ms = link["silent_ms"].as_u64();
            silent_ms.is_some_and(|ms| ms < 1_000) && silent_ms < link["calling_ms"].as_u64()
        });
        cluster.signal("b1", "STOP");
        await_links(&cluster, "b is silent", |link| link["silent_ms"].as_u64() > Some(3_000));
        cluster.signal("b1", "CONT");
    }
    for screen in ["status", "zone list", "doctor"] {
        eventually(screen, || {
            let shown = cluster.run(screen).out;
            println!("{shown}{}", links(&cluster, "a1"));
            shown.contains(FAILOVER).then_some(())
        });
    }
    eventually("a metric says so", || {
        let pages =
            tests::NODES.map(|node| cluster.ask((node, "admin"), "GET /metrics", &[], "").body).concat();
        pages.contains("hongbao_zone_half_alive{of=\"b\",symptom=\"flapping\"} 1").then_some(())
    });

    cluster.run("zone failover b --force --yes").expect(0);
    let is_out_and_half_alive = |status: &Value| {
        tests::report_of(status, "b1")["failed_over"] == true && status["zones"]["b"]["symptom"].is_string()
    };
    let status = cluster.status_when("status recalls the failover", is_out_and_half_alive).out;
    assert!(status.contains("Zone b is failed over, and is half alive."), "{status}");
    assert!(!status.contains("hongbao zone"), "{status}");
}

#[test]
#[ignore = "long: network namespaces"]
fn a_zone_that_calls_the_others_and_cannot_be_called_is_offered_for_failover() {
    if !zones::inside("a_zone_that_calls_the_others_and_cannot_be_called_is_offered_for_failover") {
        return;
    }
    let mut zones = Zones::up(None);
    eventually("all zones serve", || (operate(zones.dir(), "status").code == 0).then_some(()));
    zones.refuse_calls(1);
    for screen in ["status", "zone list"] {
        let shown = eventually(screen, || {
            Some(operate(zones.dir(), screen).out).filter(|out| out.contains(FAILOVER))
        });
        assert!(shown.contains("it reaches the other zones, but they do not reach it"), "{shown}");
    }
    operate(zones.dir(), "zone failover b --force --yes").expect(0);
}
