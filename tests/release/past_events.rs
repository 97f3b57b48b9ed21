//! The past events of a release: `autumn` is refunded and archived, and `winter` is paid by a bank.

use std::fs;

use serde_json::{Value, json};
use tests::{hongbao, path};

use super::samples::{EXIT_REFUSED, OldCluster, Release, fen_of, list, opened_packets, text};

const RELEASES: [Release; 3] = [Release::V0_2, Release::V0_3, Release::V0_4];
/// The part of a refund that finance has booked as transferred, from 0.4.0 on.
pub const TRANSFERRED_FEN: u64 = 10_000;
/// The columns `listed` and `status` of an exported order, before and after the bank has paid it.
const NO_RESULT: &str = r#""new","""#;
const PAID: &str = r#""new","paid""#;

fn opened_in(release: Release, event: &str) -> Vec<Value> {
    let opened = opened_packets(&release.event()["past"][event]);
    assert!(!opened.is_empty(), "{event} has no winners");
    opened
}

fn states(cluster: &OldCluster) -> Value {
    let listed = cluster.json("eve", "event list");
    list(&listed["events"]).iter().map(|line| json!([line["event"], line["state"]])).collect()
}

#[test]
fn the_archive_is_verified_and_reconciled_without_a_cluster() {
    RELEASES.into_iter().for_each(check_archive);
}

fn check_archive(release: Release) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let build = release.unpack("autumn", dir.path());
    let archive = release.sample("autumn.hba");
    hongbao(&["event", "verify", path(&archive), "--key", path(&build.join("keys/sign.pub"))]).expect(0);
    let read = |command: &str, verb: &str| {
        hongbao(&[command, verb, "--build", path(&build), "--archive", path(&archive), "-o", "json"])
            .expect(0)
            .json()
    };
    let told_fen = fen_of(&opened_in(release, "autumn"));
    let report = read("reconcile", "run")["report"].take();
    assert_eq!(report["verdict"], "clean", "{report}");
    assert_eq!(report["totals"]["credited_fen"], told_fen);
    assert_eq!(read("refund", "show")["total"]["payouts"]["paid_fen"], told_fen);
    let has_cash_book = release >= Release::V0_4;
    assert_eq!(read("refund", "show")["may_lack_entries"] == true, !has_cash_book);

    let export = |verb: &str, out: &str| {
        let out = dir.path().join(out);
        let source = ["--build", path(&build), "--archive", path(&archive)];
        hongbao(&[&["export", verb, "--out", path(&out), "-o", "json"][..], &source].concat())
            .expect(0)
            .json()
    };
    let ledger = export("ledger", "ledger.csv");
    assert_eq!(ledger["totals_fen"]["paid"], told_fen);
    let statements = export("statement", "statements");
    let due =
        list(&statements["sponsors"]).iter().map(|statement| statement["due_fen"].as_u64().expect("fen"));
    let transferred_fen = if has_cash_book { TRANSFERRED_FEN } else { 0 };
    assert_eq!(ledger["totals_fen"]["funded"], told_fen + transferred_fen + due.sum::<u64>());
}

#[test]
fn the_exported_orders_bear_finances_signature() {
    for release in RELEASES {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let key = release.unpack("winter", dir.path()).join("keys/sign.pub");
        hongbao(&["payout", "verify", path(&release.sample("orders.csv")), "--key", path(&key)]).expect(0);
    }
}

/// Selects the back end of `winter`, which has no payers.
fn pay_by_file(settings: &mut toml::Table) {
    settings["payout"] = toml::Value::Table("backend = 'file'".parse().expect("TOML"));
    let nodes = settings["node"].as_array_mut().expect("nodes");
    for roles in nodes.iter_mut().filter_map(|node| node.get_mut("roles")) {
        roles.as_array_mut().expect("roles").retain(|role| role.as_str() != Some("payer"));
    }
}

/// Books an export as paid by the bank.
fn import_as_paid(cluster: &OldCluster, orders: &str) {
    fs::write(cluster.home().join("results.csv"), orders.replace(NO_RESULT, PAID)).expect("written");
    cluster.with_two("payout import results.csv --build winter --yes");
}

