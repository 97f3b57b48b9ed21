#!/usr/bin/env bash
# tokio 1.55.0: a crate that denies warnings cannot make an `AsyncFd` without `unsafe`, even of a socket that it owns.
#
# Expected: `AsyncFd::new` of an owned descriptor is plain safe code, as it was since tokio 1.0.
# Seen: "use of deprecated associated function", for all four safe constructors; `AsyncFd::register`, which the warning
# names, gives E0133 outside an `unsafe` block. tokio's changelog has this in a patch release, 1.53.3.
#
# Needs cargo and a registry. Ends with 0 while this is so, with 1 when it has changed.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/src"
cd "$dir"
cat >Cargo.toml <<'TOML'
[package]
name = "asyncfd"
version = "0.0.0"
edition = "2024"

[dependencies]
tokio = { version = "=1.55.0", features = ["net"] }
[workspace]
TOML
# $1 is the call, $2 what the compiler has to say of it.
check() {
  echo "pub fn watch(fd: std::os::fd::OwnedFd) { let _ = tokio::io::unix::AsyncFd::$1; }" >src/lib.rs
  CARGO_TARGET_DIR=target cargo check --quiet --message-format short 2>said || true
  grep -m 1 -o "$2.*" said || { cat said; echo "changed: $1"; exit 1; }
}
for call in {,try_}"new(fd)" {,try_}"with_interest(fd, tokio::io::Interest::READABLE)"; do
  check "$call" "use of deprecated associated function"
done
check "register(fd)" E0133
