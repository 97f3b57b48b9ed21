//! Quota and alarm NOSPACE: the same script with etcd's command line against us and against etcd.

use tests::DevCluster;
use tests::etcd::{Etcd, ScriptRunner, compare};

/// What both may hold. etcd's smallest database takes some of it.
const QUOTA_BYTES: &str = "4194304";

/// Fills the quota and frees it again. Returns how many puts of 500,000 bytes there was room for.
fn script(runner: &mut ScriptRunner<'_>) -> usize {
    let large = "v".repeat(500_000);
    let mut puts = 0;
    // The same key again and again: history takes the room.
    let full = loop {
        let ran = runner.run("put k", &large);
        if ran.code != 0 {
            break ran;
        }
        puts += 1;
        assert!(puts < 20, "the quota is never exceeded");
    };
    assert!(full.err.contains("mvcc: database space exceeded"), "{}", full.err);
    let alarm = runner.run("alarm list", "").expect(0).out;
    assert!(alarm.trim_end().ends_with("alarm:NOSPACE"), "{alarm}");
    runner.step("put small", "v");
    runner.step("lease grant 60", "");
    runner.step("get k --keys-only", "");
    // Nothing was freed yet: disarmed, it is raised again.
    runner.run("alarm disarm", "").expect(0);
    runner.step("put k", &large);
    runner.step("del k", "");
    let revision = runner.run("get k -w json", "").expect(0).json()["header"]["revision"].to_string();
    runner.run(&format!("compact {revision} --physical"), "").expect(0);
    // Once at each zone.
    for _ in 0..3 {
        runner.run("defrag", "").expect(0);
    }
    runner.step("put still", "v");
    runner.run("alarm disarm", "").expect(0);
    runner.step("alarm list", "");
    runner.step("put k", &large);
    runner.step("alarm list", "");
    puts
}

#[test]
fn a_full_quota_is_told_lived_with_and_left_as_at_etcd() {
    let mut cluster = DevCluster::up();
    cluster.reconfigure("quota_bytes = 2147483648", &format!("quota_bytes = {QUOTA_BYTES}"));
    let etcd = Etcd::start(&["--quota-backend-bytes", QUOTA_BYTES]);
    let puts = compare(&cluster.endpoints(), &etcd, script);
    // How many etcd takes varies: it counts what it has committed a tenth of a second later.
    assert!((4..=9).contains(&puts), "full after {puts} puts of 500,000 bytes");
}
