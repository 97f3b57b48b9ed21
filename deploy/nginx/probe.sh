#!/usr/bin/env bash
# Probes /healthz on every node, which nginx cannot do itself, and writes the list of servers for hongbao.conf.
#
#   probe.sh FOLDER [COMMAND...]
#
# FOLDER holds `nodes`, with one edge address (host:port) per line, and `ca.crt`. The script writes
# FOLDER/servers.conf and, if that changed, runs COMMAND, such as `nginx -s reload`. HONGBAO_TLS_NAME is the name in
# the nodes' certificates.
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

# curl retries after a second, so that one slow or refused answer does not remove a node.
for node in "${nodes[@]}"; do
  curl --silent --show-error --fail --max-time 2 --retry 1 --noproxy '*' --output /dev/null --cacert "$folder/ca.crt" \
    --connect-to "::$node" "https://$name/healthz" 2>"$work/$node.error" && touch "$work/$node.healthy" &
done
wait

# If no node is healthy, keep all of them: without a quorum they still show pages and tell users to wait.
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
  # Restore the old list, so that the next run retries COMMAND.
  if [ -e "$work/before" ]; then
    mv "$work/before" "$servers"
  fi
  exit 1
fi
