#!/usr/bin/env bash
# Runs the targets of tests/fuzz, one on each core. $1 is the seconds for each; further words name targets.
# A run goes on from the inputs in corpus.tar.xz and leaves there the fewest that reach as far as it came: commit that
# file. Findings and each target's log are in tests/fuzz/artifacts.
set -euo pipefail
seconds=$1
shift
cargo fuzz --version >/dev/null 2>&1 || cargo install --locked cargo-fuzz
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}/fuzz"
# Link-time optimisation would compile the whole system again for each target.
export CARGO_PROFILE_RELEASE_LTO=false
# cargo-fuzz sets RUSTFLAGS, and then .cargo/config.toml does not count. No sanitizer, which would need a nightly
# compiler: what is fuzzed has no unsafe code of ours.
RUSTFLAGS="--cfg tokio_unstable" cargo fuzz build --fuzz-dir tests/fuzz --features link --sanitizer none --codegen-units 16
programs=$(realpath "$CARGO_TARGET_DIR")/$(rustc --print host-tuple)/release
targets=${*:-$(cargo fuzz list --fuzz-dir tests/fuzz)}

cd tests/fuzz
tar -xf corpus.tar.xz
# Files of the nodes of target `node`: in memory a sync costs nothing.
TMPDIR=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d)
export TMPDIR
trap 'rm -rf "$TMPDIR"' EXIT
fuzz() {
  local log=artifacts/$1.log limits=(-timeout=10 -rss_limit_mb=4096 -artifact_prefix="artifacts/$1-")
  mkdir -p artifacts "corpus/$1" "corpus/$1.least"
  echo "fuzzing $1 for $seconds s" >&2
  "$programs/$1" "${limits[@]}" -max_total_time="$seconds" "corpus/$1" >"$log" 2>&1 ||
    { tail -n 40 "$log" >&2; echo "$1 has a finding: see tests/fuzz/$log" >&2; return 1; }
  echo "$1: $(grep DONE "$log")"
  "$programs/$1" "${limits[@]}" -set_cover_merge=1 "corpus/$1.least" "corpus/$1" >>"$log" 2>&1 &&
    rm -r "corpus/$1" && mv "corpus/$1.least" "corpus/$1"
}
export -f fuzz
export programs seconds
printf '%s\n' $targets | xargs -P "$(nproc)" -n 1 bash -c 'fuzz "$0"'
tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cJf corpus.tar.xz.partial corpus
mv corpus.tar.xz.partial corpus.tar.xz
