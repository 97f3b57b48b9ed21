//! The release's cluster was stopped in mid-event, and today's program goes on with it.

use serde_json::{Value, json};
use tests::{NODES, path, within};

use super::samples::{OldCluster, PATIENCE, fen_of, list, opened_packets, sample, text};

const CLOSE: &str = "deploy close --grace 0 --yes --event gala";
const RECONCILE: &str = "reconcile run --build build";

/// Returns `opened`, or the code of the refusal.
fn outcome(answer: &Value) -> &str {
    answer["status"].as_str().unwrap_or_else(|| text(&answer["error"]["code"]))
}

/// Opens a user's unopened tickets of the release, each in another zone.
fn open_the_rest(cluster: &OldCluster, part: &str) -> Vec<Value> {
    let user = cluster.user(part);
    let packets = list(&user["unopened"]).iter().zip(NODES.iter().cycle());
    packets.map(|(packet, node)| cluster.open(node, user, packet)).collect()
}

/// Waits until the books hold this many packets; returns the totals of a report without findings.
fn settled(cluster: &OldCluster, packets: usize) -> Value {
    within(PATIENCE, "the queue is settled", || {
        let totals = cluster.json("ada", RECONCILE)["report"]["totals"].take();
        let booked = totals["credited"].as_u64()? + totals["pending"].as_u64()?;
        (booked == packets as u64).then_some(totals)
    })
}

#[test]
fn the_event_ends_with_books_that_agree_with_what_users_were_told() {
    let cluster = OldCluster::start();
    let mut told = opened_packets(&cluster.event);
    let in_state = |state: &str| told.iter().filter(|it| it["state"] == state).cloned().collect::<Vec<_>>();
    // While openings are queued the report is incomplete, and printed with an exit code.
    let reported = || Some(cluster.attempt("ada", RECONCILE)).filter(|ran| !ran.out.is_empty());
    let totals = within(PATIENCE, "a report", reported).json()["report"]["totals"].take();
    assert_eq!(totals["mismatches"], 0);
    assert_eq!(totals["credited_fen"], fen_of(&in_state("credited")));
    assert_eq!(totals["pending_fen"], fen_of(&in_state("pending")));

    for user in ["at_limit", "at_sponsor_limit", "below_limit"].map(|part| cluster.user(part)) {
        for packet in list(&user["opened"]) {
            let again = cluster.open("c1", user, packet);
            assert_eq!(again["packet_id"], packet["packet_id"], "{again}");
            assert_eq!(again["amount_fen"], packet["amount_fen"]);
        }
    }
    told.extend(open_the_rest(&cluster, "lost_answer"));
    for (id, node) in (1_000..).zip(NODES) {
        let newcomer = cluster.json("eve", &format!("token issue --user {id}"));
        let won = cluster.win(node, text(&newcomer["token"]));
        told.push(cluster.open(node, &newcomer, &won));
    }
    for answer in &told {
        assert_eq!(outcome(answer), "opened");
    }

    cluster.json("eve", "switch set settling on --yes");
    settled(&cluster, told.len());
    cluster.with_two(CLOSE);
    within(PATIENCE, "all is credited", || {
        let totals = cluster.with_two(&format!("{RECONCILE} --credit"))["report"]["totals"].take();
        (totals["pending"] == 0).then_some(())
    });
    cluster.with_two("refund run --build build --yes");

    let report = cluster.json("ada", RECONCILE)["report"].take();
    let budget_fen = totals["budget_fen"].as_u64().expect("a sum");
    assert_eq!(report["complete"], true, "{report}");
    assert_eq!(report["totals"]["mismatches"], 0);
    assert_eq!(report["totals"]["credited"], told.len());
    assert_eq!(report["totals"]["credited_fen"], fen_of(&told));
    assert_eq!(report["totals"]["refunded_fen"], budget_fen - fen_of(&told));
}

