//! The cluster of 0.4.0 that has a backup store: today's program goes on with it, or restores it from the store alone.
//!
//! Its event `summer` is refunded. The store's last snapshot has only the first winner of the running `gala`.

use std::fs;

use serde_json::{Value, json};
use tests::{hongbao, path, within};

use super::past_events::TRANSFERRED_FEN;
use super::payouts::{FINISH, Told, check_balances, payouts, told_in, total_fen};
use super::running::check_campaign;
use super::samples::{ADMIN, OldCluster, PATIENCE, RECONCILE, Release, fen_of, list, text};

const RELEASE: Release = Release::V0_4WithStore;
/// The budget of each event.
const BUDGET_FEN: u64 = 177_800;
/// The part of a deposit for `summer` that never arrived.
const TAKEN_BACK_FEN: u64 = 5_000;
/// The users who are held, and the reasons. The second hold lasts beyond the event.
const HOLDS: [(&str, &str); 2] = [("held", "review"), ("banned", "fraud")];

fn won_fen(user: &Value) -> u64 {
    fen_of(list(&user["opened"]))
}

/// Checks the answer of `refund show` about `summer`, with its cash book.
fn check_summer_refund(shown: &Value) {
    let told_fen = total_fen(&told_in(&RELEASE.event()["past"]["summer"]));
    let total = &shown["total"];
    assert_eq!(total["credited"]["fen"], told_fen, "{shown}");
    assert_eq!(total["payouts"]["paid_fen"], told_fen, "{shown}");
    let sum = |figure: &str| -> u64 {
        list(&shown["sponsors"]).iter().map(|sponsor| sponsor[figure].as_u64().expect("fen")).sum()
    };
    assert_eq!(sum("transferred_fen"), TRANSFERRED_FEN, "{shown}");
    assert_eq!(sum("taken_back_fen"), TAKEN_BACK_FEN, "{shown}");
    assert_eq!(sum("due_fen"), BUDGET_FEN - told_fen - TRANSFERRED_FEN - TAKEN_BACK_FEN, "{shown}");
}

/// Checks that the wallet took `summer` over from the bank, and paid what the bank had returned.
fn check_summer(cluster: &OldCluster, build: &str) {
    check_summer_refund(&cluster.json("ada", &format!("refund show --build {build}")));
    let purse = cluster.json("eve", &format!("payout show summer-guest --build {build}"))["purses"][0].take();
    let orders: Value = list(&purse["orders"]).iter().map(|it| json!([it["by_file"], it["state"]])).collect();
    assert_eq!(orders, json!([[true, "refused"], [false, "paid"]]), "{purse}");
}

/// Checks the two holds, and waits until everybody else is paid.
fn check_holds(cluster: &OldCluster) {
    let mut payable_fen = total_fen(&told_in(&cluster.event));
    for (user, reason) in HOLDS {
        let purse = cluster.json("eve", &format!("payout show {user} --build build"))["purses"][0].take();
        assert_eq!(purse["hold"]["reason"], reason, "{purse}");
        assert_eq!(purse["owed_fen"], won_fen(cluster.user(user)), "{purse}");
        payable_fen -= won_fen(cluster.user(user));
    }
    within(PATIENCE, "all is paid", || (payouts(cluster)["paid_fen"] == payable_fen).then_some(()));
}

/// Opens the ticket that the release has left, and waits until the treasury has had it paid, under the approval of
/// the launch. Returns all that users were told.
fn open_last_ticket(cluster: &OldCluster) -> Told {
    let paid_fen = payouts(cluster)["paid_fen"].as_u64().expect("fen");
    let user = cluster.user("unopened");
    let opened = vec![cluster.open("c1", user, &user["unopened"][0])];
    within(PATIENCE, "the treasury pays", || {
        (payouts(cluster)["paid_fen"] == paid_fen + fen_of(&opened)).then_some(())
    });
    let mut told = told_in(&cluster.event);
    told.insert(text(&user["id"]).to_owned(), opened);
    told
}

fn lift_holds(cluster: &OldCluster) {
    cluster.json("ada", "payout unhold held banned --build build --reason appeal --yes");
}

/// Checks that the books of the finished `gala` agree with what users were told.
fn check_books(cluster: &OldCluster, told: &Told) {
    let told_fen = total_fen(told);
    let report = cluster.json("ada", RECONCILE)["report"].take();
    assert_eq!(report["verdict"], "clean", "{report}");
    assert_eq!(report["totals"]["credited_fen"], told_fen);
    assert_eq!(report["totals"]["refunded_fen"], BUDGET_FEN - told_fen);
    assert_eq!(payouts(cluster)["paid_fen"], told_fen);
}

