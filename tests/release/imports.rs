//! A release's cluster had no backup store. The importer takes its build directories, or what is left after its loss,
//! into one.
//!
//! Invariant: each event ends with a wallet that has paid every winner once, to the fen (I15 and I16).

use std::fs;

use serde_json::Value;
use tests::{Background, Ran, eventually};

use super::files::check_keys;
use super::past_events::check_winter_is_corrected;
use super::payouts::{
    UNHOLD, check_holds, check_order, check_storage_nodes_hold_books, finish, payouts, told_in,
};
use super::samples::{
    ADMIN, CLOSE, EXIT_REFUSED, OldCluster, RECONCILE, Release, error_of, fen_of, list, opened_packets, text,
};

const EXIT_INVALID: i32 = 2;
const EXIT_CONFLICT: i32 = 4;
const EXIT_UNVERIFIED: i32 = 8;
const SETTLE: &str = "switch set settling on --yes";
/// It names no directory, because that would import it.
const CATCH_UP: &str = "money catch-up --event gala --yes";

fn check_refused(ran: Ran, reason: &str) {
    let error = error_of(&ran.expect(EXIT_REFUSED));
    assert_eq!(error["reason"], reason, "{error}");
}

/// Counts the holds that the log has, and the books lack.
fn missing_holds(cluster: &OldCluster) -> Value {
    cluster.json("ada", &format!("{CATCH_UP} --dry-run"))["holds"]["held"].take()
}

#[test]
fn the_snapshot_of_0_1_0_restores_an_event_that_ends_with_books_that_agree() {
    let mut cluster = OldCluster::unpack(Release::V0_1);
    cluster.import_and_restore(&["build"]).expect(0);
    let told = opened_packets(&cluster.event);
    check_keys(&cluster);
    cluster.json("eve", SETTLE);
    cluster.await_settled("build", told.len());
    cluster.with_two(CLOSE);
    eventually("all is credited", || {
        // The journals of issue end with the snapshot.
        let credit = format!("{RECONCILE} --credit --accept incomplete --reason restored");
        (cluster.with_two(&credit)["report"]["totals"]["credited"] == told.len()).then_some(())
    });
    cluster.check_restored();
    let total = cluster.with_two("refund run --build build --yes")["total"].take();
    let funded_fen = total["funded"]["fen"].as_u64().unwrap_or_else(|| panic!("no sum in {total}"));
    assert_eq!(total["credited"]["fen"], fen_of(&told));
    assert_eq!(total["refunded"]["fen"], funded_fen - fen_of(&told));
    cluster.check_untouched("build");
}

#[test]
fn the_snapshot_of_0_2_0_restores_an_open_order_and_nobody_is_paid_twice() {
    let mut cluster = OldCluster::unpack(Release::V0_2);
    // `winter` is not imported, which must not keep `gala` from being restored.
    let restored = cluster.import_and_restore(&["build"]).json();
    let winter = list(&restored["events"]).iter().find(|it| it["event"] == "winter").expect("an event");
    assert!(winter["failure"].is_string(), "{winter}");
    check_storage_nodes_hold_books(&cluster);
    check_order(&cluster, "paid_after_snapshot", "open");
    cluster.json("eve", SETTLE);
    finish(&cluster, told_in(&cluster.event));
    check_order(&cluster, "paid_after_snapshot", "paid");
}

#[test]
fn the_snapshot_and_logs_of_0_3_0_restore_all_events_and_nobody_is_paid_twice() {
    restore_all_events(Release::V0_3);
}

#[test]
fn the_snapshot_and_logs_of_0_4_0_restore_all_events_and_nobody_is_paid_twice() {
    restore_all_events(Release::V0_4);
}

fn restore_all_events(release: Release) {
    let mut cluster = OldCluster::unpack_on_its_own_ports(release);
    for past in ["autumn", "winter"] {
        release.unpack(past, cluster.home());
    }
    cluster.import_and_restore(&["build", "winter", "autumn"]).expect(0);

    // Only the log has the bank's payments, and their correction.
    check_winter_is_corrected(&cluster);
    let paid = &cluster.event["past"]["winter"]["users"]["numbered"]["opened"];
    let total = cluster.json("ada", "refund show --build winter")["total"].take();
    assert_eq!(total["payouts"]["paid_fen"], fen_of(list(paid)), "{total}");

    cluster.json("eve", SETTLE);
    assert_eq!(missing_holds(&cluster), 0);
    check_holds(&cluster);
    cluster.json("ada", UNHOLD);
    // The wallet has paid one order after the snapshot, and must not pay it again.
    finish(&cluster, told_in(&cluster.event));
    check_order(&cluster, "paid_after_snapshot", "paid");
    for past in ["autumn", "winter"] {
        cluster.check_untouched(past);
    }
}

