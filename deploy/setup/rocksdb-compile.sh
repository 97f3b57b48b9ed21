#!/usr/bin/env bash
# Compiles RocksDB into a directory: `rocksdb-compile.sh DIR VERSION`, with the version of `librocksdb-sys`.
#
# The source is the one that this crate carries, so library and bindings always agree. Each compiler call takes several
# source files, because the headers cost more than the code: about 8 minutes on two cores instead of 22.
set -euo pipefail
cd "$(dirname "$0")/../.."
FILES_PER_CALL=12
dir=$1
version=$2
arch=$(uname -m)

say() { printf '%s\n' "$*" >&2; }

cargo fetch --locked --quiet
source=$(ls -d "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/librocksdb-sys-"$version" | head -n 1)
[ -d "$source/rocksdb" ] || { say "cargo fetch left no source of librocksdb-sys $version"; exit 1; }

work="$dir.partial"
rm -rf "$work"
mkdir -p "$work"

# One source file includes up to FILES_PER_CALL files of the same directory.
grep -v build_version.cc "$source/rocksdb_lib_sources.txt" | tr -d '\r' | grep '[.]cc$' | sort |
  awk -v most="$FILES_PER_CALL" -v out="$work" '
    { dir = $0; sub("/[^/]*$", "", dir)
      if (dir != last || n >= most) { chunk++; n = 0; last = dir }
      n++
      printf "#include \"%s\"\n", $0 > sprintf("%s/part_%03d.cc", out, chunk) }'
cp "$source/build_version.cc" "$work/part_version.cc"

export SOURCE="$source" WORK="$work" CXX="${CXX:-g++}"
CXX_FLAGS="-O2 -g0 -fPIC -w -std=c++20 -include cstdint -DNDEBUG -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
  -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
  -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
  -I$source/rocksdb/include -I$source/rocksdb -I$source"
case "$arch" in
  x86_64) CXX_FLAGS="$CXX_FLAGS -msse4.2 -mpclmul" ;;        # CRC32C in hardware: any server since 2011
  aarch64) CXX_FLAGS="$CXX_FLAGS -march=armv8-a+crc+crypto" ;;
esac
export CXX_FLAGS

compile() {
  part=$1
  if ! $CXX $CXX_FLAGS -c "$part" -o "${part%.cc}.o" 2>"${part%.cc}.log"; then
    # Two files of this part do not go together: compile each alone.
    rm -f "${part%.cc}.o"
    sed -n 's/#include "\(.*\)"/\1/p' "$part" | while read -r file; do
      $CXX $CXX_FLAGS -c "$SOURCE/rocksdb/$file" -o "${part%.cc}_$(basename "$file" .cc).o"
    done
  fi
  echo "done 1"
}
export -f compile
say "compiling RocksDB $version into $dir, once on this machine"
parts=("$work"/*.cc)
ls -S "${parts[@]}" | xargs -P "$(nproc)" -I{} bash -euc 'compile {}' |
  deploy/setup/progress.sh "compiling RocksDB" "${#parts[@]}"
ar crs "$work/librocksdb.a" "$work"/*.o
find "$work" -type f ! -name librocksdb.a -delete
mv "$work" "$dir"
say "done: $dir/librocksdb.a"
