#!/usr/bin/env bash
# aes 0.9.4 on x86-64 with VAES, Rust 1.95: in Cargo's default release profile a call for one block takes over ten times as
# long as in 0.9.2. With `codegen-units = 1` the difference is gone.
#
# Expected: a patch release that turns on wider instructions is no slower; the change log of 0.9.4 calls a regression
# fixed.
# Seen: "3 ns a block in 0.9.2, 49 ns in 0.9.4, 3 ns in 0.9.4 as one unit".
# Each call widens all round keys first, by an `array::map` that is only optimised away within one unit. With
# cpufeatures 0.3.1 instead of 0.3.2, VAES is found only beside AVX-512.
#
# Needs cargo, a registry and such a processor. Ends with 0 while this is so, with 1 when it has changed.
set -euo pipefail

grep -qw vaes /proc/cpuinfo || { echo "this processor has no VAES" >&2; exit 2; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/src"
cd "$dir"
cat >src/main.rs <<'RUST'
use aes::cipher::{BlockCipherEncrypt, KeyInit};
use std::hint::black_box;

fn main() {
    let aes = aes::Aes256Enc::new(&[7; 32].into());
    let mut blocks = [aes::Block::default(); 1000];
    let round = |_| {
        let began = std::time::Instant::now();
        for block in black_box(&mut blocks) {
            black_box(&aes).encrypt_block(block);
        }
        began.elapsed().as_nanos() / 1000
    };
    println!("{}", (0..2000).map(round).min().unwrap());
}
RUST
# Prints the nanoseconds of a call in version $1, compiled in $2 units.
measure() {
  cat >Cargo.toml <<TOML
[package]
name = "short"
version = "0.0.0"
edition = "2024"

[dependencies]
aes = "=$1"
cpufeatures = "=0.3.2"
[profile.release]
codegen-units = $2
[workspace]
TOML
  CARGO_TARGET_DIR=target cargo run --quiet --release
}
old=$(measure 0.9.2 16)
new=$(measure 0.9.4 16)
whole=$(measure 0.9.4 1)
echo "$old ns a block in 0.9.2, $new ns in 0.9.4, $whole ns in 0.9.4 as one unit"
((2 * old < new && 2 * whole < new))
