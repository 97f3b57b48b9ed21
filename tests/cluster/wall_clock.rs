//! A node whose wall clock is wrong is named, and the event goes on.

use std::time::Duration;

use tests::{Background, DevCluster, LIBFAKETIME, within};

#[test]
fn a_wall_clock_that_is_an_hour_ahead_is_named_and_changes_nothing() {
    let cluster = DevCluster::up();
    cluster.begin(&cluster.build("gala", &[]), 600);
    assert!(!cluster.run("status").expect(0).out.contains("wall clock"));
    cluster.kill("c1");
    let faked = [("LD_PRELOAD", LIBFAKETIME), ("FAKETIME", "+1h"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    let _c1 = Background::start(cluster.serve("c1").envs(faked));
    let status = within(Duration::from_secs(20), "status names the clock", || {
        Some(cluster.run("status")).filter(|ran| ran.code == 0 && ran.out.contains("c1: the wall clock is"))
    });
    assert_eq!(status.out.matches("wall clock").count(), 1, "{}", status.out);
    // By its own clock the slot is over.
    let token = cluster.user(1);
    cluster.win_and_open("c1", "c1", &token);
}
