//! Visits, wins and clicks by channel.

use ticket::money::Fen;

use super::event::branded;
use super::*;
use crate::traffic::Counts;

async fn report(scene: &Scene, path: &str, body: Value) {
    assert_eq!(
        scene.send("POST", path, None, body.to_string().as_bytes()).await,
        (StatusCode::OK, json!({}))
    );
}

/// Takes the counts of the node, by channel.
fn counted(scene: &Scene) -> Vec<(String, Counts)> {
    let (_, traffic) = scene.edge.node.traffic.take().unwrap_or((BUILD, Default::default()));
    traffic.cells().into_iter().map(|cell| (cell.channel.expect("a channel"), cell.counts)).collect()
}

#[tokio::test]
async fn visits_and_clicks_on_real_links_are_counted_without_a_session() {
    let scene = branded().await;
    report(&scene, "/v1/visit", json!({ "channel": "poster" })).await;
    report(&scene, "/v1/click", json!({ "channel": "poster", "sponsor": "Acme" })).await;
    report(&scene, "/v1/click", json!({ "channel": "poster", "sponsor": "Invented" })).await;
    assert_eq!(
        counted(&scene),
        [("poster".to_owned(), Counts { visits: 1, clicks: 1, ..Counts::default() })]
    );
}

#[tokio::test]
async fn a_repeated_open_counts_once() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let body = json!({ "ticket": scene.ticket().await, "channel": "poster", "first": true }).to_string();
    for _ in 0..2 {
        let (status, _) = scene.send("POST", "/v1/open", Some(&scene.token(USER)), body.as_bytes()).await;
        assert_eq!(status, StatusCode::OK);
    }
    let win = Counts { winners: 1, packets: 1, fen: Fen::new(123), ..Counts::default() };
    assert_eq!(counted(&scene), [("poster".to_owned(), win)]);
}

#[tokio::test]
async fn an_odd_channel_costs_no_packet() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let body = json!({ "ticket": scene.ticket().await, "channel": [7], "first": "yes" }).to_string();
    let (status, _) = scene.send("POST", "/v1/open", Some(&scene.token(USER)), body.as_bytes()).await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(counted(&scene), []);
}

#[tokio::test]
async fn an_event_that_is_long_over_counts_no_visit() {
    let scene = Scene::new(|_| {}).await;
    let ended = |event: &mut EventRecord| {
        for slot in &mut event.slots {
            slot.start_ms.0 -= 86_400_000;
            slot.end_ms.0 -= 86_400_000;
        }
    };
    let before = scene.edge.node.event().expect("an event").slots.clone();
    scene.deployment.activate(ended).await;
    eventually("the node knows", || scene.edge.node.event().is_some_and(|event| event.slots != before)).await;
    report(&scene, "/v1/visit", json!({})).await;
    assert_eq!(counted(&scene), []);
}
