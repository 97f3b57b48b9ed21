//! Long links, over the same edge as the calls over HTTP.

use std::future::pending;
use std::mem::take;

use access_client::link::pb::reply::Body as Said;
use access_client::link::pb::request::Call;
use access_client::link::pb::{self, State};
use access_client::link::{FORMAT, Link, MESSAGE_BYTES_MAX, put_message, take_message};
use access_client::wire::{WonPacket, ticket_text};
use access_client::{CallError, Client, Links, Session};
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use world::net::{Connection, Incoming, Limits, Net, Port};

use super::*;
use crate::link::serve;

const LIMITS: Limits = Limits { request_timeout_ms: 200, idle_timeout_ms: 900, ..Limits::for_people("link") };
const SOON: Duration = Duration::from_secs(60);

/// Returns an app's end of a connection.
fn dial(edge: &Arc<Edge>, buffer: usize) -> DuplexStream {
    let (client, server) = duplex(buffer);
    let incoming =
        stream::iter([Ok::<_, std::io::Error>(Connection::new(server, None))]).chain(stream::pending());
    tokio::spawn(serve(Arc::clone(edge), Box::pin(incoming), Port::from(LIMITS), pending()));
    client
}

fn hello(token: &str) -> Call {
    let token = token.strip_prefix("Bearer ").expect("a header's value").to_owned();
    Call::Hello(pb::Hello { format: FORMAT, token })
}

pub(super) async fn open(edge: &Arc<Edge>, token: &str) -> std::io::Result<(Link, pb::Welcome)> {
    let token = token.strip_prefix("Bearer ").expect("a header's value");
    Link::open(Connection::new(dial(edge, 1 << 16), None), token).await
}

async fn next(link: &mut Link) -> (u64, Said) {
    let reply = timeout(SOON, link.receive()).await.expect("a reply in time").expect("a reply");
    (reply.id, reply.body.expect("a body"))
}

/// Returns the next reply, which has to be that to request `id`. News come at any time.
pub(super) async fn answer(link: &mut Link, id: u64) -> Said {
    loop {
        match next(link).await {
            (0, Said::State(_) | Said::Credited(_)) => {}
            (replied, said) => {
                assert_eq!(replied, id, "{said:?}");
                return said;
            }
        }
    }
}

/// Sends requests and other bytes, in pieces; returns what came until the node ended the link, and how long that took.
async fn until_closed(edge: &Arc<Edge>, calls: &[Call], pieces: &[&[u8]]) -> (Vec<Said>, Duration) {
    let mut client = dial(edge, 1 << 16);
    let mut sent = Vec::new();
    let since = Instant::now();
    for call in calls {
        put_message(&pb::Request { id: 1, call: Some(call.clone()) }, &mut sent);
    }
    for piece in pieces {
        client.write_all(&[&take(&mut sent)[..], *piece].concat()).await.expect("the link is open");
        sleep(Duration::from_millis(20)).await;
    }
    let mut read = Vec::new();
    timeout(SOON, client.read_to_end(&mut read)).await.expect("the node ends the link").expect("its end");
    let mut rest = &read[..];
    let mut said = Vec::new();
    while let Some(reply) = take_message::<pb::Reply>(&mut rest).expect("replies") {
        said.extend(reply.body);
    }
    (said, since.elapsed())
}

#[tokio::test]
async fn every_request_of_the_protocol_wants_a_session_if_its_row_says_so() {
    let scene = Scene::new(|_| {}).await;
    let protocol = include_str!("../../../client/proto/link.proto");
    let (fields, _) =
        protocol.split_once("oneof call {").and_then(|(_, rest)| rest.split_once('}')).expect("calls");
    let fields: Vec<Vec<&str>> = fields.split(';').map(|field| field.split_whitespace().collect()).collect();
    assert_eq!(fields.len(), PortKind::Link.calls().count() + 1);
    for field in fields {
        let [.., name, "=", number] = field[..] else { continue };
        // A frame with this field, which is empty.
        let frame = [2, number.parse::<u8>().expect("a number") << 3 | 2, 0];
        let request: pb::Request = take_message(&mut &frame[..]).expect("a request").expect("a whole one");
        let call = request.call.expect("a call");
        let (said, _) = until_closed(&scene.edge, &[call], &[b""]).await;
        let is_refused = matches!(&said[..], [Said::Error(error)] if error.code == "unauthorized");
        let found = if is_refused { Right::Session } else { Right::Anybody };
        assert_eq!(PortKind::Link.right("Request", name), Some(found), "{name}");
    }
}

