//! Silent failures during an event: how an operator learns of them, and fixes them.

use std::path::Path;
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use queue::api::{NackCause, Queue};
use tests::{Background, DevCluster, LIBFAKETIME, eventually, within};

/// Has the only opening that waits fail until it is a dead letter.
#[tokio::main(flavor = "current_thread")]
pub async fn bury(cluster: &DevCluster) {
    let described = Cluster::load(&Path::new(cluster.dir()).join("cluster.toml")).expect("a cluster");
    let settler = clients::queue(&described, &described.net_of("a1").expect("certificates"), None);
    let settler = settler.expect("addresses");
    let second = Duration::from_secs(1);
    while let Some(leased) = settler.lease(1, 60 * second, second).await.expect("it may").pop() {
        settler.nack(leased.receipt, Duration::ZERO, NackCause::Message, "rot").await.expect("it is held");
    }
}

#[test]
fn a_refund_waits_for_dead_letters_until_they_are_paid_or_given_up_and_no_report_hides_that() {
    let cluster = DevCluster::up();
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    cluster.run("switch set settling off --yes").expect(0);
    let users = [1, 2].map(|user| cluster.user(user)).map(|token| (cluster.ticket("a1", &token), token));
    // Every settler has heard of the switch by then.
    std::thread::sleep(Duration::from_secs(2));
    let kill = |(ticket, token): &(String, String)| {
        let (status, opened) = cluster.open("b1", token, ticket);
        assert_eq!(status, 200, "{opened}");
        bury(&cluster);
        assert_eq!(cluster.json("queue peek --dead")["messages"][0]["packet"], opened["packet_id"]);
        opened["packet_id"].as_str().expect("an id").to_owned()
    };
    let lost = kill(&users[0]);
    cluster.run("queue purge --reason rot").says(2, &["for 1 packets"]);
    cluster.run("queue purge --reason rot --yes").says(0, &["1 dead letters are purged"]);
    cluster.run("queue purge --reason rot --yes").says(0, &["0 dead letters"]);
    cluster.run("audit search purge rot").says(0, &["dead -> written off"]);
    cluster.run("audit search purge partition").says(0, &["dead -> purged"]);
    cluster.run("user show 1").says(0, &[&lost, "purged"]);
    kill(&users[1]);

    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    cluster.types("refund run --build BUILD --yes", &build).says(7, &["1 dead", "hongbao queue redrive"]);
    cluster.run("queue redrive").says(0, &["1 dead letters"]);
    within(Duration::from_secs(40), "the rest goes back", || {
        cluster.types("reconcile run --credit --accept purged --reason rot --build BUILD", &build);
        (cluster.types("refund run --yes --build BUILD", &build).code == 0).then_some(())
    });
    let report =
        cluster.types("reconcile run --build BUILD -o json", &build).expect(8).json()["report"].take();
    assert_eq!(report["totals"]["mismatches"], 1, "{report}");
    assert!(report["findings"][0]["packet"] == lost, "{report}");
    let shares = cluster.types("refund show --build BUILD -o json", &build).expect(0).json();
    assert_eq!(
        ["credited", "refunded"].map(|of| shares["total"][of]["packets"].as_u64()),
        [1, 2_999].map(Some)
    );
}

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
    let ticket = cluster.ticket("c1", &token);
    eventually("it is opened", || (cluster.open("c1", &token, &ticket).0 == 200).then_some(()));
}
