#!/usr/bin/env bash
# Writes the archive, the Debian package and SHA256SUMS into a folder: package.sh PROGRAM FOLDER
#
# It checks the archive as a user unpacks it, and writes nothing if a check fails. Only the Debian package needs dpkg.
set -euo pipefail
program=$1
folder=$2
here=$(dirname "$0")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
made=$work/made
mkdir "$made"

"$here/archive.sh" "$program" "$made"
tar --extract --file "$made"/*.tar.gz --directory "$work"
"$here/symbols.sh" "$work"/hongbao/bin/*
"$here/links.py" "$work/hongbao"

if command -v dpkg-deb >/dev/null; then
  "$here/../debian/build.sh" "$program" "$made/hongbao.deb" >/dev/null
  (cd "$made" && sha256sum hongbao.deb >>SHA256SUMS)
else
  echo "left out hongbao.deb, because this machine has no dpkg-deb" >&2
fi
names=$(cd "$made" && echo *)
mv "$made"/* "$folder"
echo "wrote $names" >&2
