#!/usr/bin/env bash
# tokio 1.55.0: `TcpListener::bind` lets only 128 connections wait, a number that mio chooses.
#
# Expected: a server runtime lets a burst of some hundred wait. mio's changelog has a change of this at 1.1.0.
# Seen: with mio 1.2.5 it lets 128 wait, whatever net.core.somaxconn allows. The next client's SYN is dropped and
# repeated after a second, so a burst of users who connect while the server is busy sees timeouts, and the server sees
# nothing. `TcpSocket::listen` takes a number of one's own.
#
# Needs cargo, a registry, and Linux with its default net.core.somaxconn. Ends with 0 while this is so, with 1 when it has
# changed.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/src"
cat > "$dir/Cargo.toml" <<'TOML'
[package]
name = "backlog"
version = "0.0.0"
edition = "2024"

[dependencies]
tokio = { version = "=1.55.0", features = ["net", "rt"] }
mio = "=1.2.5"
[workspace]
TOML
cat > "$dir/src/main.rs" <<'RUST'
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};

/// Counts the clients, of 300, that are connected although nobody is accepted.
fn waiting(listener: TcpListener) -> usize {
    let address = listener.local_addr().unwrap();
    let connect = |_| std::net::TcpStream::connect_timeout(&address, Duration::from_millis(500)).ok();
    (0..300).map_while(connect).collect::<Vec<_>>().len()
}

fn main() {
    tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap().block_on(async {
        println!("bind: {}", waiting(TcpListener::bind("127.0.0.1:0").await.unwrap()));
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        println!("listen(1024): {}", waiting(socket.listen(1024).unwrap()));
    });
}
RUST
seen=$(CARGO_TARGET_DIR="$dir/target" cargo run --quiet --manifest-path "$dir/Cargo.toml")
printf '%s\n' "$seen"
expected="bind: 129
listen(1024): 300"
[ "$seen" = "$expected" ] || { echo "this has changed" >&2; exit 1; }
