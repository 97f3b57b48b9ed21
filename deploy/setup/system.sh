#!/usr/bin/env bash
# Installs the Debian packages that compiling needs; says nothing when all are there.
# Further ones may be named as arguments, each like a line of the table.
set -euo pipefail

# Debian and others keep it in different places. libclang-cpp alone, which comes with other tools, is not what bindgen loads.
libclang=$(ls {/usr/lib/llvm-*/lib,/usr/lib64,/usr/lib,"${LIBCLANG_PATH:-/usr/lib}"}/libclang[.-][s0-9]* 2>/dev/null || true)

#  package        what it is for                                      how to see that it is there
needs=(
  "g++            RocksDB                                             command -v g++"
  "libclang-dev   bindings to RocksDB                                 command test ${#libclang} -gt 0"
  "$@"
)
missing=()
for need in "${needs[@]}"; do
  read -r package rest <<<"$need"
  check=$(sed -E 's/.*((command|compgen) .*)$/\1/' <<<"$need")
  eval "$check" >/dev/null 2>&1 || missing+=("$package")
done

if ! command -v cargo >/dev/null; then
  echo "cargo is not installed: install Rust 1.95 or later first (https://rustup.rs)" >&2
  exit 1
fi
[ ${#missing[@]} -eq 0 ] && exit 0

run=()
if [ "$(id -u)" -ne 0 ]; then
  command -v sudo >/dev/null || { echo "install these packages as root: ${missing[*]}" >&2; exit 1; }
  run=(sudo)
fi
command -v apt-get >/dev/null || { echo "this is not Debian: install what corresponds to: ${missing[*]}" >&2; exit 1; }
echo "installing ${missing[*]}" >&2
# Tests and comparisons start servers of their own: the services that come along would hold ports of ours.
services=()
for package in "${missing[@]}"; do
  case $package in
    etcd-server) services+=(etcd) ;;
    rabbitmq-server) services+=(rabbitmq-server epmd epmd.socket) ;;
    prometheus | nginx | redis-server) services+=("$package") ;;
  esac
done
control() {
  # Without systemd nothing starts them.
  [ ! -d /run/systemd/system ] || "${run[@]}" systemctl "$@" "${services[@]}" >/dev/null 2>&1 || true
}
control mask --runtime
"${run[@]}" apt-get update -qq
"${run[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
control unmask --runtime
control disable
