#!/usr/bin/env bash
# Prints the path of the newest etcd in Debian's suites, for amd64. It is unpacked and run as it is, never installed.
set -euo pipefail
release=3.5.30-2
sha256=11a4f7e350c5020b83edff5160a6063d4e56ac9cd014d21ce8916378bf96de79

unpacked="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao/etcd-$release"
if [ ! -x "$unpacked/usr/bin/etcd" ]; then
  mkdir -p "$unpacked.partial"
  trap 'rm -rf "$unpacked.partial" "$unpacked.deb"' EXIT
  # It lies beside the release of this machine's own suite, on the mirror that this machine uses.
  installed=$(apt-get download --print-uris etcd-server | cut -d "'" -f 2)
  /usr/lib/apt/apt-helper -o APT::Sandbox::User=root download-file \
    "${installed%/*}/etcd-server_${release}_amd64.deb" "$unpacked.deb" "SHA256:$sha256" >&2 ||
    { echo "if Debian has replaced etcd $release: name the newer one and its checksum in $0" >&2; exit 1; }
  dpkg-deb -x "$unpacked.deb" "$unpacked.partial"
  mv "$unpacked.partial" "$unpacked"
fi
# Another processor, or an older C library, cannot run it.
"$unpacked/usr/bin/etcd" --version >/dev/null
echo "$unpacked/usr/bin/etcd"
