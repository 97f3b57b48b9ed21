//! Shakes of users whose tokens carry an allowance, or whose opens are refused.

use access_client::link::pb;

use super::*;

fn bearer(scene: &Scene, allowance: u32) -> String {
    let valid = START..UnixMs(START.0 + SLOT_MS);
    let token =
        token::issue_with_allowance(&scene.session, CLUSTER, UserId(USER).into(), valid, Some(allowance));
    format!("Bearer {token}")
}

#[tokio::test]
async fn a_user_without_chances_is_told_so_by_any_way_in() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let barred = bearer(&scene, 0);
    let countersigned = sessions::renewed(&scene, &barred).await.expect("its signature was checked");
    for token in [&barred, &countersigned] {
        let (_, answer) = scene.send("POST", "/v1/shake", Some(token), b"").await;
        assert_eq!(answer, json!({ "outcome": "nothing", "limit": "allowance" }));

        let (mut link, _) = link::open(&scene.edge, token).await.expect("welcome");
        link.send([(2, pb::request::Call::Shake(pb::Shake::default()))]).await.expect("sent");
        let mut reply = link.receive().await.expect("a reply");
        while reply.id == 0 {
            reply = link.receive().await.expect("a reply after the notification");
        }
        let nothing = pb::Nothing { limit: "allowance".to_owned() };
        assert_eq!(reply.body, Some(pb::reply::Body::Nothing(nothing)));
    }
}

#[tokio::test]
async fn an_altered_ticket_does_not_give_its_chance_back() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    let mut altered = URL_SAFE_NO_PAD.decode_to_vec(&ticket).expect("base64url");
    altered[40] ^= 1;
    scene.open(USER, &URL_SAFE_NO_PAD.encode_to_string(altered)).await;
    let (_, answer) = scene.send("POST", "/v1/shake", Some(&bearer(&scene, 1)), b"").await;
    assert_eq!(answer["limit"], "allowance");
}

#[tokio::test]
async fn a_ticket_that_the_opener_refuses_gives_its_chance_back() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let won = scene.win(&Value::Null).await;
    scene.opener.is_revoked.store(true, Ordering::SeqCst);
    scene.open(USER, won["ticket"].as_str().expect("a ticket")).await;
    let body = json!({ "history": won["history"] }).to_string();
    let (_, answer) = scene.send("POST", "/v1/shake", Some(&bearer(&scene, 1)), body.as_bytes()).await;
    assert_eq!(answer["limit"], Value::Null);
}

#[tokio::test]
async fn a_higher_allowance_counts_at_the_next_shake() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    scene.open(USER, &ticket).await;
    let (_, answer) = scene.send("POST", "/v1/shake", Some(&bearer(&scene, 1)), b"").await;
    assert_eq!(answer["limit"], "allowance");
    let (_, answer) = scene.send("POST", "/v1/shake", Some(&bearer(&scene, 2)), b"").await;
    assert_eq!(answer["limit"], Value::Null);
    assert_ne!(answer["outcome"], "nothing");
}

#[tokio::test]
async fn a_user_who_can_open_no_more_wins_nothing_that_others_could() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    scene.opener.full.store(true, Ordering::SeqCst);
    check_refused(scene.open(USER, &ticket).await, 409, "limit_reached");
    assert_eq!(scene.shake(&Value::Null).await, json!({"outcome": "nothing"}));
    let wins = || matches!(scene.edge.node.shake(UserId(USER + 1), None), Shaken::Packet(_));
    eventually("another user wins the packet", wins).await;
}
