#!/usr/bin/env bash
# Shows how far a long step is and estimates the time left. $1 names the step, and $2 is its work, in any unit.
# Each line of the input is `done N` for work that was done, or `skip N` for work that was not needed.
set -euo pipefail
step=$1
total=$2
PERCENT_PER_LINE=5 # In a log. A terminal has one line, which is overwritten.

finished=0
shown=-1
while read -r what amount; do
  if [ "$what" = skip ]; then
    total=$((total - amount))
    continue
  fi
  finished=$((finished + amount))
  # The total is an estimate, too.
  [ "$finished" -lt "$total" ] || total=$((finished + 1))
  percent=$((100 * finished / total))
  line="$step: $percent %"
  if [ "$percent" -ge "$PERCENT_PER_LINE" ]; then
    seconds_left=$((SECONDS * (total - finished) / finished))
    line="$line, roughly $((seconds_left / 60 + 1)) min left"
  fi
  if [ -t 2 ]; then
    printf '\r\033[K%s' "$line" >&2
  elif [ $((percent / PERCENT_PER_LINE)) -gt "$shown" ]; then
    shown=$((percent / PERCENT_PER_LINE))
    printf '%s\n' "$line" >&2
  fi
done
[ "$finished" -gt 0 ] || exit 0
[ ! -t 2 ] || printf '\r\033[K' >&2
printf '%s: ended after %d min %d s\n' "$step" $((SECONDS / 60)) $((SECONDS % 60)) >&2
