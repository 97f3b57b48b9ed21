//! Tests that a caller who wants more than its share of a node's memory is rejected while others are served.
//! Also tests calls that gRPC libraries never make, or that they end before the server does.
//!
//! Each port has a budget of 64 MiB and 4,096 calls here. One address may use half of it.

use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvsvr::limits::{ANSWER_PATIENCE, WATCH_BYTES};
use kvsvr::wire::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvsvr::wire::etcdserverpb::request_op::Request as Op;
use kvsvr::wire::lock::LockRequest;
use kvsvr::wire::lock::lock_client::LockClient;
use kvsvr::wire::native::control_hop_client::ControlHopClient;
use prost::Message;
use tokio::net::TcpSocket;
use tonic::codegen::http::{Request, Response};
use world::codec::SmallCodec;
use world::mux::{Answer, CALLS_IN_FLIGHT_MAX, Call, Calls, Outcome};
use world::net::SEND_BUFFER_BYTES;

use super::*;

/// What one address may have kept.
const SHARE_BYTES: usize = 32 << 20;
/// Bytes of an answer that may be under way.
const WINDOW_BYTES: u32 = 65_535;
/// Length of a key or value that makes few of them enough.
const LARGE: usize = 100_000;
/// Call that reads all below `big/`.
const RANGE: RawCall = RawCall { path: "/etcdserverpb.KV/Range", message: "\n\x04big/\x12\x04big0" };

/// A gRPC method and an encoded request for it.
#[derive(Clone, Copy, Debug)]
struct RawCall {
    path: &'static str,
    message: &'static str,
}

