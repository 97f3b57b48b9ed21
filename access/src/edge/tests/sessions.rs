//! Sessions: checked once, and over when they are revoked or their key is retired, whichever way their users come.

use std::collections::BTreeSet;

use access_client::link::pb::reply::Body as Said;
use access_client::link::pb::request::Call;
use access_client::link::pb::{Error, Ping};
use ticket::control::key_list_key;
use ticket::keys::KeyList;
use ticket::sessions::SessionKey;
use ticket::token::token_tag;
use world::clock::ManualClock;
use world::net::Taken;

use super::*;
use crate::testkit::{BUILD, EVENT};

/// Token for user 42 from the first slot on, made by another program in another language.
const OF_LOGIN_SERVICE: &str = "eyJhbGciOiJFZERTQSIsImtpZCI6ImxvZ2luIn0.eyJpc3MiOiJodHRwczovL2xvZ2luLmV4YW1wbGUiLCJhdWQiOiJnYWxhIiwic3ViIjoiNDIiLCJpYXQiOjE3NzEyNDMxOTAsImV4cCI6MTc3MTI0MzgwMH0.75Egz2Gc2hRXEg15z3Fwwn1bIQdEI5XOBLwGo5xq17rh2pykWffFaR02futyHmBFJVkQqpqkzPot_vQZh2uDCg";

fn source(address: &str) -> Source {
    address.parse::<std::net::SocketAddr>().expect("an address").into()
}

fn key(number: u8) -> SigningKey {
    SigningKey::from_bytes([number; 32])
}

/// Sessions of a node to which the store has shown one key.
struct NodeSessions {
    sessions: Sessions,
    known: StatusSnapshot,
}

impl NodeSessions {
    fn new(shared: u8, session_key: u8) -> NodeSessions {
        let config = EdgeConfig::new(CLUSTER.to_owned(), [shared; 32]);
        let record = SessionRecord::new("own", key(session_key).verifying_key());
        let known =
            StatusSnapshot { sessions: Some(Arc::new(record)), trusts: true, ..StatusSnapshot::default() };
        NodeSessions { sessions: Sessions::new(&config, Arc::default(), 10), known }
    }

    /// Returns the user of a token, and the countersigned one if the signature had to be checked.
    fn read(&self, from: Source, token: &str, now_ms: u64) -> Result<(UserId, Option<String>), &'static str> {
        let read =
            self.sessions.read(token.as_bytes(), from, &self.known, ManualClock::at(UnixMs(now_ms)).read());
        read.map(|(session, renewed)| (session.user, renewed))
            .map_err(|rejection| refusal_of(&rejection).code)
    }

    fn user_from(&self, from: Source, token: &str, now_ms: u64) -> Result<UserId, &'static str> {
        self.read(from, token, now_ms).map(|(user, _)| user)
    }

    fn user(&self, token: &str, now_ms: u64) -> Result<UserId, &'static str> {
        self.user_from(Source::default(), token, now_ms)
    }
}

fn issue(number: u8, user: u64, expires: u64) -> String {
    token::issue(&key(number), CLUSTER, UserId(user), UnixMs(0)..UnixMs(expires))
}

#[test]
fn another_token_is_another_user_however_many_are_known() {
    let node = NodeSessions::new(7, 5);
    let tokens: Vec<String> = (0..100).map(|user| issue(5, user, 1_000)).collect();
    for _ in 0..2 {
        for (number, token) in (0..).zip(&tokens) {
            assert_eq!(node.user(token, 1), Ok(UserId(number)));
        }
    }
    assert!(node.sessions.genuine.len() <= 10, "{}", node.sessions.genuine.len());
}

