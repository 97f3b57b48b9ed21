//! A release was stopped while it paid the winners of an amended event, and today's program pays the rest.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tests::{Background, NODES, TOO_LATE, within};

use super::samples::{
    ADMIN, CLOSE, EXIT_REFUSED, EXIT_UNAVAILABLE, OldCluster, PATIENCE, RECONCILE, Release, error_of, fen_of,
    list, opened_packets, text,
};

/// The original budget, and the amendment's deposit.
const BUDGET_FEN: u64 = 177_800 + 40_000;
const ADDED_SPONSOR: &str = "Cedar Tea";
/// The command whose agenda waits for its approval in the samples from 0.3.0 on.
pub const FINISH: &str = "event finish --build build --out closing --grace 0 --yes";
pub const UNHOLD: &str = "payout unhold held --build build --reason appeal --yes";
/// Time between `slot move` and the slot's start, which must not have passed when the command arrives.
const NOTICE: Duration = Duration::from_secs(2);

/// The answers to opens, by the user's id.
pub type Told = BTreeMap<String, Vec<Value>>;

pub fn told_in(event: &Value) -> Told {
    let users = event["users"].as_object().expect("users by their part in the samples");
    let told = users.values().map(|user| (text(&user["id"]).to_owned(), list(&user["opened"]).to_vec()));
    told.filter(|(_, opened)| !opened.is_empty()).collect()
}

pub fn payouts(cluster: &OldCluster) -> Value {
    cluster.json("eve", "payout status --build build")["builds"][0].take()
}

/// Checks that a user has one order, for what the user was told, in this state.
pub fn check_order(cluster: &OldCluster, part: &str, state: &str) {
    let user = cluster.user(part);
    let shown = cluster.json("eve", &format!("payout show {} --build build", text(&user["id"])));
    let [order] = list(&shown["purses"][0]["orders"]) else { panic!("not one order: {shown}") };
    assert_eq!(order["state"], state, "{part}");
    assert_eq!(order["amount_fen"], fen_of(list(&user["opened"])), "{part}");
}

fn check_orders(cluster: &OldCluster) {
    assert_eq!(payouts(cluster)["paused"]["by"], "eve");
    check_order(cluster, "paid", "paid");
    check_order(cluster, "refused", "refused");
    check_order(cluster, "blocked", "open");
    check_order(cluster, "paid_after_snapshot", "paid");
}

/// Returns what the user `held` has won.
fn held_fen(cluster: &OldCluster) -> u64 {
    fen_of(list(&cluster.user("held")["opened"]))
}

/// Checks that the held user has no order, and that the freed one was paid.
pub fn check_holds(cluster: &OldCluster) {
    let purse = cluster.json("eve", "payout show held --build build")["purses"][0].take();
    assert_eq!(purse["hold"]["reason"], "review", "{purse}");
    assert_eq!(purse["owed_fen"], held_fen(cluster));
    assert_eq!(list(&purse["orders"]).len(), 0, "{purse}");
    check_order(cluster, "freed", "paid");
}

pub fn check_storage_nodes_hold_books(cluster: &OldCluster) {
    let status = cluster.run("eve", "status").json();
    for id in ["a2", "b2"] {
        let node = list(&status["nodes"]).iter().find(|node| node["node"] == id).expect("a storage node");
        let groups = list(&node["report"]["groups"]);
        assert!(groups.iter().any(|group| text(&group["name"]).starts_with("data")), "{node}");
    }
}

fn check_doctor_reads_amended_build(cluster: &OldCluster) {
    let checks = cluster.run("eve", "doctor").json()["checks"].take();
    let keys = list(&checks).iter().find(|line| line["check"] == "keys").expect("a check");
    assert_eq!(keys["verdict"], "ok", "{keys}");
}

