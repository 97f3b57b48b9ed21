#!/usr/bin/env bash
# tokio 1.55.0 on Linux: after a burst the blocking pool does not shrink, as long as one short job comes now and then.
#
# Expected: threads that are not needed end after `thread_keep_alive`, ten seconds. One job at a time needs one thread.
# Seen: "100 threads after the burst, 100 after 25 s of 20 jobs a second, 0 after 11 s without any". Jobs go to the threads
# in turn, so each has one before its time is up. `block_in_place` draws on the same pool.
#
# Needs cargo and a registry. Ends with 0 while this is so, with 1 when it has changed.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/src"
cd "$dir"
cat >Cargo.toml <<'TOML'
[package]
name = "spare"
version = "0.0.0"
edition = "2024"

[dependencies]
tokio = { version = "=1.55.0", features = ["rt"] }
[workspace]
TOML
cat >src/main.rs <<'RUST'
use std::sync::{Arc, Barrier};
use std::thread::sleep;
use std::time::Duration;

fn main() {
    let threads = || std::fs::read_dir("/proc/self/task").unwrap().count() - 1;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let all = Arc::new(Barrier::new(101));
    for all in std::iter::repeat_n(all.clone(), 100) {
        runtime.spawn_blocking(move || all.wait());
    }
    all.wait();
    let burst = threads();
    for _ in 0..500 {
        sleep(Duration::from_millis(50));
        runtime.block_on(runtime.spawn_blocking(|| ())).unwrap();
    }
    let trickle = threads();
    sleep(Duration::from_secs(11));
    let rest = threads();
    println!("{burst} threads after the burst, {trickle} after 25 s of 20 jobs a second, {rest} after 11 s without any");
    std::process::exit(i32::from(trickle < 90 || rest != 0));
}
RUST
CARGO_TARGET_DIR=target cargo run --quiet
