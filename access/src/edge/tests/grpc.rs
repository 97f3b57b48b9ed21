//! The edge as a client of gRPC sees it, over a real connection.

use access_client::link::pb;
use access_client::link::pb::calls_client::CallsClient;
use access_client::link::pb::reply::Body as Said;
use tonic::transport::Channel;
use tonic::{Code, Status};
use world::net::{Limits, Net, Port, TcpNet, UserThreads, channel, incoming, serve};

use super::*;

pub(super) async fn client(scene: &Scene) -> CallsClient<Channel> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let fast_path = Some(fast_path(&scene.edge));
    let threads = Some(UserThreads::start(1).expect("threads"));
    let port = Port { busy, fast_path, threads, ..Limits::for_people("edge").into() };
    tokio::spawn(serve(incoming(listener), scene.router.clone(), port, std::future::pending()));
    CallsClient::new(channel(&(Arc::new(TcpNet) as Arc<dyn Net>), &address).expect("an address"))
}

pub(super) fn by<T>(token: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", token.parse().expect("text"));
    request
}

fn check_refusal(answer: Result<tonic::Response<pb::Reply>, Status>, code: Code, name: &str) {
    let status = answer.expect_err("it is refused");
    assert_eq!(status.code(), code, "{status:?}");
    assert_eq!(status.metadata().get("hongbao-error").expect("a name"), name);
    assert_eq!(status.metadata().contains_key("grpc-retry-pushback-ms"), code == Code::Unavailable);
}

#[tokio::test]
async fn a_user_shakes_opens_and_lists_by_grpc_and_opens_are_given_up_last() {
    let scene = Scene::new(|_| {}).await.in_slot();
    let mut client = client(&scene).await;
    let token = scene.token(USER);
    let first = client.shake(by(&token, pb::Shake::default())).await.expect("served");
    assert!(first.metadata().contains_key("session-token"));
    scene.ticket().await;
    let again = client.shake(by(&token, pb::Shake::default())).await.expect("served").into_inner().body;
    let Some(Said::Packet(pb::Packet { ticket, .. })) = again else { panic!("{again:?}") };
    let open = pb::Open { ticket };
    check_refusal(client.open(by(&scene.token(7), open.clone())).await, Code::InvalidArgument, "bad_ticket");
    let opened = client.open(by(&token, open.clone())).await.expect("opened").into_inner().body;
    assert!(matches!(opened, Some(Said::Opened(pb::Opened { amount_fen: 123, .. }))), "{opened:?}");
    let list =
        client.list_packets(by(&token, pb::ListPackets::default())).await.expect("listed").into_inner();
    assert!(matches!(&list.body, Some(Said::Packets(list)) if list.packets[0].amount_fen == 123), "{list:?}");

    scene.deployment.activate(|event| event.steering.rules.first.set("degrade", "L4").expect("a rule")).await;
    eventually("it is degraded", || scene.edge.level() == 256).await;
    check_refusal(client.shake(by(&token, pb::Shake::default())).await, Code::Unavailable, "overloaded");
    assert_eq!(client.open(by(&token, open)).await.expect("opened").into_inner().level, 256);
}

#[tokio::test]
async fn every_method_has_a_row_and_wants_a_session() {
    let scene = Scene::new(|_| {}).await;
    let methods = include_str!("../../../client/proto/link.proto").split(" rpc ").skip(1);
    let paths =
        methods.filter_map(|line| Some(format!("/hongbao.link.v1.Calls/{}", line.split_once('(')?.0)));
    let paths: Vec<String> = paths.collect();
    assert_eq!(paths.len(), 3);
    for path in paths {
        assert_eq!(PortKind::Edge.method_right(&path), Some(Right::Session), "{path}");
        let (_, headers, _) = ask(&scene.router, ("POST", &path), &[], &[0; 5]).await;
        assert_eq!(Status::from_header_map(&headers).expect("a status").code(), Code::Unauthenticated);
    }
}

#[tokio::test]
async fn an_oversized_message_exhausts_a_resource() {
    let scene = Scene::new(|_| {}).await;
    let open = pb::Open { ticket: vec![0; BODY_LEN_MAX].into() };
    let answer = client(&scene).await.open(by(&scene.token(USER), open)).await;
    check_refusal(answer, Code::ResourceExhausted, "too_large");
}
