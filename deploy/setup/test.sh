#!/usr/bin/env bash
# Runs every test: with nextest where it is installed, with cargo's own runner elsewhere.
set -euo pipefail
cd "$(dirname "$0")/../.."
deploy/setup/system.sh "chromium  the test of the page on which people shake  command -v chromium" \
  "openssl  the test of what auditors run  command -v openssl" \
  "systemd  systemd-analyze, which rates the unit  command -v systemd-analyze" \
  "python3-cryptography  the same  compgen -G /usr/lib/python3/dist-packages/cryptography"
if cargo nextest --version >/dev/null 2>&1; then
  cargo nextest run --locked --workspace "$@"
  # nextest leaves out examples in documents. For one package alone, libraries would be compiled again.
  exec cargo test --locked --doc --workspace
fi
cargo test --locked --workspace --exclude tests "$@"
# Whole clusters want the machine's cores for themselves.
exec env RUST_TEST_THREADS=1 cargo test --locked --package tests "$@"