#[test]
fn what_is_not_genuine_is_not_kept_and_stays_refused() {
    let node = NodeSessions::new(7, 5);
    // Expired, too: the signature is checked first, so it is a bad token and limited as one.
    let known = issue(5, 1, 1_000);
    let forged = issue(6, 1, 5);
    let over = issue(5, 1, 5);
    assert_eq!(node.user(&known, 9), Ok(UserId(1)));
    for _ in 0..2 {
        assert_eq!(node.user(&forged, 9), Err("unauthorized"));
        assert_eq!(node.user(&over, 9), Err("token_expired"));
        assert_eq!(node.user("no token", 9), Err("unauthorized"));
        assert_eq!(node.user(&"x".repeat(5_000), 9), Err("unauthorized"));
    }
    assert_eq!(node.sessions.genuine.len(), 2);
}

#[test]
fn an_address_that_sends_bad_tokens_has_to_wait_but_not_its_known_sessions() {
    let node = NodeSessions::new(7, 5);
    let [known, new] = [1, 2].map(|user| issue(5, user, 100_000));
    assert_eq!(node.user(&known, 9), Ok(UserId(1)));
    for _ in 0..BAD_TOKENS_MAX {
        assert_eq!(node.user("no token", 9), Err("unauthorized"));
    }
    assert_eq!(node.user(&new, 9), Err("too_many_attempts"));
    assert_eq!(node.user(&known, 9), Ok(UserId(1)));
    assert_eq!(node.user_from(source("10.0.0.2:1"), &new, 9), Ok(UserId(2)));
    assert_eq!(node.user("no token", 9_000), Err("unauthorized"), "it may go on later");
}

#[test]
fn neither_a_stranger_behind_the_same_proxy_nor_tokens_that_are_over_hold_up_a_user() {
    let node = NodeSessions::new(7, 5);
    let proxy = Source::PROXY;
    let [over, new, other] = [(1, 5), (2, 100_000), (3, 100_000)].map(|(user, at)| issue(5, user, at));
    for _ in 0..=BAD_TOKENS_MAX {
        assert_eq!(node.user_from(proxy, "no token", 9), Err("unauthorized"));
        assert_eq!(node.user(&over, 9), Err("token_expired"));
    }
    assert_eq!(node.user_from(proxy, &new, 9), Ok(UserId(2)));
    assert_eq!(node.user(&other, 9), Ok(UserId(3)));
}

#[test]
fn what_one_node_has_checked_no_other_checks_again() {
    let here = NodeSessions::new(7, 5);
    let elsewhere = NodeSessions::new(7, 5);
    let anybody = Source::default();
    let token = issue(5, 1, 1_000);
    let (user, countersigned) = here.read(anybody, &token, 9).expect("genuine");
    let countersigned = countersigned.expect("the signature was checked");
    assert_eq!((user, here.read(anybody, &token, 9)), (UserId(1), Ok((UserId(1), None))));

    // Not even a broken signature is noticed.
    let broken = countersigned[..countersigned.len() - 1].to_owned();
    for token in [&countersigned, &broken] {
        assert_eq!(elsewhere.read(anybody, token, 9), Ok((UserId(1), None)));
    }
    assert_eq!(elsewhere.sessions.genuine.len(), 0);
    assert_eq!(elsewhere.user(&countersigned, 1_000), Err("token_expired"));

    // Nodes that share another key look at the signature.
    let renewed = NodeSessions::new(8, 5).read(anybody, &countersigned, 9);
    assert!(matches!(renewed, Ok((UserId(1), Some(own))) if own != countersigned));
    // A crowd whose key was retired does not keep its network from logging in again.
    let rotated = NodeSessions::new(7, 6);
    for _ in 0..=BAD_TOKENS_MAX {
        assert_eq!(rotated.user(&countersigned, 9), Err("unauthorized"));
    }
    assert_eq!(rotated.user(&issue(6, 1, 1_000), 9), Ok(UserId(1)));
}

