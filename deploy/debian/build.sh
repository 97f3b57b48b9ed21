#!/usr/bin/env bash
# Makes a Debian package of programs that were built on this system: build.sh target/release/hongbao hongbao.deb
# The simulator hongbao-sim must be in the same directory as hongbao.
set -euo pipefail
umask 022
program=$(realpath "$1")
package=$(realpath "$2")
simulator=$(dirname "$program")/hongbao-sim
[ -e "$simulator" ] || { echo "$simulator is missing; make package builds both programs" >&2; exit 1; }
cd "$(dirname "$0")"
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

install -D -m 644 hongbao@.service hongbao-treasury.service -t "$root/usr/lib/systemd/system"
install -D -m 644 ../alerts/hongbao.yml -t "$root/usr/share/hongbao/alerts"
install -D -m 644 ../grafana/hongbao.json -t "$root/usr/share/hongbao/grafana"
install -D -m 644 ../events/spring/* -t "$root/usr/share/hongbao/events/spring"
install -D -m 644 ../events/trial/* -t "$root/usr/share/hongbao/events/trial"
docs=$root/usr/share/doc/hongbao
install -D -m 644 ../../LICENSE "$docs/copyright"
../setup/system.sh "python3  the licence notices  command -v python3"
./notices.py >"$docs/third-party-notices.txt"
rust_notices=$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html
[ -e "$rust_notices" ] ||
  { echo "$rust_notices is missing, and the package needs its notices; install Rust with rustup" >&2; exit 1; }
install -m 644 "$rust_notices" "$docs/rust-library-notices.html"
mkdir -p "$root/usr/bin" "$root/DEBIAN"
strip --strip-debug -o "$root/usr/bin/hongbao" "$program"
strip --strip-debug -o "$root/usr/bin/hongbao-sim" "$simulator"
install -m 755 postinst prerm postrm -t "$root/DEBIAN"

# Each commit has a version of its own, higher than those before it: apt would not install the same one again.
version=$(sed -n 's/^version = "\(.*\)"/\1/p' ../../Cargo.toml)
commit=$(git log -1 --format=+%ct.%h 2>/dev/null || true)
libc=$(dpkg-query --show --showformat='${Version}' libc6)
cat >"$root/DEBIAN/control" <<END
Package: hongbao
Version: $version$commit
Architecture: $(dpkg --print-architecture)
Maintainer: hongbao <root@localhost>
Depends: libc6 (>= ${libc%%-*}), libstdc++6, libgcc-s1, passwd, age
Section: net
Priority: optional
Description: red packets for a crowd, through the loss of any one zone
 A node of a three-zone cluster, its treasury, the commands of its operators, and the simulator for their drills.
END
dpkg-deb --root-owner-group --build "$root" "$package"
