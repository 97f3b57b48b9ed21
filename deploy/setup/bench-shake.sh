#!/usr/bin/env bash
# Winning shakes at one node beside nginx, which answers the same requests with a constant of equal length: in turn, the
# servers on one core and the client on another. Then shakes over long links, in turn with nginx and with Redis, which
# pops a packet for each new user by the script that is usual for it. $1 is the program. One JSON object on standard
# output, tables on standard error. ROUNDS, SECONDS_EACH, CONNECTIONS and LINKS may be set.
set -euo pipefail
program=$1
nginx=/usr/sbin/nginx
deploy/setup/system.sh "nginx  the comparison of shakes with nginx  command -v $nginx" \
  "redis-server  the comparison of long links with Redis  command -v redis-server"
rounds=${ROUNDS:-20}
seconds=${SECONDS_EACH:-1}
connections=${CONNECTIONS:-"200 1000"}
links=${LINKS:-50}

say() { printf '%s\n' "$*" >&2; }
work=$(mktemp -d)
peer=
redis=
cleanup() {
  "$program" dev down --dir "$work/ours" >/dev/null 2>&1 || true
  for other in $peer $redis; do kill "$other" 2>/dev/null || true; done
  wait
  rm -rf "$work"
}
trap cleanup EXIT
ulimit -n "$(ulimit -Hn)"
server="taskset -c 0"
client="taskset -c $(($(nproc) - 1))"

