#!/usr/bin/env bash
# tonic 0.14.11: a client drops the server's status when a call ends inside a message.
#
# Expected: a server that fails while it sends a long answer ends the stream with trailers, and the caller
# gets that status, as it does when the trailers follow no message or a whole one.
# Seen: with OUT_OF_RANGE in the trailers behind half a message, the caller gets INTERNAL, "Unexpected EOF
# decoding stream.". Code and text of the server are lost, so a caller cannot tell whether to ask again.
#
# Needs cargo and a registry. Ends with 0 while this is so, with 1 when it has changed.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/src"
cat > "$dir/Cargo.toml" <<'TOML'
[package]
name = "status-inside-message"
version = "0.0.0"
edition = "2024"

[dependencies]
h2 = "=0.4.21"
http = "1"
tokio = { version = "1", features = ["rt", "net", "macros"] }
tonic = { version = "=0.14.11", default-features = false, features = ["channel"] }
tonic-prost = "=0.14.11"
[workspace]
TOML
cat > "$dir/src/main.rs" <<'RUST'
use tokio::net::TcpListener;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// A message that holds the text "ab", behind its prefix.
const MESSAGE: &[u8] = b"\0\0\0\0\x04\x0a\x02ab";

/// Returns how a call ends whose server sends this many bytes of the message, and then an error.
async fn call(sent: usize) -> Status {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let (_request, mut respond) = connection.accept().await.unwrap().unwrap();
        let head = http::Response::builder().header("content-type", "application/grpc").body(());
        let mut body = respond.send_response(head.unwrap(), false).unwrap();
        body.send_data(MESSAGE[..sent].into(), false).unwrap();
        let mut trailers = http::HeaderMap::new();
        Status::out_of_range("compacted").add_header(&mut trailers).unwrap();
        body.send_trailers(trailers).unwrap();
        connection.accept().await;
    });
    let mut client = tonic::client::Grpc::new(Channel::from_shared(url).unwrap().connect().await.unwrap());
    client.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<(), String>::default();
    client.unary(Request::new(()), "/a.B/C".parse().unwrap(), codec).await.unwrap_err()
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut codes = Vec::new();
    for sent in [0, MESSAGE.len(), MESSAGE.len() - 1] {
        let status = call(sent).await;
        println!("{sent} of {} bytes: {:?}, {:?}", MESSAGE.len(), status.code(), status.message());
        codes.push(status.code());
    }
    std::process::exit(i32::from(codes != [Code::OutOfRange, Code::OutOfRange, Code::Internal]));
}
RUST
CARGO_TARGET_DIR="$dir/target" cargo run --quiet --manifest-path "$dir/Cargo.toml"
