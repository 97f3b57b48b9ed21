#!/usr/bin/env bash
# Fails unless programs start on a system that has only the glibc of glibc.txt: symbols.sh PROGRAM…
set -euo pipefail
export LC_ALL=C
glibc=$(cat "$(dirname "$0")/glibc.txt")
PARTS_OF_GLIBC='lib(c|m|dl|pthread|rt|util)\.so\.[0-9]+|ld-linux.*'

# Prints what a program needs beyond that glibc, one thing a line.
excess() {
  local headers library version symbols
  headers=$(readelf --wide --dynamic --version-info --dyn-syms "$1") || return
  for library in $(sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' <<<"$headers"); do
    [[ $library =~ ^($PARTS_OF_GLIBC)$ ]] || echo "the library $library"
  done
  # Some versions stand for a feature of the loader, as GLIBC_ABI_DT_RELR does. They sort after all numbers.
  for version in $(sed -n 's/.* Name: \(GLIBC_[^ ]*\) .*/\1/p' <<<"$headers" | sort -u); do
    if ! printf '%s\n' "$version" "GLIBC_$glibc" | sort --version-sort --check=quiet; then
      symbols=$(sed -n "s/.* \([^ ]*\)@$version .*/\1/p" <<<"$headers" | paste -s -d ' ')
      echo "$version${symbols:+, for $symbols}"
    fi
  done
}

code=0
for program in "${@:?usage: symbols.sh PROGRAM…}"; do
  found=$(excess "$program")
  [ -n "$found" ] || continue
  echo "$(basename "$program") would not start on a system with only glibc $glibc. It needs:" >&2
  sed 's/^/  /' <<<"$found" >&2
  code=1
done
[ "$code" -eq 0 ] || echo "Build with make package, which links through deploy/setup/portable.sh." >&2
exit "$code"
