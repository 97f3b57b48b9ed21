#!/usr/bin/env bash
# Writes hongbao-VERSION-linux-PROCESSOR.tar.gz and its SHA256SUMS into a folder: archive.sh PROGRAM FOLDER
# It takes any build of the programs, and checks nothing; package.sh does.
#
# Beside the programs, the archive has the checkout's files at their own paths. The manual links to clients, protocols,
# samples and sources, and its commands name them. Only files that git tracks are taken, since keys may lie among them.
set -euo pipefail
umask 022
program=$(realpath "$1")
folder=$(realpath "$2")
cd "$(dirname "$0")/../.."
# The data of tests is large, and has the keys of its sample clusters.
LEFT_OUT=(':!.ci' ':!tests/release/*/*' ':!tests/fuzz/corpus.tar.xz')
git ls-files --error-unmatch Cargo.toml >/dev/null ||
  { echo "git does not list the files of $PWD, which the archive needs; make it in a clone" >&2; exit 1; }
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

deploy/package/stage.sh "$program" "$root/hongbao"
git ls-files -z -- "${LEFT_OUT[@]}" |
  while IFS= read -r -d '' file; do [ ! -e "$file" ] || printf '%s\0' "$file"; done |
  xargs -0 cp --parents --target-directory "$root/hongbao"

archive=hongbao-$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)-linux-$(uname -m).tar.gz
cd "$folder"
tar --create --gzip --owner=0 --group=0 --mode=go=u,go-w --sort=name --file "$archive" --directory "$root" hongbao
sha256sum "$archive" >SHA256SUMS