/// Restores 0.4.0 from a copy of its directory that has released nothing, and checks that no money moves.
fn restore_with_a_gap() -> OldCluster {
    let mut cluster = OldCluster::unpack(Release::V0_4);
    let laptop = cluster.home().join("laptop");
    fs::create_dir(&laptop).expect("created");
    fs::remove_dir_all(cluster.release.unpack("build", &laptop).join("payouts")).expect("deleted");
    check_refused(cluster.import_and_restore(&["laptop/build"]), "records_lost");

    cluster.json("eve", SETTLE);
    for line in ["reconcile run --release --event gala", "resume --event gala --yes"] {
        check_refused(cluster.run("ada", line), "behind");
    }
    check_refused(cluster.run("ada", CATCH_UP), "records_lost");
    check_order_is_open(&cluster);
    // The terms pin the wallet's address, and this test has given it another port.
    cluster.with_two("payout readdress --event gala --yes");
    cluster
}

/// Checks the order that the wallet paid after the snapshot, without naming the directory that has the log.
fn check_order_is_open(cluster: &OldCluster) {
    let user = text(&cluster.user("paid_after_snapshot")["id"]);
    let shown = cluster.json("eve", &format!("payout show {user} --build laptop/build"));
    assert_eq!(shown["purses"][0]["orders"][0]["state"], "open", "{shown}");
}

#[test]
fn a_missing_copy_is_refused_as_a_gap_and_its_import_lets_the_catch_up_finish() {
    let cluster = restore_with_a_gap();
    cluster.json(ADMIN, "backup save --build build");
    assert_eq!(missing_holds(&cluster), 1);
    cluster.with_two(CATCH_UP);
    assert_eq!(missing_holds(&cluster), 0);
    check_order(&cluster, "paid_after_snapshot", "paid");
    check_holds(&cluster);
    cluster.json("ada", UNHOLD);
    finish(&cluster, told_in(&cluster.event));
}

#[test]
#[ignore = "long: restores the same sample once more"]
fn two_treasurers_go_on_without_a_lost_copy_and_nobody_is_paid_twice() {
    let cluster = restore_with_a_gap();
    cluster.json(ADMIN, "dev wallet statement --out paid.csv");
    let account = cluster.with_two(&format!("{CATCH_UP} --statement paid.csv --accept-loss --reason stolen"));
    assert_ne!(account["unlogged_fen"], 0, "{account}");
    assert_eq!(
        account["paid_fen"],
        fen_of(list(&cluster.user("paid_after_snapshot")["opened"])),
        "{account}"
    );

    // The copy turns up after all.
    check_refused(cluster.run("ada", &format!("{RECONCILE} --release")), "behind");
    cluster.with_two(CATCH_UP);
    cluster.json("ada", UNHOLD);
    finish(&cluster, told_in(&cluster.event));
}

#[test]
fn a_snapshot_file_is_refused_if_it_is_altered_or_the_store_has_a_later_one() {
    let cluster = OldCluster::start(Release::V0_1);
    cluster.json(ADMIN, "backup save");
    cluster.json(ADMIN, "dev down");
    let snapshots = || cluster.json(ADMIN, "backup list")["snapshots"].take();
    let before = snapshots();
    let import = || cluster.attempt(ADMIN, "backup save --snapshot money.snapshot --build build --yes");
    cluster.copy_sample("money.snapshot");
    import().expect(EXIT_CONFLICT);

    let file = cluster.home().join("money.snapshot");
    let mut bytes = fs::read(&file).expect("readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).expect("written");
    import().expect(EXIT_UNVERIFIED);
    assert_eq!(snapshots(), before);
}

#[test]
fn a_cluster_without_a_store_serves_and_pays_and_releases_only_after_the_import() {
    let cluster = OldCluster::unpack_on_its_own_ports(Release::V0_4);
    let wallet = Background::start(&mut cluster.command(ADMIN, "dev wallet serve"));
    let nodes = ["a1", "b1", "c1", "a2", "b2"].map(|node| cluster.serve(node));
    eventually("the nodes answer", || (cluster.attempt("eve", SETTLE).code == 0).then_some(()));

    let mut told = told_in(&cluster.event);
    let user = cluster.user("lost_answer");
    told.insert(text(&user["id"]).to_owned(), vec![cluster.open("b1", user, &user["unopened"][0])]);
    let paid_fen = payouts(&cluster)["paid_fen"].as_u64().expect("fen");
    let owed_fen: u64 = ["blocked", "refused"].iter().map(|part| fen_of(&told[*part])).sum();
    cluster.with_two("payout resume --build build --yes");
    cluster.json("ada", "payout retry --all --build build --yes");
    eventually("what was released is paid", || {
        (payouts(&cluster)["paid_fen"] == paid_fen + owed_fen).then_some(())
    });

    let released_fen = payouts(&cluster)["released_fen"].take();
    cluster.run("ada", &format!("{RECONCILE} --release")).says(EXIT_INVALID, &["hongbao backup init"]);
    assert_eq!(payouts(&cluster)["released_fen"], released_fen);

    drop(nodes);
    drop(wallet);
    cluster.json(ADMIN, "backup init store");
    cluster.json(ADMIN, "dev up");
    cluster.json(ADMIN, "backup save --build build");
    cluster.json("ada", UNHOLD);
    finish(&cluster, told);
    // The store also has the releases from before it.
    let rehearsed = cluster.attempt(ADMIN, "backup rehearse --recovery-key cluster/recovery.key").json();
    let gala = list(&rehearsed["events"]).iter().find(|it| it["event"] == "gala").expect("an event");
    assert_eq!(gala["account"]["unlogged_fen"], 0, "{gala}");
}
