//! Downloads: who gets which version and when, files in parts, the node's cap, and pages that need files.

use access_client::{CallError, Client, Connections, Session, Transport};
use futures_util::{StreamExt, stream};
use kvsvr::api::Kv;
use ticket::control::{FORMAT, RESOURCES_KEY};
use ticket::digest::Digest;
use ticket::manifest::{Signed, encode, publish_signed};
use ticket::resources::{ResourceFile, ResourceManifest, ResourceRecord, manifest_path, object_path};
use ticket::sign::Signature;
use world::disk::{Disk, RealDisk};
use world::net::{Connection, Limits, Net, Port, TcpNet, serve};

use super::client::Direct;
use super::*;
use crate::edge::resources::{DOWNLOADS_MAX, DOWNLOADS_PER_SOURCE_MAX};

const CARD: &[u8] = b"a picture of red envelopes";

fn publisher() -> SigningKey {
    SigningKey::from_bytes([4; 32])
}

/// Lays version 7 with one file on the node's disk, and puts a record that has it into the store.
async fn publish(scene: &Scene, change: impl FnOnce(&mut ResourceRecord)) {
    let dir = scene.deployment.dir("a1");
    let name = "card.png".to_owned();
    let size_bytes = CARD.len() as u64;
    let digest = Digest::of(CARD);
    RealDisk.create_dir_all(&dir.join("resources/objects")).expect("made");
    RealDisk.publish(&object_path(dir, &digest), CARD).expect("published");
    let files = vec![ResourceFile { name, size_bytes, digest }];
    let manifest =
        ResourceManifest { format: FORMAT, version: 7, wifi_only: true, min_app_version: None, files };
    publish_signed(&RealDisk, &manifest_path(dir, 7), &manifest, &publisher()).expect("published");
    let mut record = ResourceRecord::default();
    record.add(&manifest, Digest::of(&encode(&manifest))).expect("added");
    change(&mut record);
    let written = scene.deployment.kv.put(RESOURCES_KEY.as_bytes(), &ticket::control::encode(&record)).await;
    written.expect("put");
    eventually("the node knows the versions", || *scene.edge.node.resources() == record).await;
}

fn roll_out(record: &mut ResourceRecord) {
    let rollout = record.versions.get_mut(&7).expect("version 7");
    rollout.percent = 100;
    rollout.since_ms = START;
    rollout.spread_ms = SLOT_MS;
}

/// Asks for a path with these headers; returns status, headers and body.
async fn get(scene: &Scene, path: &str, headers: &[(&str, &str)]) -> (u16, HeaderMap, Vec<u8>) {
    let token = scene.token(USER);
    let headers = [&[("authorization", token.as_str())][..], headers].concat();
    let (status, headers, body) = ask(&scene.router, ("GET", path), &headers, b"").await;
    (status.as_u16(), headers, body)
}

#[tokio::test]
async fn the_manifest_is_signed_and_says_when_to_begin() {
    let scene = Scene::new(|_| {}).await;
    let path = "/v1/resources/manifest";
    check_refused(scene.send("GET", path, None, b"").await, 401, "unauthorized");
    publish(&scene, |_| {}).await;
    check_refused(scene.send("GET", path, Some(&scene.token(USER)), b"").await, 404, "not_found");

    publish(&scene, roll_out).await;
    let (status, headers, body) = get(&scene, path, &[]).await;
    assert_eq!(status, 200);
    assert_eq!(headers[header::CACHE_CONTROL], "no-store");
    let text = |name: &str| headers[name].to_str().expect("text").to_owned();
    let signature: Signature = text("hongbao-signature").parse().expect("a signature");
    let signer = publisher().verifying_key();
    signer.verify(ResourceManifest::DOMAIN, &body, &signature).expect("the bytes are those that were signed");
    let manifest: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(manifest["files"][0]["digest"], json!(Digest::of(CARD)));
    // The clock stands half a second before the rollout, which takes a minute.
    let record = scene.edge.node.resources();
    let (_, _, begins) = record.version_of(UserId(USER)).expect("a version");
    assert_eq!(text("hongbao-begin-in-ms"), (begins.0 - START.0 + 500).to_string());
    assert_eq!(text("access-control-expose-headers"), "etag, hongbao-signature, hongbao-begin-in-ms");
    scene.advance(SLOT_MS + 500);
    let (status, headers, body) = get(&scene, path, &[("if-none-match", &text("etag"))]).await;
    assert_eq!((status, &*body), (304, &b""[..]));
    assert_eq!(headers["hongbao-begin-in-ms"], "0");

    // Another operator's attempt at the same version.
    RealDisk.publish(&manifest_path(scene.deployment.dir("a1"), 7), b"{}").expect("published");
    check_refused(scene.send("GET", path, Some(&scene.token(USER)), b"").await, 503, "unavailable");
}

