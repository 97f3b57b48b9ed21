//! Looks at packets, and lists that give way to opens.

use super::*;
use crate::edge::reads::{GIVE_WAY_FOR, SLOW_OPEN, STRAINED_LISTS_MAX};

impl Scene {
    async fn get(&self, path: &str) -> (StatusCode, Value) {
        self.send("GET", path, Some(&self.token(USER)), b"").await
    }

    fn calls_to_storage(&self) -> [usize; 2] {
        [&self.opener.lists, &self.opener.looks].map(|calls| calls.load(Ordering::SeqCst))
    }
}

#[tokio::test]
async fn a_look_shows_the_named_packet_without_a_list() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let (_, opened) = scene.open(USER, &scene.ticket().await).await;
    let id = opened["packet_id"].as_str().expect("an id");
    let (status, looked) = scene.get(&format!("/v1/packets?ids={id}")).await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(scene.calls_to_storage(), [0, 1]);
    assert_eq!(looked["packets"], scene.get("/v1/packets").await.1["packets"]);

    check_refused(scene.get("/v1/packets?ids=7").await, 400, "bad_request");
    check_refused(scene.get(&format!("/v1/packets?ids={}", [id; 21].join(","))).await, 400, "bad_request");
}

#[tokio::test]
async fn connecting_early_checks_the_session_and_calls_no_storage() {
    let scene = Scene::new(|_| {}).await;
    assert_eq!(
        scene.get("/v1/packets?ids=").await,
        (StatusCode::OK, json!({ "packets": [], "more": false }))
    );
    assert_eq!(scene.calls_to_storage(), [0, 0]);
    check_refused(scene.send("GET", "/v1/packets?ids=", None, b"").await, 401, "unauthorized");
}

#[tokio::test]
async fn after_a_slow_open_lists_give_way_for_a_while_and_looks_go_on() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    scene.opener.slow.store(true, Ordering::SeqCst);
    let delay = async {
        scene.opener.entered.notified().await;
        scene.deployment.clock.advance(SLOW_OPEN);
        scene.opener.go_on.notify_one();
    };
    let ((_, opened), ()) = tokio::join!(scene.open(USER, &ticket), delay);
    assert_eq!(scene.get("/v1/packets").await.0, StatusCode::OK, "a few lists are served");

    scene.edge.reads.lists.forget_permits(STRAINED_LISTS_MAX);
    check_refused(scene.get("/v1/packets").await, 503, "overloaded");
    let id = opened["packet_id"].as_str().expect("an id");
    assert_eq!(scene.get(&format!("/v1/packets?ids={id}")).await.0, StatusCode::OK);

    scene.deployment.clock.advance(GIVE_WAY_FOR);
    assert_eq!(scene.get("/v1/packets").await.0, StatusCode::OK);
}
