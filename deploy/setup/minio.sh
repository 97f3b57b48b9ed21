#!/usr/bin/env bash
# Prints the path of MinIO's server, for the tests of backups in a bucket. The first call installs conda-forge's build
# into the user's cache directory.
#
# Set HONGBAO_MINIO to use a program of your own instead. It must support `If-None-Match: *` on uploads.
set -euo pipefail
VERSION=2025.01.20.14.49.07
CONDA_CLIENTS=(micromamba mamba conda)
CONDA_TIMEOUT_S=300

fail() {
  printf '%s\n' "$1" >&2
  exit 1
}

if [ -n "${HONGBAO_MINIO:-}" ]; then
  [ -x "$HONGBAO_MINIO" ] || fail "HONGBAO_MINIO=$HONGBAO_MINIO is not a program: name MinIO's server, or unset it"
  realpath "$HONGBAO_MINIO"
  exit
fi

cache="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao"
prefix="$cache/minio-$VERSION-$(uname -m)"
checked="$prefix/.checked" # Written last, so that an interrupted installation is repeated.
log="$prefix.log"

# Checkouts share the cache.
mkdir -p "$cache"
exec 9>"$cache/minio.lock"
flock 9

if [ ! -e "$checked" ]; then
  client=$(command -v "${CONDA_CLIENTS[@]}" | head -n 1) || true
  [ -n "$client" ] || fail "cannot fetch MinIO: install micromamba, mamba or conda, or name a program in HONGBAO_MINIO"
  echo "installing MinIO $VERSION from conda-forge" >&2
  rm -rf "$prefix"
  timeout "$CONDA_TIMEOUT_S" "$client" create --yes --quiet --prefix "$prefix" \
    --override-channels --channel conda-forge "minio-server=$VERSION" </dev/null >"$log" 2>&1 ||
    fail "cannot install minio-server $VERSION from conda-forge: see $log, or name a program in HONGBAO_MINIO"
  "$prefix/bin/minio" --version >>"$log" 2>&1 ||
    fail "conda-forge's MinIO does not run on this machine: see $log, or name a program in HONGBAO_MINIO"
  touch "$checked"
fi
echo "$prefix/bin/minio"
