#!/usr/bin/env bash
# Makes the Debian package: build.sh target/release/hongbao hongbao.deb
# The simulator hongbao-sim must be in the same directory as hongbao.
set -euo pipefail
umask 022
program=$(realpath "$1")
package=$(realpath "$2")
cd "$(dirname "$0")"
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

../package/stage.sh "$program" "$root/usr"
# The archive needs no units, since the program has them built in.
install -D -m 644 hongbao@.service hongbao-treasury.service -t "$root/usr/lib/systemd/system"
install -D -m 755 postinst prerm postrm -t "$root/DEBIAN"

# Each commit has a version of its own, higher than those before it: apt would not install the same one again.
version=$(sed -n 's/^version = "\(.*\)"/\1/p' ../../Cargo.toml)
commit=$(git log -1 --format=+%ct.%h 2>/dev/null || true)
cat >"$root/DEBIAN/control" <<END
Package: hongbao
Version: $version$commit
Architecture: $(dpkg --print-architecture)
Maintainer: hongbao <root@localhost>
Depends: libc6 (>= $(cat ../package/glibc.txt)), passwd, age
Section: net
Priority: optional
Description: red packets for a crowd, through the loss of any one zone
 A node of a three-zone cluster, its treasury, the commands of its operators, and the simulator for their drills.
END
dpkg-deb --root-owner-group --build "$root" "$package"
