//! The edge as clients see it: HTTP against the router, over a real node, with an opener of the test.

mod allowances;
mod client;
mod event;
mod fast_path;
mod grpc;
mod link;
mod logins;
mod page;
mod payout;
mod proxies;
mod reads;
mod resources;
mod sessions;
mod visits;

use std::sync::atomic::{AtomicBool, AtomicUsize};

use ::http::{Request, StatusCode, header};
use access_client::wire::Shaken;
use async_trait::async_trait;
use axum::Router;
use axum::body::{Body, to_bytes};
use base64_simd::URL_SAFE_NO_PAD;
use kvsvr::api::Kv;
use kvsvr::testing::Fault;
use serde_json::{Value, json};
use ticket::control::{EventRecord, SESSIONS_KEY, ZoneState, encode};
use ticket::id::BatchId;
use ticket::manifest::PageEntry;
use ticket::record::Kind;
use ticket::sessions::SessionRecord;
use ticket::sign::SigningKey;
use tokio::sync::Notify;
use tower::ServiceExt;
use world::rights::{PortKind, Right};

use super::routes::{calls, health};
use super::*;
use crate::opener::{ListedPacket, Opened, OpenedPacket, Payout, PayoutFailure};
use crate::testkit::{BUILD, Deployment, SLOT_MS, START, eventually, set_zone};

mod admission;

const USER: u64 = 42;
const CLUSTER: &str = "gala";

/// Opens what it can unseal, unless users are full; waits first, when told to. Lists the last packet that it opened, and
/// its money has arrived; full users have older ones.
struct TestOpener {
    unsealer: ticket::seal::Unsealer,
    opened: Mutex<Option<OpenedPacket>>,
    /// The user's money; `None` while the books do not answer. With it, listed packets are paid.
    payout: Mutex<Option<Payout>>,
    full: AtomicBool,
    is_revoked: AtomicBool,
    slow: AtomicBool,
    lists: AtomicUsize,
    looks: AtomicUsize,
    entered: Notify,
    go_on: Notify,
}

impl TestOpener {
    fn listed(&self) -> Option<ListedPacket> {
        let OpenedPacket { packet, amount } = (*self.opened.lock())?;
        let sponsor = "Aurora Soda".to_owned();
        let state = "credited".to_owned();
        let opened_ms = START;
        let paid = self.payout.lock().as_ref().map(|_| amount);
        let progress = paid.map(|_| "paid".to_owned());
        Some(ListedPacket { packet, amount, sponsor, state, progress, paid, opened_ms, event: None })
    }
}

#[async_trait]
impl Opener for TestOpener {
    async fn open(&self, participant: &Participant, ticket: &Sealed) -> Result<Opened, Refusal> {
        if self.slow.load(Ordering::SeqCst) {
            self.entered.notify_one();
            self.go_on.notified().await;
        }
        let (issue, ..) = self.unsealer.open(participant.user.id, ticket).map_err(|_| BAD_TICKET)?;
        if self.is_revoked.load(Ordering::SeqCst) {
            return Err(never("key_revoked", "Not valid."));
        }
        if self.full.load(Ordering::SeqCst) {
            let kind = ticket::user_limits::LimitKind::Event;
            let reached = ticket::user_limits::ReachedLimit { kind, packets: u32::MAX, slot: issue.slot };
            return Err(Refusal { limit: Some(reached), ..never("limit_reached", "No more.") });
        }
        let amount = ticket::money::Fen::new(123);
        let packet = OpenedPacket { packet: issue.record.packet_id(BUILD), amount };
        Ok(Opened { packet, is_repeat: self.opened.lock().replace(packet) == Some(packet) })
    }

    async fn packets(
        &self,
        participant: &Participant,
        _: crate::opener::Events,
        after: Option<PacketId>,
    ) -> Option<PacketList> {
        assert_eq!(participant.user.id.0, USER);
        self.lists.fetch_add(1, Ordering::SeqCst);
        tokio::task::yield_now().await;
        let listed = self.listed()?;
        let packet = listed.packet;
        let packets = vec![listed];
        Some(PacketList {
            packets,
            more: after == Some(packet) || self.full.load(Ordering::SeqCst),
            won: None,
            chances: None,
        })
    }

