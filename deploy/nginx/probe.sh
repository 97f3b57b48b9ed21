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

# Prints the address of a host:port, or nothing if its name does not resolve. nginx gets no names, because it rejects
# its whole configuration if one of them fails, even for a server that is down.
resolve() {
  local host=${1%:*} port=${1##*:} found
  if [[ $host =~ ^(\[.*|[0-9.]+)$ ]]; then
    echo "$1"
    return
  fi
  # Sorted, so that a name with several addresses causes no reloads. IPv4 comes first.
  found=$(timeout 2 getent ahosts "$host" | awk '{ print ($1 ~ /:/ ? "[" $1 "]" : $1) }' | LC_ALL=C sort | sed -n 1p) || true
  echo "${found:+$found:$port}"
}

# Asks the node at an address for its health, with further options for curl.
ask() {
  curl --silent --max-time 2 --noproxy '*' --cacert "$folder/ca.crt" --connect-to "::$1" "${@:2}" "https://$name/healthz"
}

probe() {
  local node=$1 address
  address=$(resolve "$node")
  # While the name server is down, a node is still at its last address.
  if [ -z "$address" ] && [ -e "$servers" ]; then
    address=$(awk -v node="$node" '$1 == "server" && $NF == node { print $2; exit }' "$servers")
  fi
  if [ -z "$address" ]; then
    return
  fi
  echo "$address" >"$work/$node.address"
  # curl retries after a second, so that one slow or refused answer does not remove a node.
  ask "$address" --show-error --fail --retry 1 --output /dev/null 2>"$work/$node.error" && touch "$work/$node.healthy"
}

# Prints why a node is not healthy: the status in its answer, such as "no event", or else curl's error.
cause() {
  local node=$1 error status=
  error=$(grep '^curl: (' "$work/$node.error" | tail -n 1) || true
  # Error 22 is an HTTP error, whose body --fail has discarded. Before 7.76, curl cannot keep it.
  if [[ $error == 'curl: (22)'* ]]; then
    status=$(ask "$(<"$work/$node.address")" | sed -nE 's/.*"status":"([[:alnum:] _-]+)".*/\1/p') || true
  fi
  echo "${status:-$error}"
}

for node in "${nodes[@]}"; do
  probe "$node" &
done
wait
if [ -z "$(find "$work" -name '*.address' -print -quit)" ]; then
  echo "no name in $folder/nodes resolves: correct them, or check the name server" >&2
  exit 1
fi

# If no node is healthy, keep all of them: without a quorum they still show pages and tell users to wait.
any_healthy=$(find "$work" -name '*.healthy' -print -quit)
for node in "${nodes[@]}"; do
  if [ ! -e "$work/$node.address" ]; then
    echo "# $node does not resolve"
    continue
  fi
  state=
  if [ -n "$any_healthy" ] && [ ! -e "$work/$node.healthy" ]; then
    state=" down"
  fi
  echo "server $(<"$work/$node.address") max_fails=3 fail_timeout=5s$state; # $node"
done >"$work/next"
if cmp --silent "$work/next" "$servers"; then
  exit 0
fi

for node in "${nodes[@]}"; do
  if [ -e "$work/$node.healthy" ]; then
    echo "$node: healthy"
  elif [ ! -e "$work/$node.address" ]; then
    echo "$node: not healthy: its name does not resolve"
  else
    echo "$node: not healthy: $(cause "$node")"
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
