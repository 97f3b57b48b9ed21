//! The fast path beside the router: the same bytes sent to two listeners of one edge.

use std::future::pending;

use access_client::priority::Class;
use futures_util::{StreamExt, stream};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use world::net::{Connection, Limits, Port, Taken, serve};

use super::*;

/// Ends a connection, on the fast path or behind it.
const LAST: &[u8] = b"GET /healthz HTTP/1.1\r\nconnection: close\r\n\r\n";

/// Begins the dates of the edge, which are event time. hyper's own answers have the machine's.
const TODAY: &str = "date: Mon, 16 Feb 2026 ";

/// Sends the parts on one connection. Returns everything that came until it closed, but for hyper's dates.
async fn exchange(edge: &Arc<Edge>, is_fast: bool, parts: &[&[u8]]) -> String {
    let (mut client, server) = duplex(1 << 16);
    let limits = Limits { request_timeout_ms: 300, ..Limits::for_people("edge") };
    let port = Port { busy, fast_path: is_fast.then(|| fast_path(edge)), ..Port::from(limits) };
    let incoming =
        stream::iter([Ok::<_, std::io::Error>(Connection::new(server, None))]).chain(stream::pending());
    let serving = tokio::spawn(serve(Box::pin(incoming), router(Arc::clone(edge)), port, pending()));
    for part in parts {
        // The server may have closed it already.
        let _ = client.write_all(part).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.expect("text, and then the end");
    serving.abort();
    let is_hypers = |line: &str| line.starts_with("date: ") && !line.starts_with(TODAY);
    answers.split_inclusive('\n').filter(|line| !is_hypers(line)).collect()
}

fn request(line: &str, headers: &[&str], body: &str) -> String {
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    format!("{line}\r\nhost: x\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

/// Returns a scene whose user has a ticket that is issued again at every shake.
async fn scene() -> Scene {
    let scene = Scene::new(|_| {}).await.in_slot();
    scene.ticket().await;
    scene
}

#[test]
fn the_fast_path_answers_as_the_router_does() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let scene = runtime.block_on(scene());
    let good = format!("authorization: {}", scene.token(USER));
    let forged = good.replace("Bearer Ag", "Bearer Ah");
    let lines = prop_oneof![
        6 => Just("POST /v1/shake HTTP/1.1"),
        2 => Just("POST /v1/open HTTP/1.1"),
        1 => Just("POST /v1/shake?a=b HTTP/1.1"),
        1 => Just("GET /v1/shake HTTP/1.1"),
    ];
    let tokens = prop_oneof![4 => Just(good.clone()), 1 => Just(forged), 1 => Just("accept: */*".to_owned())];
    let others =
        proptest::sample::subsequence(vec!["Connection: Keep-Alive", "Origin: http://a", "x:  y "], 0..=3);
    let history = json!({ "history": "A".repeat(44) }).to_string();
    let bodies = ["", "{}", " {}", "{", "[]", r#"{"history":7}"#, r#"{"history":"\u0041"}"#, &history];
    let bodies = proptest::sample::select(bodies.map(str::to_owned).to_vec());
    let requests = proptest::collection::vec((lines, tokens, others, bodies), 1..4);
    let cut = proptest::option::of(any::<proptest::sample::Index>());
    let mut runner = TestRunner::new(Config { cases: 96, failure_persistence: None, ..Config::default() });
    let checked = runner.run(&(requests, cut), |(requests, cut)| {
        let mut sent = String::new();
        for (line, token, others, body) in &requests {
            let mut headers: Vec<&str> = others.clone();
            // The router does not wait for a stranger's body: what it does then depends on what has arrived.
            headers.push(if cut.is_some() { &good } else { token });
            sent += &request(line, &headers, body);
        }
        let (first, second) = sent.as_bytes().split_at(cut.map_or(0, |cut| cut.index(sent.len())));
        let parts = [first, second, LAST];
        let fast = runtime.block_on(exchange(&scene.edge, true, &parts));
        prop_assert!(fast.starts_with("HTTP/1.1 "), "{sent}: {fast}");
        prop_assert_eq!(fast, runtime.block_on(exchange(&scene.edge, false, &parts)));
        Ok(())
    });
    checked.expect("the same answers");
}

#[tokio::test]
async fn what_is_large_or_odd_gets_the_routers_answer() {
    let scene = scene().await;
    let token = format!("authorization: {}", scene.token(USER));
    let line = "POST /v1/shake HTTP/1.1";
    let chunked = format!("{line}\r\n{token}\r\ntransfer-encoding: chunked\r\n\r\n2\r\n{{}}\r\n0\r\n\r\n");
    for (sent, status) in [
        (chunked, "200 OK"),
        (request(line, &[&token, "expect: 100-continue"], "{}"), "100 Continue"),
        (request(line, &[&token, &format!("x: {}", "y".repeat(9_000))], "{}"), "200 OK"),
        (request(line, &[&token, &format!("x: {}", "y".repeat(70_000))], "{}"), "431 Request"),
        (request(line, &[&token], &" ".repeat(BODY_LEN_MAX + 1)), "413 Payload"),
        (request(line, &[&token], "{}").replace("\r\n", "\n"), "200 OK"),
    ] {
        let fast = exchange(&scene.edge, true, &[sent.as_bytes(), LAST]).await;
        assert!(fast.starts_with(&format!("HTTP/1.1 {status}")), "{fast}");
        assert_eq!(fast, exchange(&scene.edge, false, &[sent.as_bytes(), LAST]).await);
    }
}

#[tokio::test]
async fn a_degraded_node_refuses_the_same_users_on_both_ways_and_tells_time_and_load() {
    const INTERVAL: &str = "hongbao-interval-ms: ";
    let scene = scene().await;
    let steer = |event: &mut EventRecord| {
        event.steering.rules.first.set("degrade", "L3").expect("a rule");
    };
    scene.deployment.activate(steer).await;
    let counters = &scene.edge.node.issuer.counters;
    let now = scene.deployment.clock.now();
    eventually("it is degraded", || counters.level.load(Ordering::Relaxed) == 224).await;
    for (is_served, status) in [(true, "200 OK"), (false, "503 Service Unavailable")] {
        let is_meant = |user: &u64| (224 <= Class::Shake.priority(UserId(*user), now)) == is_served;
        let user = (1..).find(is_meant).expect("a user");
        let rests = Shaken::Throttled { retry_after_ms: 2_000 };
        eventually("the user rests", || scene.edge.node.shake(UserId(user), None) == rests).await;
        let token = format!("authorization: {}", scene.token(user));
        let send = async |is_fast| {
            let [shake, open] = ["POST /v1/shake HTTP/1.1", "POST /v1/open HTTP/1.1"]
                .map(|line| request(line, &[&token], "{}"));
            let answers = exchange(&scene.edge, is_fast, &[shake.as_bytes(), open.as_bytes(), LAST]).await;
            // Each has its own.
            for told in answers.lines().filter_map(|line| line.strip_prefix(INTERVAL)) {
                assert!((2_000..=3_000).contains(&told.parse::<u64>().expect("a number")), "{answers}");
            }
            let lines = answers.split_inclusive('\n');
            lines.map(|line| if line.starts_with(INTERVAL) { INTERVAL } else { line }).collect::<String>()
        };
        // Only the first answers bring a new token.
        send(true).await;
        let fast = send(true).await;
        assert!(fast.starts_with(&format!("HTTP/1.1 {status}")), "{fast}");
        for header in [&*format!("{TODAY}12:00:00 GMT"), "hongbao-level: 224", INTERVAL] {
            assert_eq!(fast.matches(header).count(), 3, "{header}: {fast}");
        }
        assert_eq!(fast, send(false).await);
    }
    assert_eq!(counters.shed[Class::Shake as usize].load(Ordering::Relaxed), 3);
}

#[tokio::test]
async fn only_whole_plain_requests_are_taken() {
    let scene = scene().await;
    let token = format!("authorization: {}", scene.token(USER));
    let path = fast_path(&scene.edge);
    // Bytes that are taken; none of an incomplete request.
    let take = |input: &str| match path.answer(input.as_bytes(), (Source::default(), None), &mut Vec::new()) {
        Taken::Answered(length) | Taken::Expedited(length) | Taken::Pending(length, _) => Some(length),
        Taken::Incomplete(_) => Some(0),
        Taken::Other(_) => None,
    };
    // Length of the request after which general HTTP gives the connection back.
    let lent = |input: &str| match path.answer(input.as_bytes(), (Source::default(), None), &mut Vec::new()) {
        Taken::Incomplete(length) | Taken::Other(length) => length,
        Taken::Answered(_) | Taken::Expedited(_) | Taken::Pending(..) => None,
    };
    let line = "POST /v1/shake HTTP/1.1";
    let plain = request(line, &[&token, "Connection: keep-alive"], "{}");
    for length in 0..plain.len() {
        assert_eq!(take(&plain[..length]), Some(0), "{length} bytes");
    }
    for input in [&plain, &format!("{plain}{plain}")] {
        assert_eq!(take(input), Some(plain.len()));
    }
    let list = request("GET /v1/packets HTTP/1.1", &[&token], "");
    assert_eq!(lent(&format!("{list}{plain}")), Some(list.len()));
    assert_eq!(lent(&plain[..plain.len() - 1]), Some(plain.len()), "the end of the body is late");
    assert_eq!(lent(&list.replace("host: x", "connection: close")), None);
    let open = plain.replace("shake", "open");
    assert_eq!(take(&open), Some(open.len()));
    for other in [
        plain.replace("\r\n", "\n"),
        plain.replace("host: x\r\n", "host: x\n"),
        plain.replace("\r\n\r\n", "\r\n\n"),
        format!("{line}\r\n\n"),
        plain.replace("HTTP/1.1", "HTTP/1.0"),
        plain.replace("/v1/shake", "/v1/shakes"),
        plain.replace("keep-alive", "close"),
        plain.replace("keep-alive", "upgrade"),
        plain.replace("content-length: 2", "content-length: +2"),
        plain.replace("content-length: 2", "content-length: 2, 2"),
        plain.replace("content-length: 2", "content-length: 4097"),
        plain.replace("content-length: 2", "content-length: 99999999999999999999"),
        request(line, &[&token, "content-length: 2"], "{}"),
        request(line, &[&token, &token], "{}"),
        request(line, &[&token, "transfer-encoding: chunked"], "0\r\n\r\n"),
        request(line, &[&token, "expect: 100-continue"], "{}"),
        request(line, &[&token, "x : y"], "{}"),
        request(line, &["x: y"; 40], "{}"),
        "PRI * HTTP/2.0\r\n".to_owned(),
    ] {
        assert_eq!(take(&other), None, "{other}");
    }
}

#[tokio::test]
async fn at_a_full_port_a_user_who_has_just_shaken_stays_and_a_stranger_makes_room() {
    let scene = scene().await;
    let session = format!("authorization: {}", scene.token(USER));
    let is_answered = async |connection: &mut Connection, headers: &[&str]| {
        let sent = connection.write_all(request("POST /v1/shake HTTP/1.1", headers, "").as_bytes()).await;
        sent.is_ok() && connection.read(&mut [0; 4_096]).await.is_ok_and(|count| 0 < count)
    };
    for is_fast in [true, false] {
        let (incoming, dial) = super::link::network();
        let limits = Limits { connections: 1, ..Limits::for_people("edge") };
        let port = Port { fast_path: is_fast.then(|| fast_path(&scene.edge)), ..limits.into() };
        tokio::spawn(serve(incoming, scene.router.clone(), port, pending()));
        let mut stranger = dial();
        assert!(is_answered(&mut stranger, &[&session]).await);
        assert!(is_answered(&mut stranger, &[]).await);
        // The first newcomer only finds out since when the stranger is idle.
        drop(dial());
        let mut user = dial();
        assert!(is_answered(&mut user, &[&session]).await, "the stranger stays");
        for _ in 0..3 {
            assert!(!is_answered(&mut dial(), &[&session]).await, "a newcomer comes first");
        }
        assert!(is_answered(&mut user, &[&session]).await);
    }
}

#[tokio::test]
async fn a_body_that_claims_to_be_grpc_has_the_deadline_of_others() {
    let scene = scene().await;
    for path in ["/v1/open", "/hongbao.link.v1.Calls/Shake"] {
        let session = format!("authorization: {}", scene.token(USER));
        let whole =
            request(&format!("POST {path} HTTP/1.1"), &[&session, "content-type: application/grpc"], "12345");
        let head = [&whole.as_bytes()[..whole.len() - 5]];
        tokio::time::timeout(Duration::from_secs(10), exchange(&scene.edge, true, &head)).await.expect(path);
    }
}

#[tokio::test]
async fn only_a_packet_expedites_the_next_request() {
    let scene = Scene::new(|_| {}).await.in_slot();
    scene.ticket().await;
    let shake = request("POST /v1/shake HTTP/1.1", &[&format!("authorization: {}", scene.token(USER))], "");
    // The ticket is issued again until the session ends.
    for (after_ms, expected) in [(1_000, true), (11 * SLOT_MS, false)] {
        scene.advance(after_ms);
        let mut answer = Vec::new();
        let taken = fast_path(&scene.edge).answer(shake.as_bytes(), (Source::default(), None), &mut answer);
        assert_eq!(matches!(taken, Taken::Expedited(_)), expected, "{}", String::from_utf8_lossy(&answer));
    }
}
