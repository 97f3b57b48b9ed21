//! What goes wrong quietly in an event, how an operator learns of it, and how he mends it.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use kvsvr::api::Kv;
use tests::{Background, DevCluster, eventually, run, within};
use ticket::control::CLAIM_PREFIX;
use world::net::{Net, TcpNet};

#[test]
fn a_refund_waits_for_a_dead_letter_until_it_is_delivered_again_and_paid() {
    // Without TLS anybody may damage a claim.
    let cluster = DevCluster::plain();
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    let token = cluster.user(1);
    let ticket = cluster.ticket("a1", &token);
    cluster.run("pause --yes --event gala").expect(0);

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let described = Cluster::load(&Path::new(cluster.dir()).join("cluster.toml")).expect("a cluster");
    let net: Arc<dyn Net> = Arc::new(TcpNet);
    let kv = runtime.block_on(async { clients::kv(&described, &net, None) });
    let claim = runtime.block_on(kv.range(CLAIM_PREFIX.as_bytes())).expect("claims").pairs.remove(0);
    runtime.block_on(kv.put(&claim.key, b"rot")).expect("damaged");
    let opened = eventually("it is opened", || {
        let (status, opened) = cluster.open("b1", &token, &ticket);
        (status == 200).then_some(opened)
    });
    let dead = within(Duration::from_secs(60), "its opening cannot be settled", || {
        cluster.json("queue peek --dead")["messages"].get(0).cloned()
    });
    assert_eq!(dead["packet"], opened["packet_id"]);
    runtime.block_on(kv.put(&claim.key, &claim.value)).expect("mended");

    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    cluster.types("refund run --build BUILD --yes", &build).says(7, &["1 dead", "hongbao queue redrive"]);
    cluster.run("queue redrive").says(0, &["1 dead letters"]);
    within(Duration::from_secs(40), "the rest goes back", || {
        cluster.types("reconcile run --credit --build BUILD", &build);
        (cluster.types("refund run --yes --build BUILD", &build).code == 0).then_some(())
    });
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
    // `faketime` itself would stand between us and the node, which would outlive it.
    let library =
        run(Command::new("faketime").args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])).expect(0).out;
    let faked = [("LD_PRELOAD", library.trim()), ("FAKETIME", "+1h"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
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