/// Posts a message from an address of its own, and reads no more than the head of the answer.
async fn post(
    trio: &Trio,
    own: &str,
    path: &str,
    headers: &[(&str, &str)],
    message: &str,
) -> Response<Incoming> {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(own.parse().expect("an address")).expect("all of 127.0.0.0/8 is this machine");
    let address = &trio.members[1].etcd_address;
    let stream = socket.connect(address.parse().expect("an address")).await.expect("the member listens");
    let mut http = Builder::new(TokioExecutor::new());
    http.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    let (mut calls, connection) = http.handshake(TokioIo::new(stream)).await.expect("it speaks HTTP/2");
    tokio::spawn(connection);
    let length = u8::try_from(message.len()).expect("a short message");
    let mut request = Request::post(format!("http://{address}{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(format!("\0\0\0\0{}{message}", char::from(length))).expect("a request");
    let answer = timeout(2 * ANSWER_PATIENCE, calls.send_request(request)).await.expect("an answer in time");
    answer.expect("an answer")
}

/// Asks for the 12 MB below `big/` in one of these ways. Returns the answer, and true if it is none.
async fn ask_and_pause(
    trio: &Trio,
    own: &str,
    RawCall { path, message }: RawCall,
) -> (Response<Incoming>, bool) {
    let answer = post(trio, own, path, &[("content-type", "application/grpc")], message).await;
    let refused = answer.headers().contains_key("grpc-status");
    (answer, refused)
}

/// Returns the figure of `hongbao_refusals_total` for a reason.
fn counted(trio: &Trio, reason: &str) -> u64 {
    let (_, count) = trio.refusals.counts().find(|(name, _)| *name == reason).expect("a reason");
    count
}

/// Members that store 12 MB.
async fn trio_with_much() -> (Trio, Channel) {
    let (trio, channel) = trio_and_channel(0).await;
    for number in 10..22 {
        put(&channel, &format!("big/{number}"), &"v".repeat(1_000_000), 0).await.expect("written");
    }
    (trio, channel)
}

#[tokio::test]
async fn snapshots_that_nobody_reads_leave_threads_to_others_and_one_that_is_read_is_whole() {
    let (trio, channel) = trio_with_much().await;
    let mut client = MaintenanceClient::new(channel);
    let mut held = Vec::new();
    for _ in 0..8 {
        held.push(client.snapshot(SnapshotRequest {}).await.expect("there is a thread").into_inner());
    }
    let text = "etcdserver: too many requests";
    refused(client.snapshot(SnapshotRequest {}).await, Code::ResourceExhausted, text);
    assert_eq!(counted(&trio, "calls"), 1);
    held.pop();
    let again = async || client.snapshot(SnapshotRequest {}).await.is_ok();
    eventually("who has left makes room", again).await;
    // What nobody reads fills the window of the connection that they share.
    let mut read = held.swap_remove(0);
    let mut file = Vec::new();
    drop(held);
    while let Some(piece) = read.next().await {
        file.extend_from_slice(&piece.expect("no error").blob);
    }
    let mut reader = kvsvr::snapshot::Reader::new(&file[..]);
    let revision = reader.begin().expect("a snapshot");
    let pairs: Vec<_> = reader.map(|pair| pair.expect("a whole snapshot")).collect();
    let state = trio.shared.state();
    assert_eq!((revision, pairs.len()), (13, state.iter().count()));
    assert!(pairs.iter().map(|(key, value)| (key, value)).eq(state.iter()), "it holds something else");
}

#[tokio::test]
async fn answers_that_nobody_reads_take_no_more_than_their_callers_share() {
    let (trio, _channel) = trio_with_much().await;
    // The same range, and a put of x: what a command answers is made whole.
    let txn = RawCall {
        path: "/etcdserverpb.KV/Txn",
        message: "\x12\x0e\n\x0c\n\x04big/\x12\x04big0\x12\x05\x12\x03\n\x01x",
    };
    // A range takes three pages and a send buffer, however long it is.
    let of_range = (3 * (1_000_000 + (256 << 10)) + SEND_BUFFER_BYTES).next_multiple_of(64 << 10);
    for (own, others, read, bytes) in
        [("127.0.0.1:0", "127.0.0.2:0", RANGE, of_range), ("127.0.0.3:0", "127.0.0.4:0", txn, 12_000_000)]
    {
        let held = join_all((0..14).map(|_| ask_and_pause(&trio, own, read))).await;
        let served = held.iter().filter(|(_, refused)| !refused).count();
        assert_eq!(served, SHARE_BYTES / bytes, "{read:?}");
        assert!((14 - served) as u64 <= counted(&trio, "memory"));
        let (_, refused) = ask_and_pause(&trio, others, read).await;
        assert!(!refused, "another address has its own share");
        drop(held);
        let again = async || {
            let (_, refused) = ask_and_pause(&trio, own, read).await;
            !refused
        };
        eventually("who has left makes room", again).await;
    }
}

/// Reads an answer to its end. Returns what came of its message, with the prefix, and its status.
async fn read_on(answer: Response<Incoming>) -> (Vec<u8>, String) {
    let whole = answer.into_body().collect().await.expect("the stream ends in good order");
    let status = whole.trailers().expect("a status")["grpc-status"].to_str().expect("a number").to_owned();
    (whole.to_bytes().into(), status)
}

#[tokio::test]
async fn a_range_is_read_as_its_reader_takes_it_and_shows_the_revision_at_which_it_began() {
    let (trio, channel) = trio_with_much().await;
    let all = RangeRequest { key: "big/".into(), range_end: "big0".into(), ..RangeRequest::default() };
    let mut client = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let before = client.range(all.clone()).await.expect("readable").into_inner();
    assert_eq!((before.kvs.len(), before.count), (12, 12));
    let (early, _) = ask_and_pause(&trio, "127.0.0.1:0", RANGE).await;
    let (late, _) = ask_and_pause(&trio, "127.0.0.1:0", RANGE).await;
    let mut library = tonic::client::Grpc::new(trio.channel(0).await).max_decoding_message_size(usize::MAX);
    library.ready().await.expect("the member listens");
    let codec = SmallCodec::<RangeRequest, RangeResponse>::default();
    let asked =
        library.server_streaming(tonic::Request::new(all), RANGE.path.parse().expect("a path"), codec);
    let mut paused = asked.await.expect("an answer begins").into_inner();
    for key in ["big/20", "big/205"] {
        put(&channel, key, "new", 0).await.expect("written");
    }
    let last = DeleteRangeRequest { key: "big/21".into(), ..DeleteRangeRequest::default() };
    let revision =
        client.delete_range(last).await.expect("deleted").into_inner().header.expect("there").revision;
    let (message, status) = read_on(early).await;
    assert_eq!(status, "0");
    assert!(RangeResponse::decode(&message[5..]).expect("an answer").kvs == before.kvs);
    // Had the answer been made when it was asked for, this would not concern it.
    client.compact(CompactionRequest { revision, physical: true }).await.expect("compacted");
    let (message, status) = read_on(late).await;
    assert_eq!(status, (Code::OutOfRange as i32).to_string());
    assert!(message.len() < 4_000_000, "{} bytes were made for a reader who took none", message.len());
    // A tonic 0.14.11 client reports INTERNAL instead of the status of a call that ends inside a message.
    assert_eq!(paused.message().await.expect_err("it is not whole").code(), Code::Internal);
}

#[tokio::test]
async fn a_range_may_be_longer_than_its_callers_share() {
    let (_trio, channel) = trio_and_channel(0).await;
    for number in 0..40 {
        put(&channel, &format!("big/{number}"), &"v".repeat(1_000_000), 0).await.expect("written");
    }
    let mut client = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let all = RangeRequest { key: "big/".into(), range_end: "big0".into(), ..RangeRequest::default() };
    let newest_first = RangeRequest {
        sort_order: SortOrder::Descend as i32,
        sort_target: SortTarget::Mod as i32,
        ..all.clone()
    };
    let success =
        [all, newest_first].map(|range| RequestOp { request: Some(Op::RequestRange(range)) }).into();
    let answer =
        client.txn(TxnRequest { success, ..TxnRequest::default() }).await.expect("readable").into_inner();
    assert_eq!(answer.responses.len(), 2);
    assert!(answer.responses.iter().all(|it| SHARE_BYTES < it.encoded_len()));
}

#[tokio::test]
async fn a_lock_sees_older_keys_that_are_longer_than_a_page() {
    let (_trio, channel) = trio_with_much().await;
    let lease = LeaseClient::new(channel.clone()).lease_grant(LeaseGrantRequest { id: 0, ttl: 60 }).await;
    let lease = lease.expect("granted").into_inner().id;
    let mut locks = LockClient::new(channel);
    let locked =
        timeout(Duration::from_millis(500), locks.lock(LockRequest { name: "big".into(), lease })).await;
    locked.expect_err("older keys hold the lock");
}

/// Creates a watch of a key of [`LARGE`] bytes.
fn create(number: usize) -> WatchRequest {
    let mut key = number.to_string().into_bytes();
    key.resize(LARGE, b'k');
    watched(WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() })
}

#[tokio::test]
async fn watches_beyond_a_callers_share_are_refused_until_others_end() {
    let (trio, _) = trio().await;
    let (ask, asked) = mpsc::channel(400);
    for number in 0..400 {
        ask.send(create(number)).await.expect("there is room");
    }
    let mut client = WatchClient::new(trio.channel(0).await);
    let mut told = client.watch(ReceiverStream::new(asked)).await.expect("a stream").into_inner();
    let mut accepted = 400;
    for _ in 0..400 {
        let response = next(&mut told).await;
        assert!(response.created);
        if response.canceled {
            assert_eq!(response.cancel_reason, "etcdserver: too many requests");
            accepted -= 1;
        }
    }
    assert_eq!(accepted, SHARE_BYTES / (LARGE + WATCH_BYTES as usize));
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 });
    ask.send(WatchRequest { request_union: Some(cancel) }).await.expect("the stream goes on");
    assert!(next(&mut told).await.canceled);
    ask.send(create(400)).await.expect("the stream goes on");
    assert!(!next(&mut told).await.canceled, "a watch that ended makes room");
}

