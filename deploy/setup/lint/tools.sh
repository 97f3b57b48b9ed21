#!/usr/bin/env bash
# Prints the path of a directory with the packages of package-lock.json, for lint.sh and access/js/tests/package.js.
#
# They are installed once per machine, in the user's cache directory, and again when that file changes.
set -euo pipefail
cd "$(dirname "$0")"

command -v npm >/dev/null || ../system.sh "npm  eslint and tsc  command -v npm" >&2
digest=$(sha256sum <package-lock.json | cut -c 1-16)
dir="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao/lint-$digest"
mkdir -p "$(dirname "$dir")"
exec 9>"$dir.lock"
flock 9
if [ ! -d "$dir" ]; then
  echo "installing eslint and tsc into $dir (once on this machine)" >&2
  mkdir -p "$dir.partial"
  cp package.json package-lock.json "$dir.partial"
  (cd "$dir.partial" && npm ci --include=dev --ignore-scripts --no-audit --no-fund --loglevel=error) >&2
  mv "$dir.partial" "$dir"
fi
echo "$dir"
