#!/usr/bin/env bash
# Runs the compiler for this workspace's crates, with two additions that Cargo.toml cannot express.

# A program that links RocksDB as a shared library needs the library's directory as its run path.
if [ -z "${ROCKSDB_STATIC:-}" ] && [ -e "${ROCKSDB_LIB_DIR:-}/librocksdb.so" ]; then
  set -- "$@" -C link-arg=-Xlinker -C "link-arg=-rpath=$(realpath "$ROCKSDB_LIB_DIR")"
fi

# Test programs stay unoptimised in the development profile. A crate's unit tests compile the whole crate a second time.
# Optimising them takes minutes and saves seconds. The libraries that they link and the programs that they start are unaffected.
case ${CARGO_PKG_NAME:-} in
  access | ticket | tests) exec "$@" ;; # Their tests include crowds and benchmarks.
esac
if [[ " $* " == *" --test "* && " $* " == *"/debug/deps "* ]]; then
  exec "$@" -C opt-level=0
fi
exec "$@"
