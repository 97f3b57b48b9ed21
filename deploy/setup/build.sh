#!/usr/bin/env bash
# Compiles the program `hongbao` in the development profile, and shows the progress.
#
# It asks cargo for one small test of the program instead of the program. Cargo then compiles only the libraries that
# the program needs, but with the features that they have in `make test`, which so finds them ready. `cargo build`
# chooses other features, of tokio and tonic among others, and most libraries would be compiled twice.
set -euo pipefail
cd "$(dirname "$0")/../.."
OWN_WEIGHT=15 # A crate of this workspace counts as this many libraries.

crates=$(cargo tree --locked --quiet --package hongbao --edges normal,build --prefix none | sed 's/ (\*)$//' | sort -u)
own=$(grep -c ' (/' <<<"$crates")
libraries=$(grep -vc ' (/' <<<"$crates")

# Turns cargo's messages into the input of progress.sh, one line a crate.
count_crates() {
  local -A seen=()
  local message crate weight
  while read -r message; do
    [[ $message == *'"reason":"compiler-artifact"'* && $message != *'"custom-build"'* ]] || continue
    [[ $message =~ \"package_id\":\"([^\"]*)\" ]] || continue
    crate=${BASH_REMATCH[1]}
    [ -z "${seen[$crate]:-}" ] || continue
    seen[$crate]=yes
    if [[ $crate == path+* ]]; then weight=$OWN_WEIGHT; else weight=1; fi
    if [[ $message == *'"fresh":true'* ]]; then echo "skip $weight"; else echo "done $weight"; fi
  done
}

cargo test --locked --workspace --test program --no-run --quiet --message-format json-render-diagnostics |
  count_crates | deploy/setup/progress.sh "compiling hongbao" $((libraries + own * OWN_WEIGHT))