#[tokio::test]
async fn a_link_serves_what_http_serves_and_no_reply_waits_for_another() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let won = scene.ticket().await;
    let (mut link, welcome) = open(&scene.edge, &scene.token(USER)).await.expect("welcome");
    assert_eq!((welcome.heartbeat_ms, welcome.now_ms), (300, scene.deployment.clock.now().0));
    link.send([(7, Call::Shake(pb::Shake::default()))]).await.expect("sent");
    let Said::Packet(pb::Packet { ticket, .. }) = answer(&mut link, 7).await else { panic!("no packet") };
    assert_eq!(URL_SAFE_NO_PAD.encode_to_string(&ticket), won, "it is issued again until it is opened");

    scene.opener.slow.store(true, Ordering::SeqCst);
    let open = Call::Open(pb::Open { ticket });
    link.send([(8, open), (9, Call::Ping(pb::Ping {}))]).await.expect("sent");
    assert!(matches!(answer(&mut link, 9).await, Said::Pong(_)));
    scene.opener.go_on.notify_one();
    let Said::Opened(opened) = answer(&mut link, 8).await else { panic!("it is not opened") };
    let pb::Opened { packet_id, amount_fen } = opened;
    link.send([(10, Call::ListPackets(pb::ListPackets { after: packet_id.clone() }))]).await.expect("sent");
    let Said::Packets(list) = answer(&mut link, 10).await else { panic!("no list") };
    let listed = &list.packets[0];
    assert_eq!((&listed.packet_id, listed.amount_fen, list.more), (&packet_id, amount_fen, true));
    let counted = scene.edge.node.issuer.counters.read();
    assert_eq!((counted.opens["opened"], counted.repeated), (1, 1));

    scene.advance(10 * SLOT_MS);
    link.send([(11, Call::Ping(pb::Ping {}))]).await.expect("sent");
    assert!(matches!(answer(&mut link, 11).await, Said::Error(error) if error.code == "token_expired"));
    assert!(link.receive().await.is_err(), "a link ends with its session");
}

/// A network in which every address is that of one edge.
struct To(Arc<Edge>);

#[async_trait]
impl Net for To {
    async fn listen(&self, _address: &str) -> std::io::Result<Incoming> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _address: &str) -> std::io::Result<Connection> {
        Ok(Connection::new(dial(&self.0, 1 << 16), None))
    }
}

#[tokio::test]
async fn a_client_makes_its_calls_over_links_too() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let won = scene.ticket().await;
    let net: Arc<dyn Net> = Arc::new(To(Arc::clone(&scene.edge)));
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Links::new(&net, &["a1".to_owned()]), 1, clock);
    let session = |user| Session::new(scene.token(user)["Bearer ".len()..].to_owned());
    let mut user = session(USER);
    let shaken = client.shake(&mut user).await.expect("an answer");
    let Shaken::Packet(WonPacket { ticket, .. }) = shaken else { panic!("{shaken:?}") };
    assert_eq!(ticket_text(&ticket), won);

    sleep(2 * Duration::from_millis(LIMITS.idle_timeout_ms)).await;
    let opened = client.open(&mut user, &ticket, Duration::ZERO).await.expect("the lost link costs nothing");
    let list = client.packets(&mut user, Some(opened.packet)).await.expect("a list");
    assert_eq!((list.packets[0].packet, list.packets[0].opened_ms, list.more), (opened.packet, START, true));
    let stolen = client.open(&mut session(USER + 1), &ticket, Duration::ZERO).await;
    assert!(
        matches!(&stolen, Err(CallError::Refused(refusal)) if refusal.code == "bad_ticket"),
        "{stolen:?}"
    );

    scene.rules(&[("degrade", "L2")]).await;
    scene.advance(3_000);
    // The node tells its links a moment later.
    sleep(Duration::from_millis(300)).await;
    client.shake(&mut user).await.expect("an answer");
    let Err(CallError::Busy { retry_after }) = client.shake(&mut user).await else { panic!("no rest") };
    assert!((2_000..=3_000).contains(&retry_after.as_millis()), "as the node asks: {retry_after:?}");
}

