//! Admission as clients meet it: under real load, in real time, and by order of operators.

use std::sync::atomic::AtomicU32;

use access_client::priority::Class;
use access_client::wire::{INTERVAL, LEVEL};
use axum::http::HeaderMap;
use world::clock::SystemClock;

use super::*;

/// Time for which each served call takes the only thread, at least: so short that also a slow machine serves more calls
/// a second than are always admitted.
const WORK: Duration = Duration::from_micros(200);
const SHAKERS: u64 = 400;

/// Time that a caller has last waited for its next turn.
#[derive(Debug, Default)]
struct Turns(Mutex<Duration>);

impl Line for Turns {
    fn wait(&self) -> Duration {
        *self.0.lock()
    }
}

async fn call(router: &Router, path: &str, token: &str, body: String) -> (StatusCode, HeaderMap, Value) {
    let token = [("authorization", token)];
    let (status, headers, body) = ask(router, ("POST", path), &token, body.as_bytes()).await;
    if status.is_success() {
        std::thread::sleep(WORK);
    }
    (status, headers, serde_json::from_slice(&body).expect("JSON"))
}

#[tokio::test]
async fn a_service_too_slow_for_its_crowd_serves_opens_and_refuses_shakes_until_the_crowd_has_gone() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = json!({ "ticket": scene.ticket().await }).to_string();
    let Scene { router: other, edge, opener, session, deployment: _deployment } = scene;
    let turns = Arc::new(Turns::default());
    let (config, node) =
        (EdgeConfig { line: Some(turns.clone()), ..edge.config.clone() }, Arc::clone(&edge.node));
    drop((edge, other));
    let router = router(Edge::new(config, Arc::clone(&node), opener, Arc::new(SystemClock::new())));
    let level = || node.issuer.counters.level.load(Ordering::Relaxed);
    let now = SystemClock::new().now();
    let valid = now..now.plus(Duration::from_secs(3_600));
    let token = |user| format!("Bearer {}", token::issue(&session, CLUSTER, UserId(user), valid.clone()));
    let (crowd_is_there, refused) = (AtomicBool::new(true), AtomicU32::new(0));
    let shaker = async |user| {
        let token = token(user);
        while crowd_is_there.load(Ordering::Relaxed) {
            let (status, headers, body) = call(&router, "/v1/shake", &token, String::new()).await;
            if status != StatusCode::OK {
                refused.fetch_add(1, Ordering::Relaxed);
                assert_eq!(
                    (status, &body["error"]["code"]),
                    (StatusCode::SERVICE_UNAVAILABLE, &json!("overloaded"))
                );
                assert!(500 <= body["error"]["retry_after_ms"].as_u64().expect("a time"), "{body}");
                assert!(
                    headers.contains_key(LEVEL) && headers.contains_key(header::RETRY_AFTER),
                    "{headers:?}"
                );
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            let began = tokio::time::Instant::now();
            tokio::task::yield_now().await;
            *turns.0.lock() = began.elapsed();
        }
    };
    let opens = async {
        eventually("users are asked to rest", || 0 < node.status().counters.interval_ms).await;
        eventually("shakes are refused", || Class::Shake.priorities().start < level()).await;
        for _ in 0..20 {
            let (status, _, body) = call(&router, "/v1/open", &token(USER), ticket.clone()).await;
            assert_eq!(status, StatusCode::OK, "{body}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        crowd_is_there.store(false, Ordering::Relaxed);
    };
    tokio::join!(opens, futures_util::future::join_all((1_000..1_000 + SHAKERS).map(shaker)));
    assert!(0 < refused.load(Ordering::Relaxed));
    *turns.0.lock() = Duration::ZERO;
    eventually("all are admitted again", || level() == 0).await;
    let (status, headers, _) = call(&router, "/v1/shake", &token(1_000), String::new()).await;
    assert_eq!((status, headers.get(LEVEL)), (StatusCode::OK, None));
}

#[tokio::test]
async fn operators_degrade_the_service_level_by_level() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = json!({ "ticket": scene.ticket().await }).to_string();
    let served = async |path: &str, user: u64, body: &str| {
        let (status, headers, _) = call(&scene.router, path, &scene.token(user), body.to_owned()).await;
        (status != StatusCode::SERVICE_UNAVAILABLE, headers)
    };
    for (degrade, level, interval_ms, others, shakes) in [
        ("L1", 128, None, false, 400..=400),
        ("L2", 128, Some("2000"), false, 400..=400),
        ("L3", 224, Some("2000"), false, 50..=150),
        ("L4", 256, Some("2000"), false, 0..=0),
        ("L0", 0, None, true, 400..=400),
    ] {
        let steer = |event: &mut EventRecord| {
            event.steering.rules.first.set("degrade", degrade).expect("a rule");
        };
        scene.deployment.activate(steer).await;
        let told =
            |headers: &HeaderMap| headers.get(INTERVAL).map(|value| value.to_str().expect("text").to_owned());
        let in_force = || {
            let mut headers = HeaderMap::new();
            scene.edge.tell_state(&mut headers);
            let level_now = scene.edge.node.issuer.counters.level.load(Ordering::Relaxed);
            (level_now, told(&headers).as_deref()) == (level, interval_ms)
        };
        eventually(degrade, in_force).await;
        let (is_served, headers) = served("/v1/open", USER, &ticket).await;
        let has_page = served("/page.js", USER, "").await.0;
        assert!(is_served && has_page, "opens are never given up: {degrade}");
        assert_eq!(told(&headers).as_deref(), interval_ms, "{degrade}");
        assert_eq!(served("/v1/packets", USER, "").await.0, others, "{degrade}");
        let mut count = 0;
        for user in 1_000..1_000 + SHAKERS {
            count += u64::from(served("/v1/shake", user, "").await.0);
        }
        assert!(shakes.contains(&count), "{count} shakes at {degrade}");
    }
    let health = scene.send("GET", "/healthz", None, b"").await;
    assert_eq!(health.0, StatusCode::OK);
}