# As long as a ticket and a history are.
body='{"outcome":"packet","ticket":"'$(printf 't%.0s' {1..120})'","kind":"logo","history":"'$(printf 'h%.0s' {1..44})'"}'
port=18080
cat >"$work/nginx.conf" <<END
# One process, as one worker is.
master_process off;
daemon off;
pid $work/nginx.pid;
error_log $work/nginx.log warn;
events { worker_connections 4096; }
http {
  access_log off;
  keepalive_requests 1000000000;
  keepalive_timeout 300s;
$(for kind in client_body proxy fastcgi uwsgi scgi; do echo "  ${kind}_temp_path $work/$kind;"; done)
  server {
    listen 127.0.0.1:$port backlog=4096;
    location = /v1/shake { default_type application/json; return 200 '$body'; }
  }
}
END
$server "$nginx" -e "$work/nginx.log" -c "$work/nginx.conf" &
peer=$!
for _ in $(seq 50); do
  (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null && break
  sleep 0.1
done
kill -0 "$peer" 2>/dev/null || { say "nginx did not start:"; cat "$work/nginx.log" >&2; exit 1; }

# One slot with packets for 150,000 shakes a second, all of them released at once.
runs=$((rounds * $(wc -w <<<"$connections")))
packets=$(((runs + rounds) * seconds * 150000))
cat >"$work/budget.csv" <<END
batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
1,1001,Aurora Soda,ESC-1001-L,logo,$packets,$((packets / 100)).00,0.01,0.01,fixed,,2016-01-25
END
cat >"$work/script.toml" <<END
[event]
id = "shakes"
name = "Shakes beside nginx"
timezone = "Asia/Shanghai"
claims_per_user = 4294967295
[seal]
key_budget_yuan = "250000.00"
[[slot]]
id = "only"
start = "2016-02-07T20:00:00"
end = "2016-02-07T21:00:00"
[[scheme]]
id = "A"
share.logo = { "only" = 100 }
END
"$program" plan build --budget "$work/budget.csv" --script "$work/script.toml" --scheme A --out "$work/build" >&2
$server "$program" dev up --insecure --dir "$work/ours" -o json >"$work/up.json"
at=(--dir "$work/ours")
"$program" deploy keys "${at[@]}" --build "$work/build" >&2
"$program" deploy push "${at[@]}" --build "$work/build" >&2
"$program" deploy activate "${at[@]}" --build "$work/build" --start-in 3 --slot $((runs * (2 * seconds + 1) + 60)) --yes >&2
"$program" rules set "${at[@]}" finish_percent=1 pace_percent=10000 quota_per_s=4294967295 user_interval_ms=0 \
  --reason "a comparison" --yes >&2

values() { sed -n "s/^ *\"$1\": *\([0-9.]*\),*$/\1/p" "$2"; }
pid=$(values pid "$work/up.json" | sed -n 1p)
say "$("$nginx" -v 2>&1) beside $("$program" --version), $rounds rounds of $seconds s each"
say "| connections | processor time a request, us: ours | nginx | nginx's to ours (range) | shakes without a packet |"
say "|---|---|---|---|---|"
printf '{"peer": "nginx", "cores": %s, "runs": [' "$(nproc)"
first=yes
for n in $connections; do
  $client "$program" bench shake "${at[@]}" --use-up shakes --connections "$n" --seconds "$seconds" --rounds "$rounds" --pids "$pid" \
    --against "127.0.0.1:$port" --against-pids "$peer" -o json >"$work/run.json"
  [ "$first" = yes ] || printf ','
  first=no
  cat "$work/run.json"
  figures=()
  for name in server_us_per_op server_time_ratio server_time_ratio_max server_time_ratio_min errors; do
    figures+=($(values "$name" "$work/run.json"))
  done
  say "$(awk -v n="$n" '{ printf "| %s | %.1f | %.1f | %.2f (%.2f to %.2f) | %d |", n, $1, $2, 1 / $3, 1 / $4, 1 / $5, $6 }' \
    <<<"${figures[*]}")"
done

redis_port=18081 pops=200000
$server redis-server --port $redis_port --save '' --dir "$work" --logfile "$work/redis.log" &
redis=$!
ask() { redis-cli -p $redis_port "$@"; }
for _ in $(seq 50); do
  ask PING >/dev/null 2>&1 && break
  sleep 0.1
done
script=$(ask SCRIPT LOAD "
  local won = redis.call('HGET', KEYS[2], ARGV[1])
  if won then return won end
  local packet = redis.call('LPOP', KEYS[1])
  if packet then redis.call('HSET', KEYS[2], ARGV[1], packet) end
  return packet")
ticks() { awk '{ print $14 + $15 }' "/proc/$redis/stat"; }
# Processor time of a pop in microseconds, with $1 under way on each connection.
pop() {
  ask FLUSHALL >/dev/null
  ask EVAL "for i = 1, tonumber(ARGV[1]) do redis.call('RPUSH', KEYS[1], string.rep('t', 100) .. i) end" \
    1 packets $pops >/dev/null
  local before
  before=$(ticks)
  $client redis-benchmark -p $redis_port -c "$links" -P "$1" -n $pops -r 1000000000 -q \
    EVALSHA "$script" 2 packets users __rand_int__ >/dev/null
  awk -v ticks=$(($(ticks) - before)) -v second="$(getconf CLK_TCK)" -v pops=$pops \
    'BEGIN { printf "%.2f", ticks * 1e6 / second / pops }'
}
"$program" slot extend only "${at[@]}" --by $((rounds * (4 * seconds + 15)))s --yes >&2
for _ in $(seq "$rounds"); do
  $client "$program" bench link "${at[@]}" --use-up shakes --connections "$links" --busy "$links" --seconds "$seconds" -o json >"$work/link.json"
  $client "$program" bench shake "${at[@]}" --use-up shakes --connections "$links" --seconds "$seconds" --rounds 1 --pids "$pid" \
    --against "127.0.0.1:$port" --against-pids "$peer" -o json >"$work/run.json"
  # Ours with 1 and 16 shakes under way on each link, nginx, Redis with 1 and 16 pops.
  echo "$(values server_us_per_op "$work/link.json" | paste -sd ' ')" \
    "$(values server_us_per_op "$work/run.json" | sed -n 2p)" "$(pop 1)" "$(pop 16)" >>"$work/links"
done
median() { awk "{ print $1 }" "$work/links" | sort -n | sed -n "$(((rounds + 1) / 2))p"; }
say "| under way on a link | processor time each, us: ours | nginx | Redis | nginx's to ours | Redis's to ours |"
say "|---|---|---|---|---|---|"
row() {
  say "$(printf '| %s | %.1f | %.1f | %.1f | %.2f | %.2f |' "$1" "$(median "$2")" "$(median '$3')" "$(median "$3")" \
    "$(median "\$3 / $2")" "$(median "$3 / $2")")"
}
row 1 '$1' '$4'
row 16 '$2' '$5'
printf '], "links": [%s]}\n' "$(awk '{
  printf "%s{\"link\": %s, \"link_16\": %s, \"nginx\": %s, \"redis\": %s, \"redis_16\": %s}", comma, $1, $2, $3, $4, $5
  comma = ", "
}' "$work/links")"
