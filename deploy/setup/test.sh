#!/usr/bin/env bash
# Installs what tests need, and runs one tier of them: with nextest where it is installed, with cargo's own runner
# elsewhere. $1 is the tier, and further words are parts of tests' names.
set -euo pipefail
CLUSTERS_MAX=4 # At a time, as in .config/nextest.toml.

tier=${1:-short}
names=("${@:2}")
case $tier in
  none) ;;
  short) profile=default chosen=("${names[@]}") ;;
  long) profile=long chosen=(--ignored --skip bench_ --skip kubernetes_ "${names[@]}") ;;
  bench) profile=long chosen=(--ignored "${names[@]:-bench_}") ;;
  kubernetes) profile=long chosen=(--ignored kubernetes_) ;;
  *) echo "there is no tier $tier: name short, long, bench or kubernetes, or none to install packages only" >&2; exit 2 ;;
esac

cd "$(dirname "$0")/../.."
deploy/setup/system.sh "chromium  the test of the page on which people shake  command -v chromium" \
  "etcd-client  tests that drive the etcd API with the real etcdctl  command -v etcdctl" \
  "etcd-server  tests that compare our answers with etcd's  command -v etcd" \
  "curl  tests that call nodes over TLS as people do  command -v curl" \
  "prometheus  tests of our metrics, alert rules and dashboard  command -v promtool" \
  "protobuf-compiler  the build of a client crate that tests use  command -v protoc" \
  "libprotobuf-dev  definitions that build includes  compgen -G /usr/include/google/protobuf/descriptor.proto" \
  "iproute2  tests that cut zones off in network namespaces  command -v ip" \
  "nftables  tests that cut some ports, or one direction  command -v /usr/sbin/nft" \
  "faketime  the test of a node whose wall clock is wrong  command -v faketime" \
  "strace  the benchmark of a failover with slow disks  command -v strace" \
  "age  the test of wrapped keys  command -v age" \
  "softhsm2  the same, with a PKCS#11 token  command -v softhsm2-util" \
  "opensc  pkcs11-tool, which speaks to it  command -v pkcs11-tool" \
  "git  the test of the commit that programs show  command -v git" \
  "python3-venv  tests that install a package of PyPI  compgen -G '/usr/lib/python3*/ensurepip'" \
  "tini  the gate: collects orphaned processes as any init  command -v tini" \
  "nginx  the tests of deploy/nginx  command -v /usr/sbin/nginx" \
  "openssh-client  tests of cluster apply  command -v ssh" \
  "openssl  the test of what auditors run  command -v openssl" \
  "nodejs  a real OpenID provider, for the test of logins  command -v node" \
  "npm  installs that provider  command -v npm" \
  "systemd  systemd-analyze, which rates the unit  command -v systemd-analyze" \
  "python3-cryptography  the same  compgen -G /usr/lib/python3/dist-packages/cryptography"
[ "$tier" != none ] || exit 0
[ "$tier" != long ] ||
  deploy/setup/system.sh "libreoffice-calc  the text that workbooks show  compgen -G /usr/lib/libreoffice/program/scalc"
# The test of backups in a bucket would fetch MinIO itself, but in silence. Without MinIO, only that test fails.
[ "$tier" != long ] || [ "${#names[@]}" -gt 0 ] || deploy/setup/minio.sh >/dev/null || true
# The test of upgrades would build its old program itself, but in silence.
[ "$tier" != long ] || [ "${#names[@]}" -gt 0 ] || deploy/setup/release.sh >/dev/null

# Always the whole workspace: a part of it has other features of the libraries, which would be compiled again.
if cargo nextest --version >/dev/null 2>&1; then
  cargo nextest run --locked --workspace --profile "$profile" -- "${chosen[@]}"
  # nextest leaves out examples in documents.
  [ "$tier" != short ] || cargo test --locked --workspace --doc -- "${chosen[@]}"
elif [ "$tier" = short ]; then
  threads=$(($(nproc) < CLUSTERS_MAX ? $(nproc) : CLUSTERS_MAX))
  cargo test --locked --workspace --no-fail-fast -- --test-threads "$threads" "${chosen[@]}"
else
  cargo test --locked --workspace --no-fail-fast --tests -- --test-threads 1 --show-output "${chosen[@]}"
fi
