#!/usr/bin/env bash
# Runs a command with the toolchain of the programs that are shipped or measured: portable.sh cargo build --release
#
# Zig compiles their C and C++, and links them. It binds to the symbols of an old glibc, whichever this machine has, and
# links its own C++ library statically. cargo-zigbuild translates the options of rustc and of build scripts for it.
#
# `portable.sh --zig` only installs the toolchain, and prints Zig's folder.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
glibc=$(cat "$here/../package/glibc.txt")

venv=$("$here/venv.sh" "$here/portable.txt")
zig=$(echo "$venv"/lib/python*/site-packages/ziglang/zig)
if [ "$1" = --zig ]; then
  dirname "$zig"
  exit
fi
host=$(rustc --print host-tuple)
target=${host%%-*}-linux-gnu.$glibc

# Cargo takes a linker without arguments, so each compiler is a script. Its path changes with the toolchain, and cargo
# then compiles everything again.
for tool in cc c++; do
  script=$venv/bin/$target-$tool
  printf '#!/usr/bin/env bash\nCARGO_ZIGBUILD_ZIG_PATH=%q exec %q zig %s -- -target %s -fno-sanitize=all "$@"\n' \
    "$zig" "$venv/bin/cargo-zigbuild" "$tool" "$target" >"$script.$$"
  chmod 755 "$script.$$"
  mv "$script.$$" "$script"
done
export CC=$venv/bin/$target-cc CXX=$venv/bin/$target-c++
export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$host")_LINKER=$CC"

ROCKSDB_LIB_DIR=$("$here/rocksdb.sh" source "zig-$("$zig" version)-glibc-$glibc")
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
exec "$@"
