//! A release's cluster was stopped in mid-event, and today's program goes on with it.

use serde_json::{Value, json};
use tests::{NODES, hongbao, path, within};

use super::samples::{CLOSE, OldCluster, PATIENCE, RECONCILE, Release, fen_of, list, opened_packets, text};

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

#[test]
fn the_event_of_0_1_0_ends_with_books_that_agree_with_what_users_were_told() {
    let cluster = OldCluster::start(Release::V0_1);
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
    cluster.await_settled("build", told.len());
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

fn check_opens(cluster: &OldCluster, part: &str, expected: &[&str]) {
    let answers = open_the_rest(cluster, part);
    assert_eq!(answers.iter().map(outcome).collect::<Vec<_>>(), expected, "{part}");
}

/// Checks that what users opened under the release counts towards their limits.
fn check_limits(cluster: &OldCluster) {
    check_opens(cluster, "at_limit", &["limit_reached"]);
    check_opens(cluster, "at_sponsor_limit", &["limit_reached", "opened"]);
    check_opens(cluster, "below_limit", &["opened", "opened", "limit_reached"]);

    // c1 was killed, and has forgotten whom it gave packets to.
    let user = cluster.user("at_limit");
    let won = cluster.win("c1", text(&user["token"]));
    assert_eq!(outcome(&cluster.open("c1", user, &won)), "limit_reached");
}

/// Checks that the release's sessions name the same user, and revoked ones stay revoked.
fn check_sessions(cluster: &OldCluster) {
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

/// Checks that shakes honour the release's histories and last tickets.
fn check_shakes(cluster: &OldCluster) {
    let user = cluster.user("full_history");
    let history = &list(&user["unopened"]).last().expect("a packet")["history"];
    // This user has shaken at a1 only. Without the history the user wins; with it, that ticket is withheld.
    cluster.win("b1", text(&user["token"]));
    let answer = cluster.ask("b1", "/v1/shake", text(&user["token"]), Some(json!({ "history": history })));
    assert_eq!(answer["outcome"], "page", "{answer}");

    let user = cluster.user("lost_answer");
    assert_eq!(cluster.win("a1", text(&user["token"]))["ticket"], user["unopened"][0]["ticket"]);
}

/// Checks that people keep their roles, their journal and their request to close the event.
fn check_people(cluster: &OldCluster) {
    let request = cluster.request("open");
    let listed = cluster.json("eve", "approvals").to_string();
    assert!(listed.contains(request), "{listed}");
    cluster.run("eve", CLOSE).expect(5);
    cluster.run("ada", CLOSE).expect(7);
    cluster.run("ada", &format!("approve {request} --yes")).expect(5);
    let approved = cluster.run("bob", &format!("approve {request} --yes"));
    if cluster.release == Release::V0_1 {
        // Its requests name no build, so they are asked for anew.
        approved.says(4, &["repeat the command"]);
        cluster.with_two(CLOSE);
    } else {
        approved.expect(0);
        cluster.json("ada", CLOSE);
    }
    cluster.copy_sample("journal.jsonl");
    cluster.json("eve", "audit verify journal.jsonl");
}

/// Checks that the keys of etcd's clients and the published resources are kept.
fn check_keys_and_resources(cluster: &OldCluster) {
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

/// Checks that every zone shows the event's brand and terms.
fn check_brand(cluster: &OldCluster) {
    for node in NODES {
        let event = cluster.ask(node, "/v1/event", "", None);
        assert_eq!(event["brand"]["title"], "样本红包雨", "{event}");
        assert_eq!(event["terms"]["en"][0]["lines"][0], "Sample Ltd", "{event}");
        let (status, logo) = cluster.call(node, "/v1/event/logo", "", None);
        assert_eq!(status, 200);
        assert!(logo.starts_with("<svg"), "{logo}");
    }
}

/// Checks that every zone shows the rain, the brand's own words and pictures, and who signs for WeChat.
pub fn check_campaign(cluster: &OldCluster) {
    for node in NODES {
        let event = cluster.ask(node, "/v1/event", "", None);
        assert_eq!(event["brand"]["game"], "rain", "{event}");
        assert_eq!(event["brand"]["description"], "Two rounds of packets.", "{event}");
        assert_eq!(event["wx_config_url"], "https://login.example/wx-config", "{event}");
        let (status, picture) = cluster.call(node, "/v1/event/packet", "", None);
        assert_eq!(status, 200);
        assert!(picture.starts_with("<svg"), "{picture}");
    }
}

/// Checks that opens which still wait in the queue count towards a token's allowance, and towards the default.
fn check_allowances(cluster: &OldCluster) {
    check_opens(cluster, "at_allowance", &["opened", "limit_reached"]);
    check_opens(cluster, "at_default_allowance", &["limit_reached"]);
    let token = text(&cluster.event["sessions"]["jwt_with_allowance"]);
    assert_eq!(cluster.json("eve", &format!("session check {token}"))["allowance"], 2);
}

/// Checks that support keeps its role: it sees why a user is held, and cannot hold another.
fn check_support(cluster: &OldCluster) {
    cluster.run("sue", "user show held").says(0, &["review"]);
    cluster.run("sue", "payout hold paid --build build --reason test --yes").expect(5);
}

/// Checks that the invitation makes one treasurer, once bob has approved her.
fn check_invitation(cluster: &OldCluster) {
    let accept = |person: &str| {
        let file = cluster.home().join(format!("cluster/people/{person}.token"));
        let digest = hongbao(&["person", "token", path(&file)]).expect(0).out;
        let body = json!({ "code": cluster.event["invitation"], "token": digest.trim() });
        cluster.post_to_admin("/v1/invitations/accept", body)
    };
    let (status, accepted) = accept("cy");
    assert_eq!(status, 200, "{accepted}");
    assert_eq!(accepted["role"], "treasurer");
    let (status, refusal) = accept("stranger");
    assert_eq!(status, 409, "{refusal}");

    cluster.run("cy", "person list").expect(5);
    cluster.json("bob", &format!("approve {} --yes", text(&accepted["approval"])));
    within(PATIENCE, "cy's token works", || (cluster.run("cy", "person list").code == 0).then_some(()));
}

/// Runs the checks on one cluster, because its start takes most of the time. Those that change it come last.
fn check_all_is_kept(cluster: &OldCluster) {
    check_keys_and_resources(cluster);
    check_shakes(cluster);
    check_limits(cluster);
    // After the limits, because a node that has listed a user's packets issues none beyond them.
    check_sessions(cluster);
    check_people(cluster);
}

#[test]
fn users_people_and_etcds_clients_keep_what_they_had_under_0_1_0() {
    check_all_is_kept(&OldCluster::start(Release::V0_1));
}

#[test]
fn users_people_and_etcds_clients_keep_what_they_had_under_0_2_0() {
    check_all_is_kept(&OldCluster::start(Release::V0_2));
}

fn check_all_since_0_3_0_is_kept(cluster: &OldCluster) {
    check_brand(cluster);
    check_allowances(cluster);
    check_support(cluster);
    check_invitation(cluster);
    check_all_is_kept(cluster);
}

#[test]
fn users_people_and_etcds_clients_keep_what_they_had_under_0_3_0() {
    check_all_since_0_3_0_is_kept(&OldCluster::start(Release::V0_3));
}

#[test]
fn users_people_and_etcds_clients_keep_what_they_had_under_0_4_0() {
    let cluster = OldCluster::start(Release::V0_4);
    check_campaign(&cluster);
    check_all_since_0_3_0_is_kept(&cluster);
}