/// Starts the slot that the amendment changed, and opens a packet of the added sponsor from each zone.
fn open_added_packets(cluster: &OldCluster, told: &mut Told) {
    cluster.json("eve", "slot skip early --yes");
    let moved = within(PATIENCE, "the command arrives before the slot's start", || {
        let moved =
            cluster.run("eve", &format!("slot move late --start {} --yes", cluster.time_after(NOTICE)));
        (moved.code != TOO_LATE).then_some(moved)
    });
    moved.expect(0);
    cluster.json("eve", "rules set finish_percent=1 pace_percent=10000 --yes");
    let mut id = 1_000;
    for node in NODES {
        let opened = within(PATIENCE, "a packet of the added sponsor is won", || {
            id += 1;
            let user = cluster.json("eve", &format!("token issue --user {id}"));
            let won = cluster.win(node, text(&user["token"]));
            (won["sponsor"] == ADDED_SPONSOR).then(|| cluster.open(node, &user, &won))
        });
        told.insert(id.to_string(), vec![opened]);
    }
}

/// Opens a ticket of the release and packets of the amendment; returns all that users were told.
fn open_more(cluster: &OldCluster) -> Told {
    let mut told = told_in(&cluster.event);
    let user = cluster.user("lost_answer");
    told.insert(text(&user["id"]).to_owned(), vec![cluster.open("b1", user, &user["unopened"][0])]);
    open_added_packets(cluster, &mut told);
    told
}

/// Closes, pays and refunds the event. Books and wallet must agree with what users were told.
pub fn finish(cluster: &OldCluster, told: Told) {
    let told_fen = total_fen(&told);
    cluster.json("eve", "switch set settling on --yes");
    cluster.with_two("payout resume --build build --yes");
    cluster.await_settled("build", told.values().flatten().count());
    cluster.with_two(CLOSE);
    cluster.with_two(&format!("{RECONCILE} --release"));
    cluster.json("ada", "payout retry --all --build build --yes");
    within(PATIENCE, "all is paid", || (payouts(cluster)["paid_fen"] == told_fen).then_some(()));
    cluster.check_restored();
    cluster.with_two("refund run --build build --yes");
    check_books(cluster, told);
}

pub fn total_fen(told: &Told) -> u64 {
    told.values().map(|opened| fen_of(opened)).sum()
}

fn check_books(cluster: &OldCluster, told: Told) {
    let told_fen = total_fen(&told);
    cluster.json(ADMIN, "dev wallet statement --out statement.csv");
    let report = cluster.json("ada", &format!("{RECONCILE} --statement statement.csv"))["report"].take();
    assert_eq!(report["verdict"], "clean", "{report}");
    assert_eq!(report["totals"]["credited_fen"], told_fen);
    assert_eq!(report["totals"]["refunded_fen"], BUDGET_FEN - told_fen);
    assert_eq!(report["payouts"]["confirmed"]["fen"], told_fen);
    check_wallet(cluster, told);
    cluster.check_untouched("build");
}

fn check_wallet(cluster: &OldCluster, mut told: Told) {
    // That event's winners were paid into the same wallet.
    told.extend(told_in(&cluster.event["past"]["autumn"]));
    check_balances(cluster, &told);
}

/// Checks that the wallet has exactly what these users were told.
pub fn check_balances(cluster: &OldCluster, told: &Told) {
    let won: BTreeMap<&str, u64> = told.iter().map(|(id, opened)| (id.as_str(), fen_of(opened))).collect();
    let wallet = cluster.json(ADMIN, "dev wallet balances");
    let rows = list(&wallet["balances"]).iter();
    let balances: BTreeMap<&str, u64> =
        rows.map(|row| (text(&row["payee"]), row["balance_fen"].as_u64().expect("fen"))).collect();
    assert_eq!(balances, won);
}

#[test]
fn the_amended_event_ends_with_books_and_wallet_that_agree_with_what_users_were_told() {
    let cluster = OldCluster::start(Release::V0_2);
    check_storage_nodes_hold_books(&cluster);
    check_doctor_reads_amended_build(&cluster);
    check_orders(&cluster);
    let told = open_more(&cluster);
    finish(&cluster, told);
}

