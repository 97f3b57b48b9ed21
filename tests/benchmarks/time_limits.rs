//! Benchmarks of how long operators and writers wait, on real processes and real time. `make bench` runs them, one at a time.
//!
//! Not here: what the commands do (`lifecycle`, `failover`, `resources`), and benchmarks that share a scenario with a
//! test, which stand beside it.

use std::time::Duration;

use tests::{DevCluster, NODES, bearer, eventually, path};
use tokio::time::Instant;

use super::figures::{failover, number};

/// An operator who waits longer for a failover begins to doubt the command.
const FAILOVER_WITHIN: Duration = Duration::from_secs(3);
const COMMAND_WITHIN: Duration = Duration::from_secs(5);
const IN_FORCE_WITHIN: Duration = Duration::from_secs(1);
/// Longest pause in writes after the loss of a zone.
const WRITABLE_AGAIN_MS_MAX: u64 = 3_000;
/// Longest median of that pause, when each sync of the other zones takes 200 ms.
const WRITABLE_ON_SLOW_DISKS_MS_MAX: u64 = 5_000;
/// Longest time that a drain may hold a put up: one transfer, which waits for no election.
const DRAIN_WAIT_MS_MAX: u64 = 1_000;

fn timed<T>(limit: Duration, what: &str, act: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let done = act();
    let took = began.elapsed();
    println!("{what}: {took:?}");
    assert!(took < limit, "{what} took {took:?}");
    done
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_stalled_zone_is_failed_over_within_three_seconds() {
    for zone in ["a", "b", "c"] {
        let cluster = DevCluster::up();
        let node = format!("{zone}1");
        let run = |line: &str| timed(FAILOVER_WITHIN, line, || cluster.run(line));
        cluster.signal(&node, "STOP");
        run(&format!("zone failover {zone} --yes")).expect(0);
        run("zone list").expect(0);
        cluster.signal(&node, "CONT");
        cluster.run("dev down").expect(0);
        run("zone failover b --dry-run").expect(6);
    }
}

#[test]
#[ignore = "bench: real time"]
fn bench_no_command_waits_five_seconds_for_a_dead_or_stalled_zone() {
    for (node, signal) in [("a1", "KILL"), ("a1", "STOP"), ("b1", "STOP")] {
        let cluster = DevCluster::up();
        let build = cluster.build("gala", &[]);
        let files = tempfile::tempdir().expect("tempdir");
        std::fs::write(files.path().join("card.txt"), "a red envelope").expect("written");
        cluster.signal(node, signal);
        for line in [
            "deploy keys --build BUILD",
            "deploy push --build BUILD",
            "deploy status --build BUILD",
            "deploy activate --build BUILD --start-in 0 --slot 600 --yes",
            "deploy status",
            "key list",
            "token issue --user 7",
            "switch list",
            "slot list",
            "key revoke 1 --yes",
            "key activate 1 --yes",
            "quota 1000 --zone c --yes",
            "pause --yes --event gala",
            "resume --yes --event gala",
            &format!("resource publish {} --version 1", path(files.path())),
        ] {
            timed(COMMAND_WITHIN, line, || cluster.types(line, &build)).expect(0);
        }
        if signal == "STOP" {
            cluster.signal(node, "CONT");
        }
    }
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_rule_is_in_force_everywhere_within_a_second() {
    let cluster = DevCluster::up();
    cluster.begin(&cluster.build("gala", &[]), 600);
    let token = cluster.user(7);
    cluster.run("degrade set L4 --ttl 10m --reason crowd --yes").expect(0);
    timed(IN_FORCE_WITHIN, "all nodes refuse shakes", || {
        for node in NODES {
            let is_refused = || cluster.shake(node, &token)["error"]["code"] == "overloaded";
            eventually(node, || is_refused().then_some(()));
        }
    });
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_rollout_is_in_force_everywhere_within_a_second() {
    let cluster = DevCluster::up();
    let files = tempfile::tempdir().expect("tempdir");
    std::fs::write(files.path().join("card.txt"), "a red envelope").expect("written");
    let session = bearer(&cluster.user(7));
    cluster.run(&format!("resource publish {} --version 7", path(files.path()))).expect(0);
    cluster.run("resource rollout 7 --percent 100 --spread 0").expect(0);
    timed(IN_FORCE_WITHIN, "all nodes offer the version", || {
        for node in NODES {
            let ask = || cluster.ask((node, "edge"), "GET /v1/resources/manifest", &[&session], "");
            eventually(node, || (ask().status == 200).then_some(()));
        }
    });
}

#[test]
#[ignore = "bench: real time"]
fn bench_all_groups_are_writable_within_three_seconds_of_a_kill() {
    let figures = failover("--kills 5");
    println!("{figures}");
    assert!(number(&figures, "/all_groups/max_ms") < WRITABLE_AGAIN_MS_MAX);
}

#[test]
#[ignore = "bench: real time"]
fn bench_slow_survivors_are_writable_within_five_seconds_of_a_kill() {
    let figures = failover("--kills 5 --sync-delay-ms 200");
    println!("{figures}");
    assert!(number(&figures, "/all_groups/p50_ms") < WRITABLE_ON_SLOW_DISKS_MS_MAX);
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_drain_holds_no_put_up_for_a_second() {
    let figures = DevCluster::up().json("bench drain --drains 3");
    println!("{figures}");
    assert_eq!(figures["errors"], 0);
    assert!(number(&figures, "/max_ms") < DRAIN_WAIT_MS_MAX);
}