    async fn look(&self, _: &User, packets: &[PacketId]) -> Option<Vec<ListedPacket>> {
        self.looks.fetch_add(1, Ordering::SeqCst);
        Some(Vec::from_iter(self.listed().filter(|listed| packets.contains(&listed.packet))))
    }

    async fn payout(&self, user: &User) -> Result<Payout, PayoutFailure> {
        assert_eq!(user.id.0, USER);
        self.payout.lock().clone().ok_or(PayoutFailure::Unavailable)
    }

    async fn withdraw(&self, user: &User) -> Result<Payout, PayoutFailure> {
        if self.slow.load(Ordering::SeqCst) {
            self.go_on.notified().await;
        }
        Ok(Payout { refresh_after_ms: Some(1_000), ..self.payout(user).await? })
    }
}

/// Sends a request to the router; returns status, headers and body of the answer.
async fn ask(
    router: &Router,
    (method, path): (&str, &str),
    headers: &[(&str, &str)],
    body: &[u8],
) -> (StatusCode, HeaderMap, Vec<u8>) {
    let request = Request::builder().method(method).uri(path).version(::http::Version::HTTP_11);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let request = request.body(Body::from(body.to_vec())).expect("a request");
    let (head, body) = router.clone().oneshot(request).await.expect("infallible").into_parts();
    (head.status, head.headers, to_bytes(body, 1 << 20).await.expect("a body").to_vec())
}

struct Scene {
    router: Router,
    edge: Arc<Edge>,
    opener: Arc<TestOpener>,
    session: SigningKey,
    deployment: Deployment,
}

impl Scene {
    /// Starts an edge half a second before the first slot, which has two packets.
    async fn new(change: impl FnOnce(&mut EdgeConfig)) -> Scene {
        let mut deployment = Deployment::new(&[(0, &["a1"], 2), (1, &["a1"], 1)], -500);
        let entry = |batch: u8| PageEntry {
            sponsor_code: None,
            batch: BatchId(batch.into()),
            sponsor_id: 1,
            sponsor: "Acme".to_owned(),
            kind: Kind::Logo,
            page: String::new(),
        };
        deployment.roster.pages = (0..crate::testkit::BATCHES).map(entry).collect();
        deployment.publish();
        deployment.activate(|_| {}).await;
        let (payout, full, is_revoked, slow, lists, looks, entered, go_on) = Default::default();
        let unsealer = deployment.unsealer();
        let opened = Mutex::default();
        let opener = Arc::new(TestOpener {
            unsealer,
            opened,
            payout,
            full,
            is_revoked,
            slow,
            lists,
            looks,
            entered,
            go_on,
        });
        let session = SigningKey::from_bytes([2; 32]);
        let known = SessionRecord::new("own", session.verifying_key());
        deployment.kv.put(SESSIONS_KEY.as_bytes(), &encode(&known)).await.expect("put");
        let mut config = EdgeConfig::new(CLUSTER.to_owned(), [7; 32]);
        change(&mut config);
        let node = deployment.start("a1");
        let clock = Arc::clone(&deployment.clock);
        let edge = Edge::new(config, node, Arc::clone(&opener) as Arc<dyn Opener>, clock);
        eventually("the node has read the store", || edge.node.status().boot_epoch.is_some()).await;
        Scene { router: router(Arc::clone(&edge)), edge, opener, session, deployment }
    }

    fn in_slot(self) -> Scene {
        self.advance(1_000);
        self
    }

    fn advance(&self, ms: u64) {
        self.deployment.clock.advance(Duration::from_millis(ms));
    }

    fn token(&self, user: u64) -> String {
        let valid = UnixMs(START.0 - 1_000)..UnixMs(START.0 + 10 * SLOT_MS);
        format!("Bearer {}", token::issue(&self.session, CLUSTER, UserId(user), valid))
    }

    async fn send(&self, method: &str, path: &str, token: Option<&str>, body: &[u8]) -> (StatusCode, Value) {
        let token = Vec::from_iter(token.map(|token| ("authorization", token)));
        let (status, headers, body) = ask(&self.router, (method, path), &token, body).await;
        let retryable = headers.contains_key(header::RETRY_AFTER);
        assert_eq!(retryable, status == StatusCode::SERVICE_UNAVAILABLE, "retry-after at {status}");
        (status, serde_json::from_slice(&body).expect("a JSON body"))
    }