#[test]
fn the_store_lists_its_snapshots_and_events() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = RELEASE.unpack("cluster", dir.path());
    let store = cluster.join("backup");
    let key = cluster.join("recovery.key");
    let line = ["backup", "list", "--from", path(&store), "--recovery-key", path(&key), "-o", "json"];
    let listed = hongbao(&line).expect(0).json();
    let snapshots: Value = list(&listed["snapshots"]).iter().map(|it| it["events"].clone()).collect();
    assert_eq!(snapshots, json!([2, 2, 1]), "{listed}");
    let mut editions: Vec<(&str, Option<u64>)> =
        list(&listed["builds"]).iter().map(|it| (text(&it["event"]), it["editions"].as_u64())).collect();
    editions.sort_unstable();
    assert_eq!(editions, [("gala", Some(1)), ("summer", Some(2))], "{listed}");
}

#[test]
fn the_archive_has_the_cash_book() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let build = RELEASE.unpack("summer", dir.path());
    let archive = RELEASE.sample("summer.hba");
    let line = ["refund", "show", "--build", path(&build), "--archive", path(&archive), "-o", "json"];
    check_summer_refund(&hongbao(&line).expect(0).json());
}

#[test]
fn the_treasury_goes_on_paying_and_the_event_ends_under_its_waiting_agenda() {
    let cluster = OldCluster::start_on_its_own_ports(RELEASE);
    RELEASE.unpack("summer", cluster.home());
    check_campaign(&cluster);
    check_summer(&cluster, "summer");
    check_holds(&cluster);
    let mut told = open_last_ticket(&cluster);
    lift_holds(&cluster);
    cluster.json("bob", &format!("approve {} --yes", cluster.request("waiting_agenda")));
    assert_eq!(cluster.json("ada", FINISH)["finished"], true);
    check_books(&cluster, &told);
    let guest = &cluster.event["past"]["summer"]["users"]["named"];
    told.insert(text(&guest["id"]).to_owned(), list(&guest["opened"]).to_vec());
    check_balances(&cluster, &told);
}

/// Loses all but the store, the recovery key and the people's tokens, and starts a cluster from them.
/// Returns the account of `gala`.
fn lose_and_restore(cluster: &mut OldCluster) -> Value {
    let home = cluster.home().to_owned();
    for lost in ["build", "cluster/a1", "cluster/b1", "cluster/c1", "cluster/records", "cluster/secrets"] {
        fs::remove_dir_all(home.join(lost)).expect("deleted");
    }
    cluster.dir = "restored";
    let restore = "backup restore --from cluster/backup --recovery-key cluster/recovery.key --yes";
    let restored = cluster.json(ADMIN, restore);

    std::os::unix::fs::symlink("restored/builds/gala", home.join("build")).expect("linked");
    cluster.json(ADMIN, "dev up");
    let gala = list(&restored["events"]).iter().find(|it| it["event"] == "gala").expect("an event");
    gala["account"].clone()
}

#[test]
fn a_restore_from_the_store_brings_back_later_releases_and_holds_and_the_event_ends_with_books_that_agree() {
    let mut cluster = OldCluster::unpack_on_its_own_ports(RELEASE);
    let account = lose_and_restore(&mut cluster);
    let later_fen = total_fen(&told_in(&cluster.event)) - won_fen(cluster.user("paid"));
    assert_eq!(account["released"]["fen"], later_fen, "{account}");
    let lost: Vec<&str> = list(&account["lost"]).iter().map(|win| text(&win["user_id"])).collect();
    assert_eq!(lost, ["unopened"], "{account}");

    check_campaign(&cluster);
    check_summer(&cluster, "restored/builds/summer");
    assert_eq!(payouts(&cluster)["paid_fen"], won_fen(cluster.user("paid")));
    cluster.with_two("payout resume --build build --yes");
    check_holds(&cluster);
    let mut told = open_last_ticket(&cluster);
    lift_holds(&cluster);
    cluster.check_restored();
    assert_eq!(cluster.with_two(FINISH)["finished"], true);
    check_books(&cluster, &told);
    // A dev cluster's wallet is lost with it, so the new one gets only the payments that the snapshot lacks.
    told.remove("paid");
    check_balances(&cluster, &told);
}
