#!/usr/bin/env bash
# Prints the path of the newest etcd or nats-server ($1) in Debian's suites, for amd64. It is unpacked and run as it
# is, never installed.
set -euo pipefail
name=$1
case $name in
  etcd)
    package=etcd-server
    program=usr/bin/etcd
    release=3.5.30-2
    sha256=11a4f7e350c5020b83edff5160a6063d4e56ac9cd014d21ce8916378bf96de79
    ;;
  nats-server)
    package=nats-server
    program=usr/sbin/nats-server
    release=2.15.1-1
    sha256=31ef4ceaa84e8248d449e508472e3770c17c3695cb5cb0ee96e03912724ea884
    ;;
  *) echo "usage: $0 etcd|nats-server" >&2; exit 2 ;;
esac

unpacked="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao/$name-$release"
if [ ! -x "$unpacked/$program" ]; then
  mkdir -p "$unpacked.partial"
  trap 'rm -rf "$unpacked.partial" "$unpacked.deb"' EXIT
  # It lies beside the release of this machine's own suite, on the mirror that this machine uses.
  installed=$(apt-get download --print-uris "$package" | cut -d "'" -f 2)
  /usr/lib/apt/apt-helper -o APT::Sandbox::User=root download-file \
    "${installed%/*}/${package}_${release}_amd64.deb" "$unpacked.deb" "SHA256:$sha256" >&2 ||
    { echo "if Debian has replaced $name $release: name the newer one and its checksum in $0" >&2; exit 1; }
  dpkg-deb -x "$unpacked.deb" "$unpacked.partial"
  mv "$unpacked.partial" "$unpacked"
fi
# Another processor, or an older C library, cannot run it.
"$unpacked/$program" --version >/dev/null
echo "$unpacked/$program"
