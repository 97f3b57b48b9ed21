#!/usr/bin/env bash
# Provides RocksDB once per machine, in the user's cache directory.
#
#   rocksdb.sh               links .cache/rocksdb to conda-forge's build if a conda client can fetch it, else to our own
#   rocksdb.sh source NAME   prints the directory of our own build with the compiler in CXX, which NAME stands for
#   rocksdb.sh plan          prints what the first form would try: `reuse`, `fetch` or `compile`
#
# Set HONGBAO_ROCKSDB_DIR to have the first form link a librocksdb.a of your own.
set -euo pipefail
cd "$(dirname "$0")/../.."
CONDA_CLIENTS=(micromamba mamba conda)
CONDA_TIMEOUT_S=300

say() { printf '%s\n' "$*" >&2; }

fail() {
  say "$1"
  exit 1
}

# The crate's version ends in RocksDB's, as in 0.19.0+11.8.1.
crate_version=$(sed -n '/^name = "librocksdb-sys"/{n;s/version = "\(.*\)"/\1/p;}' Cargo.lock)
[[ $crate_version == *+* ]] || fail "Cargo.lock names no librocksdb-sys with a version of RocksDB"
version=${crate_version#*+}
cache="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao"
compiled="$cache/rocksdb-$crate_version-$(uname -m)"
prefix="$cache/rocksdb-$version-$(uname -m)-conda"
checked="$prefix/.checked" # Written last, so that an interrupted installation is repeated.

# Prints the name of the first conda client on the path.
conda_client() {
  local client
  for client in "${CONDA_CLIENTS[@]}"; do
    if command -v "$client" >/dev/null; then
      echo "$client"
      return
    fi
  done
  return 1
}

# Prints the version that the installed library reports. That also shows that it links and loads on this machine.
installed_version() {
  local probe="$prefix/version"
  "${CXX:-g++}" -x c++ - -o "$probe" -L "$prefix/lib" -Xlinker "-rpath=$prefix/lib" -lrocksdb <<'END' && "$probe"
#include <cstdio>
#include <string>
namespace rocksdb { std::string GetRocksVersionAsString(bool with_patch); }
int main() { std::puts(rocksdb::GetRocksVersionAsString(true).c_str()); }
END
}

# Installs conda-forge's build. If that fails, prints why.
install_from_conda() {
  local client found log="$prefix.log"
  if ! client=$(conda_client); then
    echo "no micromamba, mamba or conda is on the path to fetch it"
    return 1
  fi
  rm -rf "$prefix"
  if ! timeout "$CONDA_TIMEOUT_S" "$client" create --yes --quiet --prefix "$prefix" \
    --override-channels --channel conda-forge "rocksdb=$version" </dev/null >"$log" 2>&1; then
    echo "$client could not install rocksdb $version from conda-forge (see $log)"
    return 1
  fi
  if ! found=$(installed_version 2>>"$log"); then
    echo "conda-forge's library does not load on this machine (see $log)"
    return 1
  fi
  if [ "$found" != "$version" ]; then
    echo "conda-forge's library is version $found, not $version"
    return 1
  fi
  touch "$checked"
  say "took RocksDB $version from conda-forge, with $client"
}

# Compiles a static library into a directory that has none, and prints the directory.
static_library() {
  [ -f "$1/librocksdb.a" ] || deploy/setup/rocksdb-compile.sh "$1" "$crate_version" >&2 || return
  echo "$1"
}

# Prints the directory of a library that is there already, or else of the one that is quickest to get.
any_library() {
  local reason
  if [ -n "${HONGBAO_ROCKSDB_DIR:-}" ]; then
    [ -f "$HONGBAO_ROCKSDB_DIR/librocksdb.a" ] || fail "HONGBAO_ROCKSDB_DIR=$HONGBAO_ROCKSDB_DIR holds no librocksdb.a"
    realpath "$HONGBAO_ROCKSDB_DIR"
  elif [ -e "$checked" ]; then
    echo "$prefix/lib"
  elif [ -f "$compiled/librocksdb.a" ]; then
    echo "$compiled"
  elif reason=$(install_from_conda); then
    echo "$prefix/lib"
  else
    rm -rf "$prefix"
    say "RocksDB has to be compiled: $reason"
    static_library "$compiled"
  fi
}

plan() {
  if [ -n "${HONGBAO_ROCKSDB_DIR:-}" ] || [ -e "$checked" ] || [ -f "$compiled/librocksdb.a" ]; then
    echo reuse
  elif conda_client >/dev/null; then
    echo fetch
  else
    echo compile
  fi
}

link() {
  # Cargo sees only the link's name, and would keep programs that need the former library.
  if [ -L .cache/rocksdb ] && [ "$(readlink .cache/rocksdb)" != "$1" ]; then
    cargo clean --locked --quiet --package librocksdb-sys
  fi
  mkdir -p .cache
  ln -sfn "$1" .cache/rocksdb
}

# Checkouts share the cache. Each compiler's library has a lock of its own, which $1 names.
lock() {
  mkdir -p "$cache"
  exec 9>"$cache/rocksdb$1.lock"
  flock 9
}

case ${1:-} in
  "")
    lock ""
    library=$(any_library)
    link "$library"
    ;;
  source)
    name=${2:?usage: rocksdb.sh source NAME}
    lock "-$name"
    static_library "$compiled-$name"
    ;;
  plan) plan ;;
  *) fail "usage: rocksdb.sh [source NAME|plan]" ;;
esac
