#!/usr/bin/env bash
# Copies the libraries that a program loads from outside the system into another root: libraries.sh PROGRAM ROOT
#
# A release has none. A development build may load RocksDB from a cache.
set -euo pipefail
libraries=$(ldd "$1" | awk '$2 == "=>" && $3 !~ "^/(usr/)?lib" { print $3 }')
[ -n "$libraries" ] || exit 0
xargs -d '\n' install -D -m 755 -t "$2/usr/local/lib" <<<"$libraries"
PATH=$PATH:/usr/sbin ldconfig -r "$2"
