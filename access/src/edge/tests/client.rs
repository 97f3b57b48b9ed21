//! The client library against the router, without a network between them.

use access_client::link::pb;
use access_client::wire::{WonPacket, ticket_text};
use access_client::{CallError, Client, Session, Transport};
use world::net::{Answer, HttpError};

use super::*;

/// Hands requests to the router; keeps their tokens.
pub(super) struct Direct(pub(super) Router, pub(super) Vec<String>);

#[async_trait]
impl Transport for Direct {
    async fn send(&mut self, request: &access_client::Request<'_>) -> Result<Answer, HttpError> {
        let method = if request.body.is_empty() { "GET" } else { "POST" };
        let token = format!("Bearer {}", request.token);
        self.1.push(request.token.to_owned());
        let token = [("authorization", token.as_str())];
        let (status, headers, body) = ask(&self.0, (method, request.path), &token, &request.body).await;
        Ok(Answer { status, headers, body: body.into() })
    }
}

#[tokio::test]
async fn a_client_rests_wins_shows_its_history_opens_and_lists() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let won = scene.ticket().await;
    scene.rules(&[("user_interval_ms", "700")]).await;
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Direct(scene.router.clone(), Vec::new()), 1, clock);
    let valid = START..UnixMs(START.0 + 9 * SLOT_MS);
    let session =
        |user| Session::new(token::issue(&scene.session, CLUSTER, UserId(user), valid.clone()) + "\n");
    let mut user = session(USER);

    assert_eq!(client.shake(&mut user).await, Ok(Shaken::Throttled { retry_after_ms: 700 }));
    let rests = Err(CallError::Busy { retry_after: Duration::from_millis(700) });
    assert_eq!((client.shake(&mut user).await, client.transport.1.len()), (rests, 1), "no node is asked");
    scene.advance(700);
    let Ok(Shaken::Packet(WonPacket { ticket, .. })) = client.shake(&mut user).await else {
        panic!("it is issued again")
    };
    assert_eq!(ticket_text(&ticket), won);
    scene.advance(700);
    let next = client.shake(&mut user).await.expect("an answer");
    assert!(
        !matches!(next, Shaken::Packet(WonPacket { ticket: next, .. }) if next == ticket),
        "it shows its history"
    );

    let opened = client.open(&mut user, &ticket, Duration::MAX).await.expect("opened");
    assert_eq!((opened.packet.to_string().as_str(), opened.amount.get()), ("5a5a5a5a-0-000000000000", 123));
    let stolen = client.open(&mut session(USER + 1), &ticket, Duration::ZERO).await;
    assert!(
        matches!(&stolen, Err(CallError::Refused(refusal)) if refusal.code == "bad_ticket"),
        "{stolen:?}"
    );
    let list = client.packets(&mut user, Some(opened.packet)).await.expect("a list");
    assert_eq!((list.packets[0].packet, list.packets[0].opened_ms), (opened.packet, START));
    let [first, second, ..] = &client.transport.1[..] else { panic!("few requests") };
    assert!(first != second, "the countersigned token is used");
    assert!(second.ends_with(first.as_str()), "the countersigned token is used");
}

#[tokio::test]
async fn a_client_leaves_the_interval_of_a_degraded_node_between_two_shakes() {
    let scene = Scene::new(|_| {}).await.in_slot();
    scene.ticket().await;
    scene.rules(&[("degrade", "L2")]).await;
    eventually("the edge tells the interval", || {
        let mut headers = HeaderMap::new();
        scene.edge.tell_state(&mut headers);
        headers.contains_key(wire::INTERVAL)
    })
    .await;
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Direct(scene.router.clone(), Vec::new()), 1, clock);
    let mut user = Session::new(scene.token(USER).replace("Bearer ", ""));
    scene.advance(2_000);
    assert_eq!(client.shake(&mut user).await.map(|shaken| shaken.outcome()), Ok("packet"));
    let rest_ms = client.rest(&user).as_millis() as u64;
    assert!((2_000..=3_000).contains(&rest_ms), "{rest_ms} ms");
    scene.advance(rest_ms - 1);
    let rests = Err(CallError::Busy { retry_after: Duration::from_millis(1) });
    assert_eq!((client.shake(&mut user).await, client.transport.1.len()), (rests, 1));
}

#[tokio::test]
async fn a_won_packet_is_listed_until_it_is_opened_at_any_node_or_expires() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let shaken: WonPacket = serde_json::from_value(scene.win(&Value::Null).await).expect("a packet");
    let ticket = shaken.ticket;
    let other: PacketId = "5a5a5a5a-0-000000000007".parse().expect("an id");
    let opened_before = Some(OpenedPacket { packet: other, amount: ticket::money::Fen::new(1) });
    *scene.opener.opened.lock() = opened_before;
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Direct(scene.router.clone(), Vec::new()), 1, clock);
    let mut user = Session::new(scene.token(USER).replace("Bearer ", ""));
    let mut won = async |after| client.packets(&mut user, after).await.expect("a list").won;

    assert_eq!(won(None).await, Some(shaken));
    assert_eq!(won(Some(other)).await, None, "on the first page only");
    scene.opener.full.store(true, Ordering::SeqCst);
    assert_eq!(won(None).await, None, "it may be on another page");
    scene.opener.full.store(false, Ordering::SeqCst);
    let Ok(pb::reply::Body::Packets(list)) =
        scene.edge.list_body(UserId(USER).into(), Default::default()).await
    else {
        panic!("no list for links and gRPC")
    };
    assert_eq!(list.won.expect("it is listed").ticket, ticket[..]);
    scene.opener.open(&UserId(USER).into(), &ticket).await.expect("opened without this edge");
    assert_eq!(won(None).await, None);
    assert_eq!(scene.edge.node.issuer.won(UserId(USER), &[], UnixMs(2 * START.0)), None, "it has expired");
}