#[tokio::test]
async fn a_stranger_gets_the_reason_and_no_link() {
    let scene = Scene::new(|_| {}).await;
    let [token, other] = [USER, USER + 1].map(|user| scene.token(user));
    let refused = async |call: Call| match &until_closed(&scene.edge, &[call], &[b""]).await.0[..] {
        [Said::Error(error)] => error.code.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(hello("Bearer x")).await, "unauthorized");
    assert_eq!(refused(Call::Ping(pb::Ping {})).await, "unauthorized");
    let unheard_of = pb::Hello { format: 2, token: token[7..].to_owned() };
    assert_eq!(refused(Call::Hello(unheard_of)).await, "bad_request");
    open(&scene.edge, &token).await.expect("welcome");
    // Bad tokens count for the address, whichever way they come.
    for _ in 0..BAD_TOKENS_MAX {
        assert!(scene.edge.session(Some("x"), Source::default(), scene.edge.clock.read()).is_err());
    }
    assert_eq!(refused(hello(&other)).await, "too_many_attempts");
    open(&scene.edge, &token).await.expect("known sessions go on");
}

#[tokio::test]
async fn a_link_ends_without_a_hello_the_rest_of_a_request_or_a_heartbeat() {
    let scene = Scene::new(|_| {}).await;
    tokio::time::pause();
    let greeting = [hello(&scene.token(USER))];
    let [late, idle] = [LIMITS.request_timeout_ms, LIMITS.idle_timeout_ms].map(Duration::from_millis);
    let half: &[u8] = b"\x04\x08";
    // Half a request does not count as a heartbeat.
    for (calls, pieces, patience) in [
        (0, &[&b""[..]][..], late),
        (0, &[half], late),
        (1, &[half], late),
        (1, &[b"", half], late),
        (1, &[b""], idle),
    ] {
        let (_, taken) = until_closed(&scene.edge, &greeting[..calls], pieces).await;
        let expected = patience - late / 4..patience + idle - late;
        assert!(expected.contains(&taken), "{pieces:?} after {calls} calls: {taken:?}");
    }
    let (mut link, _) = open(&scene.edge, &scene.token(USER)).await.expect("welcome");
    for _ in 0..5 {
        sleep(late).await;
        link.send([(1, Call::Ping(pb::Ping {}))]).await.expect("sent");
        assert!(matches!(answer(&mut link, 1).await, Said::Pong(_)));
    }
}