#[tokio::test]
async fn a_client_takes_only_what_is_signed_and_sound() {
    let scene = Scene::new(|_| {}).await;
    publish(&scene, roll_out).await;
    let clock = Arc::clone(&scene.deployment.clock);
    let mut client = Client::over(Direct(scene.router.clone(), Vec::new()), 1, clock);
    let mut session = Session::new(scene.token(USER).replace("Bearer ", ""));
    let (manifest, begins_in) =
        client.resources(&mut session, &publisher().verifying_key()).await.expect("a manifest");
    assert!(Duration::ZERO < begins_in, "the rollout has not begun");
    let file = &manifest.files[0];
    let mut content = CARD[..5].to_vec();
    client.download(&mut session, file, &mut content).await.expect("also if the range is ignored");
    assert_eq!(content, CARD);

    let busy = CallError::Busy { retry_after: Duration::from_secs(1) };
    RealDisk.publish(&object_path(scene.deployment.dir("a1"), &file.digest), b"rot").expect("published");
    assert_eq!(client.download(&mut session, file, &mut Vec::new()).await, Err(busy.clone()));
    let stranger = SigningKey::from_bytes([5; 32]).verifying_key();
    assert_eq!(client.resources(&mut session, &stranger).await, Err(busy));
}

#[tokio::test]
async fn the_range_of_a_clients_request_reaches_the_node() {
    let scene = Scene::new(|_| {}).await;
    publish(&scene, |_| {}).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let edges = [listener.local_addr().expect("its address").to_string()];
    let accepted = async move { listener.accept().await.map(|(stream, _)| Connection::new(stream, None)) };
    let incoming = Box::pin(stream::once(accepted).chain(stream::pending()));
    let port = Port::from(Limits::for_people("edge"));
    tokio::spawn(serve(incoming, scene.router.clone(), port, std::future::pending()));
    let user = UserId(USER);
    let path = &format!("/v1/resources/{}", Digest::of(CARD));
    let body = Bytes::new();
    let request = access_client::Request { user, node: 0, path, body, token: "t", range: Some(2..9) };
    let answer = Connections::new(&(Arc::new(TcpNet) as Arc<dyn Net>), &edges).send(&request).await;
    assert_eq!(answer.expect("an answer").body, CARD[2..9]);
}

#[tokio::test]
async fn a_download_goes_on_where_it_stopped() {
    let scene = Scene::new(|_| {}).await;
    publish(&scene, |_| {}).await;
    let path = format!("/v1/resources/{}", Digest::of(CARD));
    let tag = format!("\"{}\"", Digest::of(CARD));
    let check = async |headers: &[(&str, &str)], want: u16, part: &[u8], range: Option<&str>| {
        let (status, found, body) = get(&scene, &path, headers).await;
        assert_eq!((status, &*body), (want, part), "{headers:?}");
        assert_eq!(
            found.get("content-range").map(|range| range.to_str().expect("text")),
            range,
            "{headers:?}"
        );
        assert_eq!(found["etag"], *tag);
        assert_eq!(found["access-control-expose-headers"], "etag, content-range", "pages resume by them");
        assert!(found["cache-control"].to_str().expect("text").ends_with("immutable"));
        if want < 300 {
            assert_eq!(found["content-length"], *part.len().to_string());
        }
    };
    check(&[], 200, CARD, None).await;
    check(&[("range", "bytes=2-8")], 206, &CARD[2..9], Some("bytes 2-8/26")).await;
    check(&[("range", "bytes=20-"), ("if-range", &tag)], 206, &CARD[20..], Some("bytes 20-25/26")).await;
    check(&[("range", "bytes=20-"), ("if-range", "\"another\"")], 200, CARD, None).await;
    for all in ["lines=1-2", "bytes=0-1,1-2", "bytes=-27"] {
        check(&[("range", all)], 200, CARD, None).await;
    }
    check(&[("if-none-match", &tag)], 304, b"", None).await;
    let (status, headers, _) = get(&scene, &path, &[("range", "bytes=26-")]).await;
    assert_eq!(status, 416);
    assert_eq!(headers[header::CONTENT_RANGE], "bytes */26");
    for path in ["/v1/resources/..%2f7.json".to_owned(), format!("/v1/resources/{}", Digest::of(b"another"))]
    {
        check_refused(scene.send("GET", &path, None, b"").await, 404, "not_found");
    }
}