#[tokio::test]
async fn a_member_forwards_no_more_calls_than_may_be_under_way() {
    let (trio, _) = trio().await;
    let peer = Channel::from_shared(format!("http://{}", trio.members[0].peer_address)).expect("a URL");
    let mut peer = ControlHopClient::new(peer.connect_lazy());
    let mut forward = async |calls: usize| {
        let message = Calls { calls: vec![Call::default(); calls] };
        let mut told = peer.forward(tokio_stream::once(message)).await?.into_inner();
        let is_full = |answer: &&Answer| matches!(&answer.outcome, Some(Outcome::Refusal(it)) if it.code == Code::ResourceExhausted as i32 && it.not_done);
        let mut full = 0;
        while let Some(message) = told.message().await? {
            full += message.answers.iter().filter(is_full).count();
        }
        Ok::<_, Status>(full)
    };
    // The stream is a call of his, too.
    assert_eq!(forward(CALLS_IN_FLIGHT_MAX).await.expect("answers"), CALLS_IN_FLIGHT_MAX - 2_047);
    assert_eq!(forward(2_000).await.expect("answers"), 0, "calls that have ended make room");
    refused(
        forward(CALLS_IN_FLIGHT_MAX + 1).await,
        Code::ResourceExhausted,
        "a message has at most 4096 calls",
    );
    assert_eq!(counted(&trio, "calls"), (CALLS_IN_FLIGHT_MAX - 2_047 + 1) as u64);
}