    /// Shakes once as the user, who carries the history of an earlier answer, if any.
    async fn shake(&self, last: &Value) -> Value {
        let body = match &last["history"] {
            Value::Null => String::new(),
            history => json!({ "history": history }).to_string(),
        };
        let (status, body) = self.send("POST", "/v1/shake", Some(&self.token(USER)), body.as_bytes()).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        body
    }

    /// Shakes until it brings a packet: the first one of a slot waits for the claim.
    async fn win(&self, last: &Value) -> Value {
        for _ in 0..1_000 {
            let answer = self.shake(last).await;
            if answer["outcome"] == "packet" {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        panic!("the user never wins");
    }

    async fn ticket(&self) -> String {
        self.win(&Value::Null).await["ticket"].as_str().expect("a packet").to_owned()
    }

    async fn open(&self, user: u64, ticket: &str) -> (StatusCode, Value) {
        let body = json!({ "ticket": ticket }).to_string();
        self.send("POST", "/v1/open", Some(&self.token(user)), body.as_bytes()).await
    }

    /// Puts rules with an interval in force for a user who has just shaken.
    async fn rules(&self, rules: &[(&str, &str)]) {
        let steer = |event: &mut EventRecord| {
            for (key, value) in rules {
                event.steering.rules.first.set(key, value).expect("a rule");
            }
        };
        self.deployment.activate(steer).await;
        eventually("the rules are in force", || {
            matches!(self.edge.node.shake(UserId(USER), None), Shaken::Throttled { .. })
        })
        .await;
    }
}

fn fields(body: &Value) -> Vec<&str> {
    body.as_object().expect("an object").keys().map(String::as_str).collect()
}

#[track_caller]
fn check_refused((status, body): (StatusCode, Value), want: u16, code: &str) {
    assert_eq!((status.as_u16(), &body["error"]["code"]), (want, &json!(code)), "{body}");
    assert_eq!(body["error"]["retryable"], json!(want == 503));
    assert!(body["error"]["message"].as_str().is_some_and(|text| !text.is_empty()), "{body}");
    let retry_after = usize::from(want == 503);
    assert_eq!((fields(&body).len(), fields(&body["error"]).len()), (1, 3 + retry_after), "{body}");
}

#[tokio::test]
async fn a_shake_answers_each_outcome_with_its_own_fields() {
    let scene = Scene::new(|_| {}).await;
    let start = "2026-02-16T12:00:00Z";
    let closed = json!({"outcome": "closed", "reason": "between_slots", "next_slot_at": start});
    assert_eq!(scene.shake(&Value::Null).await, closed);
    let scene = scene.in_slot();
    let mut last = Value::Null;
    for _ in 0..2 {
        let packet = scene.win(&last).await;
        assert_eq!(fields(&packet), ["history", "kind", "outcome", "sponsor", "ticket"]);
        assert_eq!(packet["sponsor"], "Acme");
        let ticket =
            URL_SAFE_NO_PAD.decode_to_vec(packet["ticket"].as_str().expect("text")).expect("base64url");
        assert_eq!(ticket.len(), ticket::seal::SEALED_LEN);
        assert_ne!(packet["ticket"], last["ticket"]);
        last = packet;
    }
    let mut answer = scene.shake(&last).await;
    while answer["outcome"] == "throttled" {
        assert_eq!(answer, json!({"outcome": "throttled", "retry_after_ms": 50}), "the node looks for more");
        tokio::time::sleep(Duration::from_millis(3)).await;
        answer = scene.shake(&last).await;
    }
    assert_eq!(answer, json!({"outcome": "nothing"}));
    scene.rules(&[("user_interval_ms", "700"), ("page_weight.logo", "1"), ("shows.page", "video")]).await;
    assert_eq!(scene.shake(&last).await, json!({"outcome": "throttled", "retry_after_ms": 700}));
    scene.advance(700);
    assert_eq!(scene.shake(&last).await, json!({"outcome": "page", "page": "logo", "kind": "video"}));
    scene.advance(2 * SLOT_MS);
    assert_eq!(scene.shake(&last).await, json!({"outcome": "closed", "reason": "over"}));
    let foreign = json!({ "history": last["history"] }).to_string();
    let answer = scene.send("POST", "/v1/shake", Some(&scene.token(7)), foreign.as_bytes()).await;
    assert_eq!(answer.0, StatusCode::OK);
    assert_eq!(scene.edge.node.issuer.counters.read().history_rejected, 1);
}

#[tokio::test]
async fn an_open_answers_the_packet_and_its_amount() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    let want = json!({"status": "opened", "packet_id": "5a5a5a5a-0-000000000000", "amount_fen": 123});
    for _ in 0..2 {
        assert_eq!(scene.open(USER, &ticket).await, (StatusCode::OK, want.clone()));
    }
    assert_eq!(scene.edge.node.issuer.counters.read().opens["opened"], 2);
}

#[tokio::test]
async fn a_ticket_altered_or_brought_by_another_user_gets_the_openers_code() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let ticket = scene.ticket().await;
    let mut altered = URL_SAFE_NO_PAD.decode_to_vec(&ticket).expect("base64url");
    altered[40] ^= 1;
    let bad = |answer| check_refused(answer, 400, "bad_ticket");
    bad(scene.open(USER, &URL_SAFE_NO_PAD.encode_to_string(altered)).await);
    bad(scene.open(USER + 1, &ticket).await);
    for text in ["", "not base64!", &ticket[1..], &format!("{ticket}AAAA")] {
        bad(scene.open(USER, text).await);
    }
}

