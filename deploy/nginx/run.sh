#!/usr/bin/env bash
# Runs a balancer from its bundle: nginx, and the probe that tells it which nodes are healthy.
#
#   run.sh BUNDLE FOLDER
#
# It unpacks BUNDLE into FOLDER, and again whenever that file changes. On SIGTERM, calls under way are finished.
set -euo pipefail
umask 077
ulimit -Sn "$(ulimit -Hn)"
bundle=${1:?usage: run.sh BUNDLE FOLDER}
folder=${2:?usage: run.sh BUNDLE FOLDER}
PATH=$PATH:/usr/sbin
nginx=(nginx -p "$folder/" -c "$folder/nginx.conf")

unpack() {
  cp "$bundle" "$folder/unpacked.tar"
  tar --extract --no-same-owner --file "$folder/unpacked.tar" --directory "$folder"
}

probe() {
  bash "$folder/hongbao/probe.sh" "$folder/hongbao" "$@"
}

unpack
probe
"${nginx[@]}" &
master=$!
trap 'kill -QUIT $master; wait $master; exit 0' TERM INT

while sleep 1 && kill -0 $master 2>/dev/null; do
  if ! cmp --silent "$bundle" "$folder/unpacked.tar"; then
    unpack
    kill -HUP $master
  fi
  # While no name resolves, nginx keeps the nodes that it has.
  probe kill -HUP $master || true
done
echo "nginx has ended" >&2
exit 1