#[test]
fn what_users_opened_under_the_release_counts_towards_their_limits() {
    let cluster = OldCluster::start();
    let check = |part: &str, expected: &[&str]| {
        let answers = open_the_rest(&cluster, part);
        assert_eq!(answers.iter().map(outcome).collect::<Vec<_>>(), expected, "{part}");
    };
    check("at_limit", &["limit_reached"]);
    check("at_sponsor_limit", &["limit_reached", "opened"]);
    check("below_limit", &["opened", "opened", "limit_reached"]);

    // c1 was killed, and has forgotten whom it gave packets to.
    let user = cluster.user("at_limit");
    let won = cluster.win("c1", text(&user["token"]));
    assert_eq!(outcome(&cluster.open("c1", user, &won)), "limit_reached");
}

#[test]
fn sessions_of_the_release_name_the_same_user_and_revoked_ones_stay_revoked() {
    let cluster = OldCluster::start();
    let ids = |packets: &Value| {
        let mut ids: Vec<String> = list(packets).iter().map(|it| it["packet_id"].to_string()).collect();
        ids.sort();
        ids
    };
    let opened = ids(&cluster.user("at_limit")["opened"]);
    for node in NODES {
        for kind in ["own", "own_countersigned", "jwt", "jwt_countersigned"] {
            let answer = cluster.ask(node, "/v1/packets", text(&cluster.event["sessions"][kind]), None);
            assert!(answer["error"].is_null(), "{kind} at {node}: {answer}");
            assert_eq!(ids(&answer["packets"]), opened, "{kind} at {node}");
        }
        let answer = cluster.ask(node, "/v1/packets", text(&cluster.user("revoked")["token"]), None);
        assert_eq!(answer["error"]["code"], "unauthorized");
    }
}

#[test]
fn shakes_honour_histories_and_last_tickets_of_the_release() {
    let cluster = OldCluster::start();
    let user = cluster.user("full_history");
    let history = &list(&user["unopened"]).last().expect("a packet")["history"];
    // This user has shaken at a1 only. Without the history the user wins; with it, that ticket is withheld.
    cluster.win("b1", text(&user["token"]));
    let answer = cluster.ask("b1", "/v1/shake", text(&user["token"]), Some(json!({ "history": history })));
    assert_eq!(answer["outcome"], "page", "{answer}");

    let user = cluster.user("lost_answer");
    assert_eq!(cluster.win("a1", text(&user["token"]))["ticket"], user["unopened"][0]["ticket"]);
}

#[test]
fn people_keep_their_roles_and_their_journal_and_renew_an_open_request() {
    let cluster = OldCluster::start();
    let request = text(&cluster.event["approvals"]["open"]);
    let listed = cluster.json("eve", "approvals").to_string();
    assert!(listed.contains(request), "{listed}");
    cluster.run("eve", CLOSE).expect(5);
    cluster.run("ada", CLOSE).expect(7);
    cluster.run("ada", &format!("approve {request} --yes")).expect(5);
    // It names no build, so it is asked for anew.
    cluster.run("bob", &format!("approve {request} --yes")).says(4, &["repeat the command"]);
    cluster.with_two(CLOSE);
    cluster.json("eve", &format!("audit verify {}", path(&sample("journal.jsonl"))));
}

#[test]
fn keys_of_etcds_clients_and_published_resources_are_kept() {
    let cluster = OldCluster::start();
    let token = text(&cluster.user("at_limit")["token"]);
    for node in NODES {
        assert_eq!(cluster.etcdctl(node, "get a z"), "greeting\nsecond\nleased\nhere\n");
        let manifest = cluster.ask(node, "/v1/resources/manifest", token, None);
        let file = format!("/v1/resources/{}", text(&manifest["files"][0]["digest"]));
        let (status, picture) = cluster.call(node, &file, token, None);
        assert_eq!(status, 200);
        assert!(picture.starts_with("<svg"), "{picture}");
    }
}
