#!/usr/bin/env bash
# Prints the paths of earlier releases' programs, for the tests of rolling upgrades: `release.sh [VERSION]…`, by
# default of all. Each is built from git's history once per machine.
#
# To use programs that are already built, set HONGBAO_RELEASE_PROGRAM for 0.1.0, and for a later release a variable
# such as HONGBAO_RELEASE_PROGRAM_0_4_0.
set -euo pipefail

fail() {
  echo "$1" >&2
  exit 1
}

# Prints the path of one program: `prepare VERSION COMMIT VARIABLE`. The subshell's end frees lock and sources.
prepare() (
  version=$1
  commit=$2
  variable=$3
  if [ -n "${!variable:-}" ]; then
    [ -x "${!variable}" ] || fail "$variable names ${!variable}, which is no program"
    realpath "${!variable}"
    exit
  fi

  cd "$(dirname "$0")/../.."
  program="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao/release-$commit/hongbao"
  mkdir -p "$(dirname "$program")"
  exec 9>"$program.lock"
  flock 9
  # A program is also built again if its shared library is gone.
  if ! "$program" --version >/dev/null 2>&1; then
    git cat-file -e "$commit^{commit}" 2>/dev/null ||
      fail "this checkout lacks commit $commit: run \`git fetch --unshallow\`, or set $variable"
    [ -e .cache/rocksdb/librocksdb.so ] || [ -e .cache/rocksdb/librocksdb.a ] ||
      fail ".cache/rocksdb holds no RocksDB: run \`make setup\`"
    echo "building release $version into $program (once on this machine)" >&2
    source="$program.source"
    rm -rf "$source"
    trap 'rm -rf "$source"' EXIT
    mkdir "$source"
    git archive "$commit" | tar -x -C "$source"
    # Every release uses this checkout's version of RocksDB. The real path stays valid when the link changes.
    rocksdb=$(realpath .cache/rocksdb)
    # Cargo reads .cargo/config.toml from the working directory. Ours gives a shared library its run path, whereas
    # the releases' own demand a static one.
    ROCKSDB_LIB_DIR=$rocksdb CARGO_TARGET_DIR=$source/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
      cargo build --manifest-path "$source/Cargo.toml" --locked --bin hongbao >&2
    mv "$source/target/debug/hongbao" "$program"
  fi
  echo "$program"
)

[ $# -gt 0 ] || set -- 0.1.0 0.2.0 0.3.0 0.4.0
for version in "$@"; do
  case $version in
    0.1.0) prepare "$version" 2745e907 HONGBAO_RELEASE_PROGRAM ;;
    0.2.0) prepare "$version" f5318d66 HONGBAO_RELEASE_PROGRAM_0_2_0 ;;
    0.3.0) prepare "$version" c9610409 HONGBAO_RELEASE_PROGRAM_0_3_0 ;;
    0.4.0) prepare "$version" 3a13bfa1 HONGBAO_RELEASE_PROGRAM_0_4_0 ;;
    *) fail "there is no release $version: name 0.1.0, 0.2.0, 0.3.0 or 0.4.0" ;;
  esac
done