/// Opens the late ticket of `winter`, and ends the grace period. Returns all that its users were told.
fn open_late_ticket_and_close(cluster: &OldCluster) -> Vec<Value> {
    let mut told = opened_in(cluster.release, "winter");
    let user = &cluster.event["past"]["winter"]["users"]["late"];
    told.push(cluster.open("c1", user, &user["unopened"][0]));
    cluster.json("eve", "switch set settling on --yes");
    cluster.await_settled("winter", told.len());
    cluster.with_two("deploy close --build winter --grace 0 --yes");
    told
}

fn check_winter_totals(cluster: &OldCluster, credited_fen: u64, paid_fen: u64) {
    let total = cluster.json("ada", "refund show --build winter")["total"].take();
    assert_eq!(total["credited"]["fen"], credited_fen);
    assert_eq!(total["payouts"]["paid_fen"], paid_fen);
}

fn start(release: Release) -> OldCluster {
    let cluster = OldCluster::start_with(release, pay_by_file);
    assert_eq!(states(&cluster), json!([["gala", "open"], ["winter", "closed"], ["autumn", "refunded"]]));
    release.unpack("winter", cluster.home());
    cluster
}

fn delete_autumn(cluster: &OldCluster) {
    cluster.release.unpack("autumn", cluster.home());
    cluster.copy_sample("autumn.hba");
    // This compares the archive with the cluster, row by row.
    cluster.with_two("event delete --build autumn --archive autumn.hba --yes --accept balance --accept returns --reason old");
    assert_eq!(states(cluster), json!([["gala", "open"], ["winter", "refunded"], ["autumn", "deleted"]]));
}

#[test]
fn past_events_are_finished_with_the_releases_order_file_and_archive() {
    let cluster = start(Release::V0_2);
    let exported = opened_in(cluster.release, "winter");
    let orders = cluster.release.read("orders.csv");
    assert_eq!(orders.matches(NO_RESULT).count(), exported.len(), "{orders}");
    import_as_paid(&cluster, &orders);
    let told = open_late_ticket_and_close(&cluster);
    cluster.with_two("reconcile run --build winter --credit");
    cluster.with_two("refund run --build winter --yes");
    check_winter_totals(&cluster, fen_of(&told), fen_of(&exported));
    delete_autumn(&cluster);
}

/// Checks the two orders from 0.3.0 on: the bank paid both, and the money of one came back.
pub fn check_winter_is_corrected(cluster: &OldCluster) {
    for (part, state, sum) in [("numbered", "paid", "paid_fen"), ("named", "refused", "owed_fen")] {
        let user = &cluster.event["past"]["winter"]["users"][part];
        let line = format!("payout show {} --build winter", text(&user["id"]));
        let purse = cluster.json("eve", &line)["purses"][0].take();
        let [order] = list(&purse["orders"]) else { panic!("not one order: {purse}") };
        assert_eq!(order["state"], state, "{purse}");
        assert_eq!(purse[sum], fen_of(list(&user["opened"])), "{purse}");
    }
}

#[test]
fn a_half_used_agenda_of_0_3_0_allows_its_remaining_steps_and_not_the_used_one() {
    finish_winter_under_its_agenda(Release::V0_3);
}

#[test]
fn a_half_used_agenda_of_0_4_0_allows_its_remaining_steps_and_not_the_used_one() {
    finish_winter_under_its_agenda(Release::V0_4);
}

/// The agenda's steps are close, release and refund, and the release has taken the first.
fn finish_winter_under_its_agenda(release: Release) {
    let cluster = start(release);
    check_winter_is_corrected(&cluster);
    assert_eq!(cluster.state_of_request("half_used_agenda"), "in_use");
    let told_fen = fen_of(&open_late_ticket_and_close(&cluster));
    // The agenda's own close would now give users their grace period back.
    cluster.run("ada", "deploy close --build winter --grace 10h --yes").expect(EXIT_REFUSED);

    cluster.json("ada", "reconcile run --build winter --release");
    cluster.with_two("payout export --build winter --out rest.csv --yes");
    import_as_paid(&cluster, &fs::read_to_string(cluster.home().join("rest.csv")).expect("the export"));
    cluster.json("ada", "refund run --build winter --yes");
    check_winter_totals(&cluster, told_fen, told_fen);
    delete_autumn(&cluster);
    cluster.check_untouched("winter");
}
