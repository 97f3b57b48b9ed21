//! Admission as clients meet it: under real load, in real time, and by order of operators.

use std::collections::BTreeSet;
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
    let config = EdgeConfig { line: Some(turns.clone()), ..edge.config.clone() };
    let node = Arc::clone(&edge.node);
    drop((edge, other));
    let router = router(Edge::new(config, Arc::clone(&node), opener, Arc::new(SystemClock::new())));
    let level = || node.issuer.counters.level.load(Ordering::Relaxed);
    let now = SystemClock::new().now();
    let valid = now..now.plus(Duration::from_secs(3_600));
    let token = |user| format!("Bearer {}", token::issue(&session, CLUSTER, UserId(user), valid.clone()));
    let crowd_is_there = AtomicBool::new(true);
    let refused = AtomicU32::new(0);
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
                assert!(headers.contains_key(LEVEL), "{headers:?}");
                assert!(headers.contains_key(header::RETRY_AFTER), "{headers:?}");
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
async fn half_of_the_replies_ask_for_no_interval_once_the_line_is_short() {
    let scene = Scene::new(|_| {}).await;
    let turns = Arc::new(Turns::default());
    let Edge { config, node, opener, clock, .. } = &*scene.edge;
    let config = EdgeConfig { line: Some(turns.clone()), ..config.clone() };
    let edge = Edge::new(config, Arc::clone(node), Arc::clone(opener), Arc::clone(clock));
    // The other edge would set the node's interval, too.
    drop((scene.edge, scene.router));
    for (wait_ms, expected) in [(50, 0..=0), (12, 400..=600)] {
        *turns.0.lock() = Duration::from_millis(wait_ms);
        eventually("so many of a thousand are exempt", || {
            scene.deployment.clock.advance(crate::overload::WINDOW);
            let is_exempt = |_: &u32| edge.admit(Class::Shake, None).is_ok() && edge.interval_ms() == 0;
            expected.contains(&(0..1_000).filter(is_exempt).count())
        })
        .await;
    }
}

#[tokio::test]
async fn users_of_a_calm_node_get_different_intervals_too() {
    let scene = Scene::new(|_| {}).await;
    scene.edge.node.issuer.counters.interval_ms.store(2_500, Ordering::Relaxed);
    let told_later = |_| {
        scene.deployment.clock.advance(Duration::from_millis(100));
        scene.edge.interval_ms()
    };
    assert!(15 < (0..20).map(told_later).collect::<BTreeSet<_>>().len());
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
        ("L1", 128, 0..=0, false, 400..=400),
        ("L2", 128, 2_000..=3_000, false, 400..=400),
        ("L3", 224, 2_000..=3_000, false, 50..=150),
        ("L4", 256, 2_000..=3_000, false, 0..=0),
        ("L0", 0, 0..=0, true, 400..=400),
    ] {
        let steer = |event: &mut EventRecord| {
            event.steering.rules.first.set("degrade", degrade).expect("a rule");
        };
        scene.deployment.activate(steer).await;
        let told = |headers: &HeaderMap| -> u64 {
            headers.get(INTERVAL).map_or(0, |value| value.to_str().expect("text").parse().expect("a number"))
        };
        let in_force = || {
            let mut headers = HeaderMap::new();
            scene.edge.tell_state(&mut headers);
            let level_now = scene.edge.node.issuer.counters.level.load(Ordering::Relaxed);
            level_now == level && interval_ms.contains(&told(&headers))
        };
        eventually(degrade, in_force).await;
        let (is_served, headers) = served("/v1/open", USER, &ticket).await;
        let has_page = served("/page.js", USER, "").await.0;
        assert!(is_served, "opens are never given up: {degrade}");
        assert!(has_page, "opens are never given up: {degrade}");
        assert!(interval_ms.contains(&told(&headers)), "{degrade}");
        assert_eq!(served("/v1/packets", USER, "").await.0, others, "{degrade}");
        let mut count = 0;
        let mut intervals = BTreeSet::new();
        for user in 1_000..1_000 + SHAKERS {
            let (is_served, headers) = served("/v1/shake", user, "").await;
            count += u64::from(is_served);
            intervals.insert(told(&headers));
        }
        assert!(intervals.iter().all(|told| interval_ms.contains(told)), "{intervals:?} at {degrade}");
        assert_eq!(100 < intervals.len(), !interval_ms.contains(&0), "{intervals:?} at {degrade}");
        assert!(shakes.contains(&count), "{count} shakes at {degrade}");
    }
    let health = scene.send("GET", "/healthz", None, b"").await;
    assert_eq!(health.0, StatusCode::OK);
}

#[tokio::test]
async fn an_open_beyond_the_limit_is_shed_and_may_be_repeated() {
    let scene = Scene::new(|config| config.opens_max = 1).await.in_slot();
    let ticket = scene.ticket().await;
    scene.opener.slow.store(true, Ordering::SeqCst);
    let second = async {
        scene.opener.entered.notified().await;
        let answer = scene.open(USER, &ticket).await;
        scene.opener.go_on.notify_one();
        answer
    };
    let (first, second) = tokio::join!(scene.open(USER, &ticket), second);
    assert_eq!(first.0, StatusCode::OK);
    check_refused(second, 503, "overloaded");
    scene.opener.slow.store(false, Ordering::SeqCst);
    assert_eq!(scene.open(USER, &ticket).await.0, StatusCode::OK);
}