/// Shakes, and returns the countersigned token of the answer, if it has one.
pub(super) async fn renewed(scene: &Scene, token: &str) -> Option<String> {
    let token = [("authorization", token)];
    let (status, headers, _) = ask(&scene.router, ("POST", "/v1/shake"), &token, b"").await;
    assert_eq!(status, StatusCode::OK);
    let mut exposed = headers.get_all(header::ACCESS_CONTROL_EXPOSE_HEADERS).iter();
    let is_exposed = exposed.any(|name| name == "session-token");
    assert_eq!(is_exposed, headers.contains_key(SESSION_TOKEN), "pages need both");
    headers.get(SESSION_TOKEN).map(|token| format!("Bearer {}", token.to_str().expect("text")))
}

#[tokio::test]
async fn the_first_answer_of_a_session_brings_the_token_for_all_others() {
    let scene = Scene::new(|_| {}).await;
    let first = scene.token(USER);
    let second = renewed(&scene, &first).await.expect("its signature was checked");
    assert!(second.ends_with(&first["Bearer ".len()..]));
    assert!(first != second);
    assert_eq!([renewed(&scene, &first).await, renewed(&scene, &second).await], [None, None]);
}

#[tokio::test]
async fn a_read_brings_the_countersigned_token_also_to_a_second_client() {
    let scene = Scene::new(|_| {}).await;
    let bare = scene.token(USER);
    let countersigned = renewed(&scene, &bare).await.expect("its signature was checked");
    for (token, expected) in [(&bare, countersigned.strip_prefix("Bearer ")), (&countersigned, None)] {
        let token = [("authorization", token.as_str())];
        let (_, headers, _) = ask(&scene.router, ("GET", "/v1/resources/manifest"), &token, b"").await;
        assert_eq!(headers.get(SESSION_TOKEN).map(|token| token.to_str().expect("text")), expected);
    }
}

/// Changes what the store says of sessions, until the node knows.
pub(super) async fn change(scene: &Scene, change: impl FnOnce(&mut SessionRecord)) {
    let known = || scene.edge.node.status.load().sessions.clone().expect("the node knows sessions");
    let mut record = SessionRecord::clone(&known());
    change(&mut record);
    scene.deployment.kv.put(SESSIONS_KEY.as_bytes(), &encode(&record)).await.expect("put");
    eventually("the node knows the change", || *known() == record).await;
}

/// Checks the status of a shake with this token over general HTTP and on the fast path.
pub(super) async fn check(scene: &Scene, token: &str, status: u16) {
    assert_eq!(scene.send("POST", "/v1/shake", Some(token), b"").await.0.as_u16(), status, "{token}");
    let request = format!("POST /v1/shake HTTP/1.1\r\nauthorization: {token}\r\n\r\n");
    let mut answer = Vec::new();
    let taken = fast_path(&scene.edge).answer(request.as_bytes(), (Source::default(), None), &mut answer);
    assert!(matches!(taken, Taken::Answered(length) | Taken::Expedited(length) if length == request.len()));
    assert!(answer.starts_with(format!("HTTP/1.1 {status} ").as_bytes()), "{token}");
}

