#!/usr/bin/env bash
# Lays out the files that the archive and the Debian package share, as they go below /usr: stage.sh PROGRAM FOLDER
# The simulator hongbao-sim must be in the same directory as the program.
set -euo pipefail
umask 022
program=$(realpath "$1")
usr=$(realpath --canonicalize-missing "$2")
simulator=$(dirname "$program")/hongbao-sim
[ -e "$simulator" ] || { echo "$simulator is missing; make package builds both programs" >&2; exit 1; }
cd "$(dirname "$0")"

install -D -m 644 ../alerts/hongbao.yml -t "$usr/share/hongbao/alerts"
install -D -m 644 ../grafana/hongbao.json -t "$usr/share/hongbao/grafana"
install -D -m 644 ../events/spring/* -t "$usr/share/hongbao/events/spring"
install -D -m 644 ../events/trial/* -t "$usr/share/hongbao/events/trial"

docs=$usr/share/doc/hongbao
install -D -m 644 ../../LICENSE "$docs/copyright"
zig=$(../setup/portable.sh --zig)
./notices.py "$zig" >"$docs/third-party-notices.txt"
rust_notices=$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html
[ -e "$rust_notices" ] ||
  { echo "$rust_notices is missing, and the package needs its notices; install Rust with rustup" >&2; exit 1; }
install -m 644 "$rust_notices" "$docs/rust-library-notices.html"

mkdir -p "$usr/bin"
strip --strip-debug -o "$usr/bin/hongbao" "$program"
strip --strip-debug -o "$usr/bin/hongbao-sim" "$simulator"
