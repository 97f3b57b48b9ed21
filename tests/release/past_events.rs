//! The past events of release 0.2.0: `autumn` is refunded and archived, and `winter` has orders at the bank.

use std::fs;

use serde_json::{Value, json};
use tests::{hongbao, path};

use super::samples::{OldCluster, Release, fen_of, list, opened_packets};

const RELEASE: Release = Release::V0_2;
/// The columns `listed` and `status` of an exported order, before and after the bank has paid it.
const NO_RESULT: &str = r#""new","""#;
const PAID: &str = r#""new","paid""#;

fn opened_in(event: &str) -> Vec<Value> {
    let opened = opened_packets(&RELEASE.event()["past"][event]);
    assert!(!opened.is_empty(), "{event} has no winners");
    opened
}

fn states(cluster: &OldCluster) -> Value {
    let listed = cluster.json("eve", "event list");
    list(&listed["events"]).iter().map(|line| json!([line["event"], line["state"]])).collect()
}

#[test]
fn the_archive_is_verified_and_reconciled_without_a_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let build = RELEASE.unpack("autumn", dir.path());
    let archive = RELEASE.sample("autumn.hba");
    hongbao(&["event", "verify", path(&archive), "--key", path(&build.join("keys/sign.pub"))]).expect(0);
    let read = |command: &str, verb: &str| {
        hongbao(&[command, verb, "--build", path(&build), "--archive", path(&archive), "-o", "json"])
            .expect(0)
            .json()
    };
    let told_fen = fen_of(&opened_in("autumn"));
    let report = read("reconcile", "run")["report"].take();
    assert_eq!(report["verdict"], "clean", "{report}");
    assert_eq!(report["totals"]["credited_fen"], told_fen);
    assert_eq!(read("refund", "show")["total"]["payouts"]["paid_fen"], told_fen);
}

#[test]
fn the_exported_orders_bear_finances_signature() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let key = RELEASE.unpack("winter", dir.path()).join("keys/sign.pub");
    hongbao(&["payout", "verify", path(&RELEASE.sample("orders.csv")), "--key", path(&key)]).expect(0);
}

/// Selects the back end of `winter`, which has no payers.
fn pay_by_file(settings: &mut toml::Table) {
    settings["payout"] = toml::Value::Table("backend = 'file'".parse().expect("TOML"));
    let nodes = settings["node"].as_array_mut().expect("nodes");
    for roles in nodes.iter_mut().filter_map(|node| node.get_mut("roles")) {
        roles.as_array_mut().expect("roles").retain(|role| role.as_str() != Some("payer"));
    }
}

/// Books the bank's results, opens a late ticket, and refunds the rest.
fn finish_winter(cluster: &OldCluster) {
    RELEASE.unpack("winter", cluster.home());
    let mut told = opened_in("winter");
    let exported_fen = fen_of(&told);
    let orders = RELEASE.read("orders.csv");
    assert_eq!(orders.matches(NO_RESULT).count(), told.len(), "{orders}");
    fs::write(cluster.home().join("results.csv"), orders.replace(NO_RESULT, PAID)).expect("written");
    cluster.with_two("payout import results.csv --build winter --yes");

    let user = &cluster.event["past"]["winter"]["users"]["late"];
    told.push(cluster.open("c1", user, &user["unopened"][0]));
    cluster.json("eve", "switch set settling on --yes");
    cluster.await_settled("winter", told.len());
    cluster.with_two("deploy close --build winter --grace 0 --yes");
    cluster.with_two("reconcile run --build winter --credit");
    cluster.with_two("refund run --build winter --yes");
    let total = cluster.json("ada", "refund show --build winter")["total"].take();
    assert_eq!(total["credited"]["fen"], fen_of(&told));
    assert_eq!(total["payouts"]["paid_fen"], exported_fen);
}

#[test]
fn past_events_are_finished_with_the_releases_order_file_and_archive() {
    let cluster = OldCluster::start_with(RELEASE, pay_by_file);
    assert_eq!(states(&cluster), json!([["gala", "open"], ["winter", "closed"], ["autumn", "refunded"]]));
    finish_winter(&cluster);

    RELEASE.unpack("autumn", cluster.home());
    cluster.copy_sample("autumn.hba");
    // This compares the archive with the cluster, row by row.
    cluster.with_two("event delete --build autumn --archive autumn.hba --yes");
    assert_eq!(states(&cluster), json!([["gala", "open"], ["winter", "refunded"], ["autumn", "deleted"]]));
}