#[tokio::test]
async fn a_node_sends_no_more_than_it_may() {
    let scene = Scene::new(|_| {}).await;
    publish(&scene, |record| record.node_bytes_per_s = 1_000).await;
    let turns = [1_500, 1_500, 100].map(|bytes| scene.edge.take_turn(bytes).as_millis());
    assert_eq!(turns, [0, 1_500, 3_000]);
    let path = format!("/v1/resources/{}", Digest::of(CARD));
    check_refused(scene.send("GET", &path, None, b"").await, 503, "overloaded");
    scene.advance(3_100);
    assert_eq!(get(&scene, &path, &[]).await.0, 200);
    scene.advance(60_000);
    assert_eq!(scene.edge.take_turn(100), Duration::ZERO, "what was not sent is not saved up");
}

#[tokio::test]
async fn clients_that_do_not_read_hold_only_their_share_of_the_places_and_not_for_long() {
    let [stranger, user] = [1, 2].map(|host| Source::from(std::net::SocketAddr::from(([10, 0, 0, host], 1))));
    let scene = Scene::new(|_| {}).await;
    publish(&scene, |_| {}).await;
    let path = format!("/v1/resources/{}", Digest::of(CARD));
    // Begins downloads until one is refused, and reads none.
    let check = async |source: Source, expected: usize| {
        let mut unread = Vec::new();
        for begun in 0..=expected {
            let request = Request::get(&path).extension(source).body(Body::empty()).expect("a request");
            let answer = scene.router.clone().oneshot(request).await.expect("infallible");
            assert_eq!(answer.status(), if begun < expected { 200 } else { 503 }, "{begun} of {source}");
            unread.push(answer.into_body());
        }
        unread
    };
    let mut stalled = check(stranger, DOWNLOADS_PER_SOURCE_MAX).await;
    let mut slow = check(Source::PROXY, DOWNLOADS_MAX - DOWNLOADS_PER_SOURCE_MAX).await;
    check(user, 0).await;
    scene.advance(10_000);
    check(stranger, 0).await;
    check(user, DOWNLOADS_PER_SOURCE_MAX).await;
    to_bytes(stalled.remove(0), CARD.len()).await.expect_err("it has lost its place");
    assert_eq!(to_bytes(slow.remove(0), CARD.len()).await.expect("its place was not needed"), CARD);
    check(stranger, 1).await;
}

#[tokio::test]
async fn a_page_that_needs_files_is_shown_only_to_who_has_them() {
    let scene = Scene::new(|_| {}).await.in_slot();
    publish(&scene, |_| {}).await;
    scene.ticket().await;
    scene.rules(&[("user_interval_ms", "700"), ("page_weight.card", "1"), ("switch.packets", "off")]).await;
    let nothing = json!({ "outcome": "nothing" });
    let card = json!({ "outcome": "page", "page": "card" });
    for (version, want) in [(0, &nothing), (6, &nothing), (7, &card), (8, &card)] {
        let body = json!({ "resources": version }).to_string();
        let user = 100 + version;
        let (_, answer) = scene.send("POST", "/v1/shake", Some(&scene.token(user)), body.as_bytes()).await;
        assert_eq!(answer, *want, "with version {version}");
    }
}