#[tokio::test]
async fn without_a_valid_token_nothing_is_served() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let good = scene.token(USER);
    let mut forged = good.clone();
    forged.replace_range(20..21, if &good[20..21] == "A" { "B" } else { "A" });
    for (method, path) in [("POST", "/v1/shake"), ("POST", "/v1/open"), ("GET", "/v1/packets")] {
        for token in [None, Some("Bearer"), Some("Bearer "), Some("Basic abc"), Some(forged.as_str())] {
            check_refused(scene.send(method, path, token, b"").await, 401, "unauthorized");
        }
    }
    assert_eq!(scene.edge.node.issuer.counters.read().unauthorized, 15);
    scene.shake(&Value::Null).await;
    scene.advance(10 * SLOT_MS);
    check_refused(scene.send("POST", "/v1/shake", Some(&good), b"").await, 401, "token_expired");
}

#[tokio::test]
async fn of_a_strangers_request_no_body_is_read() {
    let scene = Scene::new(|_| {}).await;
    for path in ["/v1/shake", "/v1/open"] {
        let never = Body::from_stream(futures_util::stream::pending::<std::io::Result<Bytes>>());
        let request = Request::builder().method("POST").uri(path).body(never).expect("a request");
        let answered = tokio::time::timeout(Duration::from_secs(5), scene.router.clone().oneshot(request));
        let answer = answered.await.expect("the head is enough").expect("infallible");
        assert_eq!(answer.status(), StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test]
async fn what_is_no_call_is_refused_with_its_reason() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let token = scene.token(USER);
    let send = |method, path, body: &'static [u8]| scene.send(method, path, Some(&token), body);
    for body in [&b"{"[..], b"[]", b"\xff", br#"{"history":1}"#] {
        check_refused(send("POST", "/v1/shake", body).await, 400, "bad_request");
    }
    for body in [&b""[..], b"{}", br#"{"ticket":7}"#] {
        check_refused(send("POST", "/v1/open", body).await, 400, "bad_request");
    }
    let large = vec![b' '; BODY_LEN_MAX + 1];
    for path in ["/v1/shake", "/v1/open"] {
        check_refused(scene.send("POST", path, Some(&token), &large).await, 413, "too_large");
        check_refused(send("GET", path, b"").await, 405, "method_not_allowed");
    }
    check_refused(send("POST", "/v2/shake", b"").await, 404, "not_found");
    assert_eq!(send("GET", "/healthz", b"").await, (StatusCode::OK, json!({"status": "ok"})));
}

#[tokio::test]
async fn load_balancers_send_no_users_to_a_zone_that_is_failed_over() {
    let scene = Scene::new(|_| {}).await;
    for (state, epoch, is_well) in [(ZoneState::Failed, 1, false), (ZoneState::Active, 2, true)] {
        set_zone(&scene.deployment.kv, "a1", state, epoch).await;
        eventually("the node has read it", || scene.edge.node.status().failed_over != is_well).await;
        assert_eq!(health(State(Arc::clone(&scene.edge))).await.status().is_success(), is_well);
    }
}

#[tokio::test]
async fn load_balancers_send_no_users_to_a_node_that_is_cut_off() {
    let Scene { edge, deployment, .. } = Scene::new(|_| {}).await;
    let probe = async || health(State(Arc::clone(&edge))).await.status();
    deployment.kv.faults.set(Some(Fault::Unavailable));
    eventually("it notices", || !edge.node.status().problems.is_empty()).await;
    assert_eq!(probe().await, 200, "it may be an election");
    deployment.clock.advance(Duration::from_secs(6));
    assert_eq!(probe().await, 503);
    deployment.kv.faults.set(None);
    eventually("it has read the store again", || !edge.node.status().is_cut_off()).await;
    assert_eq!(probe().await, 200);
}

#[tokio::test]
async fn every_call_wants_a_session_if_its_row_says_so() {
    let scene = Scene::new(|_| {}).await;
    let rows = PortKind::Edge.calls().map(|(_, path)| path).filter(|path| path.starts_with('/'));
    // Those with a row, and those that are served.
    for path in rows.chain(calls().into_iter().map(|(path, _)| path)) {
        for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"] {
            let (status, ..) = ask(&scene.router, (method, path), &[], b"").await;
            let found = match status.as_u16() {
                405 => None,
                401 => Some(Right::Session),
                // No file has that digest, and the event has no pictures.
                404 if !path.starts_with("/v1/resources/") && !path.starts_with("/v1/event/") => None,
                _ => Some(Right::Anybody),
            };
            assert_eq!(found, PortKind::Edge.right(method, path), "{method} {path}: {status}");
        }
    }
}

