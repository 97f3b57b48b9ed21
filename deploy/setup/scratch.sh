# Sourced by the comparisons with peers, after they have set `program`. It makes the directory `work`. At the exit it
# stops the cluster in $work/ours and the processes in `started`, and removes the directory.
say() { printf '%s\n' "$*" >&2; }
work=$(mktemp -d)
started=()
cleanup() {
  "$program" dev down --dir "$work/ours" >/dev/null 2>&1 || true
  for pid in "${started[@]}"; do kill "$pid" 2>/dev/null || true; done
  wait
  rm -rf "$work"
}
trap cleanup EXIT