fn check_opens_wait_in_the_queue(cluster: &OldCluster) {
    let queued = opened_packets(&cluster.event).iter().filter(|packet| packet["state"] == "queued").count();
    assert_eq!(cluster.json("eve", "queue stats")["total"]["ready"], queued);
}

/// Pays everybody except the held user, under the agenda whose first step was the amendment.
fn follow_without_another_approval(cluster: &OldCluster, told: &Told) {
    assert_eq!(cluster.state_of_request("amend"), "in_use");
    cluster.json("eve", "switch set settling on --yes");
    cluster.with_two("payout resume --build build --yes");
    cluster.json("ada", "payout retry --all --build build --yes");
    let follow = || Background::start(&mut cluster.command("ada", &format!("{RECONCILE} --follow")));
    let mut follower = follow();
    let payable_fen = total_fen(told) - held_fen(cluster);
    within(PATIENCE, "the follower has all paid that is not held", || {
        if let Some(ended) = follower.0.try_wait().expect("a status") {
            assert_ne!(ended.code(), Some(EXIT_REFUSED), "the follower asks for an approval");
            follower = follow();
        }
        (payouts(cluster)["paid_fen"] == payable_fen).then_some(())
    });
}

/// Has bob approve the waiting agenda, and finishes the event under it. The hold interrupts that.
fn finish_under_the_waiting_agenda(cluster: &OldCluster) {
    cluster.run("ada", FINISH).expect(EXIT_REFUSED);
    cluster.json("bob", &format!("approve {} --yes", cluster.request("waiting_agenda")));
    let waiting = within(PATIENCE, "the finish says what it waits for", || {
        let ran = cluster.attempt("ada", FINISH);
        assert_ne!(ran.code, EXIT_REFUSED, "{}", ran.err);
        (!ran.out.is_empty()).then(|| ran.expect(EXIT_UNAVAILABLE).json()["waiting"].take())
    });
    assert_eq!(waiting["cause"], "held", "{waiting}");
    assert_eq!(waiting["unpaid_fen"], held_fen(cluster));

    cluster.json("ada", UNHOLD);
    assert_eq!(cluster.json("ada", FINISH)["finished"], true);
}

#[test]
fn the_event_of_0_3_0_ends_under_its_agendas_with_books_and_wallet_that_agree_with_what_users_were_told() {
    end_under_the_agendas(Release::V0_3);
}

#[test]
fn the_event_of_0_4_0_ends_under_its_agendas_with_books_and_wallet_that_agree_with_what_users_were_told() {
    end_under_the_agendas(Release::V0_4);
}

fn end_under_the_agendas(release: Release) {
    let cluster = OldCluster::start_on_its_own_ports(release);
    check_opens_wait_in_the_queue(&cluster);
    check_orders(&cluster);
    check_holds(&cluster);
    let told = open_more(&cluster);
    follow_without_another_approval(&cluster, &told);
    finish_under_the_waiting_agenda(&cluster);
    check_books(&cluster, told);
}

#[test]
#[ignore = "long: resumes the released cluster once more"]
fn two_treasurers_move_the_deadline_and_the_rest_is_paid_under_the_new_terms() {
    let cluster = OldCluster::start(Release::V0_2);
    let extend = "payout extend --build build --deadline 2016-03-15T00:00:00Z --yes";
    within(PATIENCE, "a second treasurer is asked", || {
        (error_of(&cluster.run("ada", extend))["reason"] == "awaits_approval").then_some(())
    });
    assert_eq!(cluster.with_two(extend)["changed"], true);
    assert_eq!(payouts(&cluster)["deadline"], "2016-03-15T00:00:00.000Z");
    finish(&cluster, told_in(&cluster.event));
}
