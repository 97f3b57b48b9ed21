//! Bad tokens through proxies: they count for the forwarded address, on the fast path, in the router and by gRPC.

use std::future::pending;

use access_client::link::pb;
use access_client::link::pb::calls_client::CallsClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;
use world::net::{FORWARDED_FOR, Limits, Net, Network, Port, Proxies, TcpNet, channel, incoming, serve};

use super::*;

const GUESSER: &str = "203.0.113.7";
const NEIGHBOUR: &str = "203.0.113.8";

fn loopback() -> Vec<Network> {
    vec!["127.0.0.0/24".parse().expect("a network")]
}

/// Serves an edge at which [`GUESSER`] has used up its bad tokens. The clock stands still.
async fn start(scene: &Scene, proxies: Proxies) -> String {
    let guesser = Source::from(GUESSER.parse::<std::net::IpAddr>().expect("an address"));
    for _ in 0..BAD_TOKENS_MAX {
        scene.edge.session(Some("guess"), guesser, scene.edge.clock.read()).expect_err("a bad token");
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let fast_path = Some(fast_path(&scene.edge));
    let port = Port { fast_path, proxies: Arc::new(proxies), ..Limits::for_people("edge").into() };
    tokio::spawn(serve(incoming(listener), scene.router.clone(), port, pending()));
    address
}

async fn is_held_up_over_http(address: &str, request: &str, forwarded_for: &[&str]) -> bool {
    let lines: String = forwarded_for.iter().map(|line| format!("X-Forwarded-For: {line}\r\n")).collect();
    let head = format!("{request} HTTP/1.1\r\nauthorization: Bearer guess\r\n{lines}\r\n");
    let mut stream = TcpStream::connect(address).await.expect("the edge listens");
    stream.write_all(head.as_bytes()).await.expect("the connection is open");
    let mut status = *b"HTTP/1.1 000";
    stream.read_exact(&mut status).await.expect("an answer");
    match &status {
        b"HTTP/1.1 429" => true,
        b"HTTP/1.1 401" => false,
        other => panic!("{}", String::from_utf8_lossy(other)),
    }
}

async fn is_held_up_over_grpc(address: &str, forwarded_for: &[&str]) -> bool {
    let mut request = tonic::Request::new(pb::Shake::default());
    request.metadata_mut().insert("authorization", "Bearer guess".parse().expect("text"));
    for line in forwarded_for {
        request.metadata_mut().append(FORWARDED_FOR, line.parse().expect("text"));
    }
    let net: Arc<dyn Net> = Arc::new(TcpNet);
    let mut client = CallsClient::new(channel(&net, address).expect("an address"));
    match client.shake(request).await.expect_err("a bad token").code() {
        Code::ResourceExhausted => true,
        Code::Unauthenticated => false,
        other => panic!("{other}"),
    }
}

/// Sends a bad token by each of the three ways.
async fn check(address: &str, forwarded_for: &[&str], is_held_up: bool) {
    let found = [
        is_held_up_over_http(address, "POST /v1/shake", forwarded_for).await,
        is_held_up_over_http(address, "GET /v1/packets", forwarded_for).await,
        is_held_up_over_grpc(address, forwarded_for).await,
    ];
    assert_eq!(found, [is_held_up; 3], "{forwarded_for:?}");
}

#[tokio::test]
async fn behind_a_named_proxy_bad_tokens_count_for_the_forwarded_address() {
    let scene = Scene::new(|_| {}).await;
    let address = start(&scene, Proxies { http: loopback(), tcp: Vec::new() }).await;
    check(&address, &[GUESSER], true).await;
    check(&address, &[NEIGHBOUR], false).await;
    check(&address, &[], false).await;
    // The guesser has sent the header, too; proxies append to it or add a line.
    check(&address, &[&format!("{NEIGHBOUR}, {GUESSER}")], true).await;
    check(&address, &[NEIGHBOUR, GUESSER], true).await;
    check(&address, &[GUESSER, "127.0.0.9"], true).await;
}

#[tokio::test]
async fn the_header_counts_neither_from_a_stranger_nor_through_a_tcp_proxy() {
    let scene = Scene::new(|_| {}).await;
    for proxies in [Proxies::default(), Proxies { http: Vec::new(), tcp: loopback() }] {
        let address = start(&scene, proxies).await;
        check(&address, &[GUESSER], false).await;
    }
}