#[tokio::test]
async fn a_session_ends_on_every_way_when_it_is_revoked_or_its_key_is_retired() {
    let scene = Scene::new(|_| {}).await;
    let own = scene.token(7);
    let login = format!("Bearer {OF_LOGIN_SERVICE}");
    check(&scene, &login, 401).await;
    let issuer = Some("https://login.example".to_owned());
    let added = SessionKey { key: key(0x21).verifying_key(), issuer };
    change(&scene, |known| known.add("login", &added).expect("added")).await;
    let countersigned = renewed(&scene, &login).await.expect("its signature was checked");
    let both = async |status| {
        for token in [&login, &countersigned] {
            check(&scene, token, status).await;
        }
        check(&scene, &own, 200).await;
    };
    both(200).await;
    let (mut link, _) = link::open(&scene.edge, &countersigned).await.expect("welcome");

    let users = BTreeSet::from([UserId(USER)]);
    let now = scene.deployment.clock.now();
    change(&scene, |known| known.revoke(&users, &BTreeSet::new(), now).expect("revoked")).await;
    both(401).await;
    link.send([(1, Call::Ping(Ping {}))]).await.expect("sent");
    let said = link::answer(&mut link, 1).await;
    assert!(matches!(said, Said::Error(Error { code, .. }) if code == "unauthorized"));
    assert!(link.receive().await.is_err(), "a link ends with its session");

    change(&scene, |known| known.users.clear()).await;
    both(200).await;
    change(&scene, |known| known.retire("login").expect("retired")).await;
    both(401).await;
    let tokens = BTreeSet::from([token_tag(&own["Bearer ".len()..])]);
    change(&scene, |known| known.revoke(&BTreeSet::new(), &tokens, now).expect("revoked")).await;
    check(&scene, &own, 401).await;
    scene.advance(1_000);
    check(&scene, &scene.token(8), 200).await;
}

#[tokio::test]
async fn who_has_stolen_the_shared_key_acts_as_anybody_until_the_keys_of_a_node_are_revoked() {
    let scene = Scene::new(|_| {}).await;
    let own = renewed(&scene, &scene.token(7)).await.expect("its signature was checked");
    let (mut session, _) = scene
        .edge
        .session(own.strip_prefix("Bearer "), Source::default(), scene.edge.clock.read())
        .expect("valid");
    session.user = UserId(666);
    let stolen = Countersigner::new(&scene.edge.config.shared_key.0, CLUSTER);
    let forged = format!("Bearer {}", stolen.countersign("never signed", &session));
    check(&scene, &forged, 200).await;
    let (mut link, _) = link::open(&scene.edge, &forged).await.expect("welcome");

    let list = KeyList { nodes: ["b1".parse().expect("a node")].into(), ..KeyList::none() };
    scene.deployment.kv.put(key_list_key(BUILD).as_bytes(), &encode(&list)).await.expect("put");
    eventually("the node knows", || !scene.edge.trusts()).await;
    check(&scene, &forged, 401).await;
    check(&scene, &own, 200).await;
    link.send([(1, Call::Ping(Ping {}))]).await.expect("sent");
    let said = link::answer(&mut link, 1).await;
    assert!(matches!(said, Said::Error(Error { code, .. }) if code == "unavailable"));
    assert!(link.receive().await.is_err());
    assert!(link::open(&scene.edge, &forged).await.is_err());
    let (mut link, _) = link::open(&scene.edge, &own).await.expect("welcome");
    link.send([(1, Call::Ping(Ping {}))]).await.expect("sent");
    assert!(matches!(link::answer(&mut link, 1).await, Said::Pong(_)));
}

#[tokio::test]
async fn a_session_for_one_event_counts_in_no_other() {
    let scene = Scene::new(|_| {}).await;
    for (event, status) in [(EVENT, 200), ("another", 401)] {
        let valid = START..START.plus(Duration::from_secs(60));
        let token = token::issue(&scene.session, &format!("{CLUSTER}/{event}"), UserId(USER), valid);
        check(&scene, &format!("Bearer {token}"), status).await;
    }
}

#[tokio::test]
async fn nobody_is_sent_to_log_in_again_by_a_node_that_does_not_know_the_keys_yet() {
    let scene = Scene::new(|_| {}).await;
    let fresh = Deployment::new(&[(0, &["a1"], 1)], 0);
    let opener = Arc::clone(&scene.opener) as Arc<dyn Opener>;
    let clock = Arc::clone(&fresh.clock);
    let edge = Edge::new(scene.edge.config.clone(), fresh.start("a1"), opener, clock);
    let refusal =
        edge.session(Some(&scene.token(USER)["Bearer ".len()..]), Source::default(), edge.clock.read()).err();
    assert!(refusal.is_some_and(|refusal| refusal.code == "unavailable" && refusal.retryable));
}
