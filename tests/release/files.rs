//! Build, report and snapshots of the release, read at today's date.

use std::fs;

use serde_json::Value;
use tests::{DevCluster, free_base_port, hongbao, path, within};

use super::samples::{PATIENCE, etcdctl, event, fen_of, opened_packets, sample, unpack, until_final};

/// Starts a new cluster from the snapshot of `kv` or `money`.
fn restore(kind: &str) -> DevCluster {
    let file = sample(&format!("{kind}.snapshot"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = free_base_port().to_string();
    hongbao(&[kind, "snapshot", "restore", path(&file), "--dir", path(dir.path()), "--base-port", &port])
        .expect(0);
    DevCluster::up_in(dir, &[])
}

fn check_keys(cluster: &DevCluster) {
    for endpoint in cluster.endpoints() {
        assert_eq!(etcdctl(&endpoint, "get a z"), "greeting\nsecond\nleased\nhere\n");
        assert_eq!(etcdctl(&endpoint, "get greeting --rev=2"), "greeting\nfirst\n");
    }
    let leases = etcdctl(&cluster.endpoint("a1"), "lease list");
    assert!(leases.contains("found 1 leases"), "{leases}");
}

#[test]
fn every_record_of_the_build_verifies() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let build = unpack("build", dir.path());
    hongbao(&["plan", "verify", path(&build), "--full"]).says(0, &["600", "1,778.00"]);
}

#[test]
fn the_signed_report_verifies_until_it_is_altered() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let key = unpack("build", dir.path()).join("keys/sign.pub");
    let verify = |report: &str| hongbao(&["report", "verify", report, "--key", path(&key), "-o", "json"]);
    let signed = fs::read_to_string(sample("report.json")).expect("readable");
    let expected: Value = serde_json::from_str(&signed).expect("JSON");
    assert_eq!(verify(path(&sample("report.json"))).expect(0).json()["totals"], expected["totals"]);

    let altered = dir.path().join("report.json");
    fs::write(&altered, signed.replace("Aurora", "Borora")).expect("written");
    fs::copy(sample("report.json.sig"), dir.path().join("report.json.sig")).expect("copied");
    verify(path(&altered)).expect(8);
}

#[test]
fn the_kv_snapshot_restores_keys_with_their_history_and_leases() {
    check_keys(&restore("kv"));
}

#[test]
fn the_money_snapshot_restores_an_event_that_ends_with_books_that_agree() {
    let cluster = restore("money");
    let home = tempfile::tempdir().expect("a temporary directory");
    let build = unpack("build", home.path());
    let told = opened_packets(&event());
    let done = |line: &str| {
        let attempt = || cluster.types(&format!("{line} -o json"), &build);
        until_final(line, attempt).expect(0).json()
    };
    check_keys(&cluster);
    done("deploy keys --build BUILD");
    done("deploy push --build BUILD");
    done("switch set settling on --yes");
    done("deploy close --grace 0 --yes --event gala");
    within(PATIENCE, "the queue is settled and all is credited", || {
        // The journals of issue end with the snapshot.
        let credit = "reconcile run --build BUILD --credit --accept incomplete --reason restored";
        (done(credit)["report"]["totals"]["credited"] == told.len()).then_some(())
    });
    let total = done("refund run --build BUILD --yes")["total"].take();
    let funded_fen = total["funded"]["fen"].as_u64().unwrap_or_else(|| panic!("no sum in {total}"));
    assert_eq!(total["credited"]["fen"], fen_of(&told));
    assert_eq!(total["refunded"]["fen"], funded_fen - fen_of(&told));
}
