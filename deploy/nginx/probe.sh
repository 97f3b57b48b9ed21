#!/usr/bin/env bash
# Asks every node for /healthz, which nginx cannot do by itself, and writes the list of servers for hongbao.conf.
#
#   probe.sh FOLDER [COMMAND...]
#
# FOLDER has `nodes`, with one edge address (host:port) a line, and `ca.crt`. FOLDER/servers.conf is written, and
# COMMAND is run if that has changed: `nginx -s reload`. HONGBAO_TLS_NAME is the name in the nodes' certificates.
set -euo pipefail
folder=${1:?usage: probe.sh FOLDER [COMMAND...]}
shift
name=${HONGBAO_TLS_NAME:-localhost}
servers=$folder/servers.conf

mapfile -t nodes < <(sed -E '1s/^\xEF\xBB\xBF//; s/#.*//; s/^\s+|\s+$//g; /^$/d' "$folder/nodes")
if [ ${#nodes[@]} -eq 0 ]; then
  echo "$folder/nodes names no node: write one edge address a line, like a1.example.org:7001" >&2
  exit 2
fi
for node in "${nodes[@]}"; do
  if ! [[ $node =~ ^([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\]):[0-9]+$ ]]; then
    echo "$folder/nodes: '$node' is no address: write one a line, like a1.example.org:7001" >&2
    exit 2
  fi
done

work=$folder/.probe.$$
mkdir "$work"
trap 'rm -rf "$work"' EXIT

# One slow or refused answer takes no node out: curl asks again after a second.
for node in "${nodes[@]}"; do
  curl --silent --show-error --fail --max-time 2 --retry 1 --noproxy '*' --output /dev/null --cacert "$folder/ca.crt" \
    --connect-to "::$node" "https://$name/healthz" 2>"$work/$node.error" && touch "$work/$node.healthy" &
done
wait

# If no node is healthy, all stay in: without a quorum they still show pages, and tell users to wait.
any_healthy=$(find "$work" -name '*.healthy' -print -quit)
for node in "${nodes[@]}"; do
  state=
  if [ -n "$any_healthy" ] && [ ! -e "$work/$node.healthy" ]; then
    state=" down"
  fi
  echo "server $node max_fails=3 fail_timeout=5s$state;"
done >"$work/next"
if cmp --silent "$work/next" "$servers"; then
  exit 0
fi

for node in "${nodes[@]}"; do
  if [ -e "$work/$node.healthy" ]; then
    echo "$node: healthy"
  else
    echo "$node: not healthy: $(grep '^curl: (' "$work/$node.error" | tail -n 1)"
  fi
done
if [ -e "$servers" ]; then
  cp "$servers" "$work/before"
fi
mv "$work/next" "$servers"
if [ $# -gt 0 ] && ! "$@"; then
  # The next run has to see the change again.
  if [ -e "$work/before" ]; then
    mv "$work/before" "$servers"
  fi
  exit 1
fi