#[tokio::test]
async fn a_message_that_is_too_long_or_none_ends_the_link() {
    let scene = Scene::new(|_| {}).await;
    let greeting = [hello(&scene.token(USER))];
    let mut long = Vec::new();
    put_message(&pb::Shake { history: "x".repeat(MESSAGE_BYTES_MAX), resources: 0 }, &mut long);
    for bytes in [&long[..3], b"\x02\x08\xff"] {
        let (said, _) = until_closed(&scene.edge, &greeting, &[bytes]).await;
        assert!(matches!(&said[..], [Said::Welcome(_), Said::Error(error)] if error.code == "bad_request"));
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_is_not_read_and_holds_up_nobody() {
    let scene = Scene::new(|config| config.opens_max = 1).await.in_slot();
    let ticket = scene.ticket().await;
    let mut client = dial(&scene.edge, 256);
    let mut sent = Vec::new();
    let bytes = URL_SAFE_NO_PAD.decode_to_vec(&ticket).expect("base64url");
    let open = Call::Open(pb::Open { ticket: bytes.into() });
    for call in [hello(&scene.token(USER)), open] {
        put_message(&pb::Request { id: 1, call: Some(call) }, &mut sent);
    }
    for id in 0..10_000 {
        put_message(&pb::Request { id, call: Some(Call::Ping(pb::Ping {})) }, &mut sent);
    }
    let written = timeout(Duration::from_millis(300), client.write_all(&sent)).await;
    assert!(written.is_err(), "the node keeps {} bytes", sent.len());
    assert_eq!(scene.open(USER, &ticket).await.0, StatusCode::OK, "the open over the link is done");
}

/// Returns connections as they arrive at a port, and the way to make one.
pub(super) fn network() -> (world::net::Incoming, impl Fn() -> Connection) {
    let (sender, mut arriving) = mpsc::unbounded_channel();
    let dial = move || {
        let (client, server) = duplex(1 << 16);
        sender.send(Ok(Connection::new(server, None))).expect("the port is open");
        Connection::new(client, None)
    };
    (Box::pin(stream::poll_fn(move |context| arriving.poll_recv(context))), dial)
}

/// Connections are in memory, since few machines allow a test so many files. Their other ends count, too.
#[tokio::test]
async fn a_hundred_thousand_idle_links_take_less_than_8_kb_each_and_all_hear_of_a_slot() {
    const LINKS: usize = 100_000;
    let resident_bytes = || {
        let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
        let kib = status
            .split("VmRSS:")
            .nth(1)
            .and_then(|rest| rest.split_whitespace().next()?.parse::<usize>().ok());
        kib.expect("a number") << 10
    };
    let scene = Scene::new(|_| {}).await;
    let (incoming, dial) = network();
    let limits = Limits { connections: LINKS, connections_per_source: LINKS, ..Limits::for_people("link") };
    tokio::spawn(serve(Arc::clone(&scene.edge), incoming, limits.into(), pending()));
    let token = &scene.token(USER)["Bearer ".len()..];
    let before = resident_bytes();
    let mut links = Vec::new();
    for _ in 0..LINKS {
        links.push(Link::open(dial(), token).await.expect("welcome").0);
    }
    let each = resident_bytes().saturating_sub(before) / LINKS;
    eprintln!("{LINKS} idle links in memory: {each} bytes each");
    assert!(each < 8_000, "{each} bytes");
    scene.advance(1_000);
    let hear = async {
        for link in &mut links {
            while !matches!(
                link.receive().await.expect("news").body,
                Some(Said::State(State { slot_runs: true, .. }))
            ) {}
        }
    };
    tokio::time::timeout(Duration::from_secs(60), hear).await.expect("all hear of it");
}

#[tokio::test]
async fn a_full_port_keeps_its_links_and_refuses_others() {
    let scene = Scene::new(|_| {}).await;
    let (incoming, dial) = network();
    let port = Port::from(Limits { connections: 1, connections_per_source: 1, ..LIMITS });
    tokio::spawn(serve(Arc::clone(&scene.edge), incoming, port, pending()));
    let token = &scene.token(USER)["Bearer ".len()..];
    let _silent = dial();
    let (mut link, _) = Link::open(dial(), token).await.expect("who has no session makes room");
    assert!(Link::open(dial(), token).await.is_err());
    link.send([(1, Call::Ping(pb::Ping {}))]).await.expect("sent");
    assert!(matches!(answer(&mut link, 1).await, Said::Pong(_)));
}

#[tokio::test]
async fn a_link_tells_when_a_slot_opens_the_rules_change_and_money_arrives() {
    let scene = Scene::new(|_| {}).await;
    let (mut link, welcome) = open(&scene.edge, &scene.token(USER)).await.expect("welcome");
    let before = State { next_slot_ms: START.0, ..State::default() };
    if welcome.state != Some(before) {
        assert_eq!(next(&mut link).await, (0, Said::State(before)));
    }
    scene.advance(1_000);
    let running = State { slot_runs: true, ..State::default() };
    assert_eq!(next(&mut link).await, (0, Said::State(running)));

    let ticket = URL_SAFE_NO_PAD.decode_to_vec(scene.ticket().await).expect("base64url").into();
    link.send([(1, Call::Open(pb::Open { ticket }))]).await.expect("sent");
    let Said::Opened(pb::Opened { packet_id, amount_fen }) = answer(&mut link, 1).await else {
        panic!("it is not opened")
    };
    let credited = loop {
        // Longer than a link may be silent.
        link.send([(2, Call::Ping(pb::Ping {}))]).await.expect("sent");
        match next(&mut link).await {
            (2, Said::Pong(_)) => sleep(Duration::from_millis(100)).await,
            (_, said) => break said,
        }
    };
    assert_eq!(credited, Said::Credited(pb::Credited { packet_id, amount_fen }));

    let degrade = |event: &mut EventRecord| {
        event.steering.rules.first.set("degrade", "L2").expect("a rule");
    };
    scene.deployment.activate(degrade).await;
    let degraded = State { slot_runs: true, degrade: 2, user_interval_ms: 2_000, ..State::default() };
    while next(&mut link).await != (0, Said::State(degraded)) {}
}

#[tokio::test]
async fn a_node_without_the_build_tells_slot_and_rules_too() {
    let scene = Scene::new(|_| {}).await.in_slot();
    scene.rules(&[("degrade", "L2")]).await;
    let node = scene.deployment.start_as("a1", scene.deployment.kv.faults.clone(), false);
    let opener = Arc::clone(&scene.edge.opener);
    let clock = Arc::clone(&scene.edge.clock);
    let edge = Edge::new(scene.edge.config.clone(), node, opener, clock);
    eventually("it has read the store", || edge.node.status().knows_sessions).await;
    let (mut link, welcome) = open(&edge, &scene.token(USER)).await.expect("welcome");
    let expected = pb::State { slot_runs: true, next_slot_ms: 0, degrade: 2, user_interval_ms: 2_000 };
    assert!(welcome.state == Some(expected) || next(&mut link).await == (0, Said::State(expected)));
}
