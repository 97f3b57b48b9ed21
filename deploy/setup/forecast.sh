#!/usr/bin/env bash
# Says about how long `make demo` will take, and what would shorten that. It says nothing if the program is built.
set -euo pipefail
cd "$(dirname "$0")/../.."
# Minutes of processor time, from docs/performance.md.
ROCKSDB_MINUTES=19
PROGRAM_MINUTES=25
DEMO_MINUTES=1
BUSY_CORES_MAX=6 # Our crates depend on each other, so further cores mostly wait.

say() { printf '%s\n' "$*" >&2; }

[ ! -x "${CARGO_TARGET_DIR:-target}/debug/hongbao" ] || exit 0

cores=$(nproc)
busy=$((cores < BUSY_CORES_MAX ? cores : BUSY_CORES_MAX))
rocksdb=0
if [ "$(deploy/setup/rocksdb.sh plan)" = compile ]; then
  rocksdb=$(((ROCKSDB_MINUTES + cores - 1) / cores))
fi
program=$(((PROGRAM_MINUTES + busy - 1) / busy))

say "The first run takes about $((rocksdb + program + DEMO_MINUTES)) minutes on these $cores cores, nearly all of it compiling. Later runs take one."
if [ "$rocksdb" -gt 0 ]; then
  say "To save $rocksdb of them, put micromamba, mamba or conda on the path: RocksDB then comes from conda-forge, ready built."
elif [ "$cores" -lt "$BUSY_CORES_MAX" ]; then
  say "Only more cores would shorten it."
fi
