#!/usr/bin/env bash
# Runs the compiler for this workspace's crates, and leaves test programs unoptimised in the development profile.
#
# A crate's unit tests compile the whole crate a second time. Optimising them takes minutes and saves seconds, and a
# profile cannot tell a crate from its tests. The libraries that they link and the programs that they start stay optimised.

case ${CARGO_PKG_NAME:-} in
  access | ticket | tests) exec "$@" ;; # Their tests include crowds and benchmarks.
esac
if [[ " $* " == *" --test "* && " $* " == *"/debug/deps "* ]]; then
  exec "$@" -C opt-level=0
fi
exec "$@"
