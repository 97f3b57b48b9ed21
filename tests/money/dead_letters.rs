//! Dead letters: how an operator learns of them, and pays them or gives them up.

use std::time::Duration;

use tests::clients::make_dead_letter;
use tests::{DevCluster, within};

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
        make_dead_letter(&cluster);
        assert_eq!(cluster.json("queue peek --dead")["messages"][0]["packet"], opened["packet_id"]);
        opened["packet_id"].as_str().expect("an id").to_owned()
    };
    let lost = kill(&users[0]);
    cluster.run("queue purge --reason rot").says(2, &["for 1 packets"]);
    cluster.run("queue purge --reason rot --yes --dry-run").says(0, &["would purge 1 dead"]);
    cluster.run("queue purge --reason rot --yes").says(0, &["1 dead letters are purged"]);
    cluster.run("queue purge --reason rot --yes").says(0, &["0 dead letters"]);
    cluster.run("audit search purge rot").says(0, &["dead -> written off"]);
    cluster.run("audit search purge partition").says(0, &["dead -> purged"]);
    cluster.run("user show 1").says(0, &[&lost, "purged"]);
    kill(&users[1]);

    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    cluster.types("refund run --build BUILD --yes", &build).says(7, &["1 dead", "hongbao queue redrive"]);
    cluster.run("queue redrive --dry-run").says(0, &["would deliver 1 dead"]);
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