#[tokio::test]
async fn a_node_that_only_opens_gets_users_and_is_degraded_like_the_others() {
    let Scene { opener, deployment, .. } = Scene::new(|_| {}).await;
    let node = deployment.start_as("a1", deployment.kv.faults.clone(), false);
    let config = EdgeConfig::new(CLUSTER.to_owned(), [7; 32]);
    let clock = Arc::clone(&deployment.clock);
    let edge = Edge::new(config, node, opener, clock);
    eventually("it knows the sessions", || edge.node.status().knows_sessions).await;
    assert!(health(State(Arc::clone(&edge))).await.status().is_success());
    assert_eq!(edge.node.status().boot_epoch, None);
    deployment.activate(|event| event.steering.rules.first.set("degrade", "L3").expect("a rule")).await;
    eventually("it is degraded", || edge.node.status().counters.level == 224).await;
}

#[tokio::test]
async fn a_page_of_another_origin_may_call_and_read_the_answer() {
    let scene = Scene::new(|_| {}).await;
    let send = async |method: &str, path: &str, token: &str| {
        let headers = [("authorization", token), ("origin", "https://spring.example")];
        ask(&scene.router, (method, path), &headers, b"").await
    };
    for (path, _) in calls() {
        let preflight = send("OPTIONS", path, "").await;
        let (status, headers, _) = &preflight;
        assert_eq!(*status, StatusCode::NO_CONTENT);
        assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_METHODS], "POST");
        assert_eq!(
            headers[header::ACCESS_CONTROL_ALLOW_HEADERS],
            "authorization, content-type, if-none-match, range, if-range"
        );
        let served = send("POST", path, &scene.token(USER)).await;
        let refused = send("POST", path, "").await;
        for (status, headers, _) in [&preflight, &served, &refused] {
            assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], "*", "{path} {status}");
        }
    }
    let (_, closed, _) = send("POST", "/v1/shake", &scene.token(USER)).await;
    assert_eq!(closed[header::ACCESS_CONTROL_EXPOSE_HEADERS], "date", "to count down by");
    let full = busy(false);
    assert_eq!(full.status(), StatusCode::SERVICE_UNAVAILABLE);
    for (name, value) in [
        (header::CONTENT_TYPE, "application/json"),
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "retry-after"),
        (header::RETRY_AFTER, "1"),
    ] {
        assert_eq!(full.headers()[&name], value, "{name}");
    }
}

#[tokio::test]
async fn an_open_without_an_answer_in_time_is_unknown_and_may_be_repeated() {
    let scene = Scene::new(|config| config.open_timeout = Duration::from_millis(10)).await.in_slot();
    let ticket = scene.ticket().await;
    scene.opener.slow.store(true, Ordering::SeqCst);
    check_refused(scene.open(USER, &ticket).await, 503, "unknown");
}