#[tokio::test]
async fn a_lock_wait_ends_with_its_calls_deadline_and_leaves_nothing_behind() {
    let (trio, channel) = trio_and_channel(0).await;
    let lock = LockRequest { name: "l".into(), lease: 0 };
    LockClient::new(channel.clone()).lock(lock).await.expect("it is free");
    let headers = [("content-type", "application/grpc"), ("grpc-timeout", "300m")];
    // The name l, no lease.
    let answer = post(&trio, "127.0.0.1:0", "/v3lockpb.Lock/Lock", &headers, "\n\x01l").await;
    assert_eq!(answer.status(), 200);
    assert_eq!(answer.headers()["grpc-status"], "4", "DEADLINE_EXCEEDED");
    let left = async || {
        let all = RangeRequest { key: "l/".into(), range_end: "l0".into(), ..RangeRequest::default() };
        KvClient::new(channel.clone()).range(all).await.expect("it is read").into_inner().count == 1
    };
    eventually("its key is deleted", left).await;
}

#[tokio::test]
async fn a_stream_ends_with_its_calls_deadline() {
    let (_trio, channel) = trio_and_channel(0).await;
    let watch = watched(WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() });
    let mut asks = tonic::Request::new(tokio_stream::once(watch).chain(tokio_stream::pending()));
    // tonic's client heeds it only until the answer begins.
    asks.set_timeout(Duration::from_secs(1));
    let mut told = WatchClient::new(channel).watch(asks).await.expect("a stream").into_inner();
    assert!(next(&mut told).await.created);
    let end = timeout(LONG, told.message()).await.expect("it ends");
    refused(end, Code::DeadlineExceeded, "context deadline exceeded");
}

#[tokio::test]
async fn a_leader_that_does_not_answer_cancels_nobodys_call() {
    let (trio, _) = trio().await;
    trio.shared.set_quorum(Some(Duration::from_secs(60)));
    let ask = LeaseTimeToLiveRequest { id: 1, keys: false };
    let told = LeaseClient::new(trio.channel(1).await).lease_time_to_live(ask).await;
    refused(told, Code::Unavailable, "etcdserver: request timed out");
}

#[tokio::test]
async fn a_method_wants_the_content_type_of_grpc() {
    let (trio, _) = trio().await;
    let check = async |path: &str, kind: &str, expected: u16| {
        let answer = post(&trio, "127.0.0.1:0", path, &[("content-type", kind)], "").await;
        assert_eq!(answer.status(), expected, "{path} with {kind:?}");
        if expected == 415 {
            assert_eq!(answer.headers()["grpc-status"], "3", "{path} with {kind:?}");
        }
    };
    for path in ["/etcdserverpb.Cluster/MemberList", "/etcdserverpb.KV/Range"] {
        for kind in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            check(path, kind, 200).await;
        }
        for kind in ["", "application/json", "application/grpc-web", "application/grpcweb"] {
            check(path, kind, 415).await;
        }
    }
    check("/v3/kv/range", "application/json", 404).await;
}
