#!/usr/bin/env bash
# Measures the treasury and a restore: `bench-treasury.sh PROGRAM [PACKETS]`.
#
# A dev cluster follows an event, with a directory as its store. First the treasury is killed beside a second one. Then
# payouts pause, and one, two and four treasuries follow a crowd. Single users measure the time from an open to the
# log, among a paced crowd. The crowd opens the other packets, and the store is restored. Needs an idle machine.
set -euo pipefail
PACED_SECONDS=40
DIVIDED_PACKETS=40000
program=$(realpath "$1")
packets=${2:-1000000}
early=$((3 * DIVIDED_PACKETS + 3000 * PACED_SECONDS))
if ((packets <= early)); then
  echo "the first crowds alone open $early packets: name more" >&2
  exit 2
fi
port=${BASE_PORT:-29100}
desk=$(mktemp -d)
export HONGBAO_DIR=$desk/cluster

finish() {
  jobs -pr | xargs -r kill || true
  "$program" dev down >&2
  rm -r "$desk"
}
trap finish EXIT
cd "$desk"

now_ms() {
  echo $((${EPOCHREALTIME//[.,]/} / 1000))
}

# Repeats a command until it succeeds.
await() {
  until "$@"; do sleep 0.1; done
}

# Prints a field of the JSON on standard input: `field NAME...`.
field() {
  python3 -c 'import functools, json, sys
print(functools.reduce(lambda value, name: value[int(name) if name.isdigit() else name], sys.argv[1:], json.load(sys.stdin)))' "$@"
}

# Calls the first node as a user: `call TOKEN PATH BODY`.
call() {
  curl -s --cacert cluster/tls/ca.crt -H "authorization: Bearer $1" -d "$3" "https://127.0.0.1:$((port + 1))/v1/$2"
}

win_and_open() {
  local token answer
  token=$("$program" token issue --user "$1")
  until answer=$(call "$token" shake '{}') && [[ $answer == *'"ticket"'* ]]; do sleep 0.1; done
  local body
  body="{\"ticket\": \"$(field ticket <<<"$answer")\"}"
  until [[ $(call "$token" open "$body") == *amount_fen* ]]; do sleep 0.1; done
}

# The treasury's copy of the log gets an entry after the store.
is_logged() {
  find cluster/records -name '*.hb[op]' -newer began -exec grep -l "$1" {} + 2>/dev/null | grep -q .
}

is_paid() {
  "$program" dev wallet balances | grep -c "$1" >/dev/null
}

# Prints the milliseconds from an open to the log, for one user after another: `probe_while PID NAME`.
probe_while() {
  local number=0 opened
  while kill -0 "$1" 2>/dev/null; do
    number=$((number + 1))
    touch began
    win_and_open "probe-$number-at-$2"
    opened=$(now_ms)
    await is_logged "probe-$number-at-$2"
    echo $(($(now_ms) - opened))
  done
}

has_released() {
  [ "$("$program" payout status -o json | field builds 0 released_fen)" -ge "$1" ]
}

# Starts another treasury, as on a machine of its own.
add_treasury() {
  mkdir "$1"
  cp -a cluster/{cluster.toml,secrets,tls} "$1"
  "$program" treasury serve --dir "$1" >"$1.log" 2>&1 &
}

# Prints the processor time that these processes have taken, in microseconds.
processor_us() {
  local pid
  for pid; do cat "/proc/$pid/stat"; done |
    awk -v hz="$(getconf CLK_TCK)" '{ ticks += $14 + $15 } END { printf "%.0f", ticks * 1000000 / hz }'
}

crowd() {
  "$program" bench win --use-up bench --named --users "$1" --connections "$2" >&2
}

{
  echo "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,split,funded_on"
  echo "1,1,Sponsor,ESC-1,logo,$((2 * packets)),$((2 * packets)).00,fixed,2016-01-25"
} >budget.csv
{
  printf '[event]\nid = "bench"\nname = "Bench"\ntimezone = "Asia/Shanghai"\nclaims_per_user = 3\n'
  printf '[[slot]]\nid = "all"\nstart = "2016-02-07T19:00:00"\nend = "2016-02-07T20:00:00"\n'
  printf '[[scheme]]\nid = "A"\nshare.logo = { all = 100 }\n'
} >script.toml
"$program" dev up --backup store --base-port "$port" >/dev/null
"$program" event launch --budget budget.csv --script script.toml --build build --start-in 0 --slot 3600 --follow --yes \
  >launch.log 2>&1 &
await grep -qs 'may be closed' launch.log
kill $!
"$program" rules set finish_percent=1 pace_percent=10000 --yes >/dev/null

add_treasury heir
await grep -qs 'share 2 of 2' heir.log
win_and_open first-winner
await is_paid first-winner
kill -KILL "$("$program" dev status -o json | field treasury pid)"
killed=$(now_ms)
# Some of them are in the dead treasury's share.
for winner in late-{1..6}; do win_and_open "$winner"; done
for winner in late-{1..6}; do await is_paid "$winner"; done
echo "the other treasury has paid $(($(now_ms) - killed)) ms after the kill"
kill $!
"$program" dev up >/dev/null

"$program" payout pause --reason bench --yes >/dev/null
"$program" rules set quota_per_s=50000 --yes >/dev/null
treasuries=("$("$program" dev status -o json | field treasury pid)")
opened=0
for count in 1 2 4; do
  while ((${#treasuries[@]} < count)); do
    add_treasury "helper-${#treasuries[@]}"
    treasuries+=($!)
  done
  # With a new share, each reads the earlier packets again.
  sleep 15
  before=$(processor_us "${treasuries[@]}")
  crowd $DIVIDED_PACKETS 768
  opened=$((opened + DIVIDED_PACKETS))
  await has_released $((100 * opened))
  taken=$(($(processor_us "${treasuries[@]}") - before))
  echo "of $count treasuries, each takes $((taken / count / DIVIDED_PACKETS)) us for a packet of the event"
done
kill "${treasuries[@]:1}"
sleep 15

for rate in 1000 2000; do
  "$program" rules set quota_per_s=$((rate / 3)) --yes >/dev/null
  crowd $((rate * PACED_SECONDS)) $((rate / 4)) &
  probe_while $! "$rate" | sort -n | awk -v rate="$rate" '{ ms[NR] = $1 } END {
    printf "at %d a second, %d opens were logged after a median of %d ms, and at most %d ms\n",
      rate, NR, ms[int((NR + 1) / 2)], ms[NR]
  }'
  wait $!
done

"$program" rules set quota_per_s=50000 --yes >/dev/null
crowd $((packets - early)) 768
await has_released $((100 * packets))
"$program" backup save >&2
"$program" dev down >/dev/null
began=$(now_ms)
"$program" backup restore --from store --recovery-key cluster/recovery.key --dir restored --yes >&2
echo "$packets packets were restored in $(($(now_ms) - began)) ms"
