#!/usr/bin/env bash
# Repacks the Debian package for systems without dpkg, with the manual: archive.sh hongbao.deb
# It writes hongbao-VERSION-linux-PROCESSOR.tar.gz and SHA256SUMS beside the package.
set -euo pipefail
umask 022
package=$(realpath "$1")
checkout=$(realpath "$(dirname "$0")/../..")
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

dpkg-deb --extract "$package" "$root"
mv "$root/usr" "$root/hongbao"
# The program has its units built in.
rm -r "$root/hongbao/lib"
(cd "$checkout" && cp -r --parents docs ./*.md LICENSE deploy/{README.md,compose.yaml,chart,nginx,wallet,login} "$root/hongbao")

version=$(dpkg-deb --field "$package" Version)
archive=hongbao-${version%%+*}-linux-$(uname -m).tar.gz
cd "$(dirname "$package")"
tar --create --gzip --owner=0 --group=0 --sort=name --file "$archive" --directory "$root" hongbao
sha256sum "$archive" "$(basename "$package")" >SHA256SUMS
echo "wrote $archive and SHA256SUMS" >&2
