#!/usr/bin/env bash
# SoftHSM 2.6.1 lists RSA-PKCS-OAEP among its mechanisms, and decrypts by it only with SHA-1.
#
# Expected: a token that has both OAEP and SHA-256 takes them together, which is also what pkcs11-tool of OpenSC
# 0.23.0 asks for by default. If not, it says that the mechanism's parameter is the reason.
# Seen: C_DecryptInit answers CKR_ARGUMENTS_BAD, which names neither. The same key decrypts with SHA-1. So a test with
# SoftHSM cannot use the parameters that a real token would be given.
#
# Needs Debian 12 with its package lists, and openssl. Ends with 0 while this is so, with 1 when it has changed.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq 'softhsm2=2.6.1-*' 'libsofthsm2=2.6.1-*' 'opensc=0.23.0-*' 'opensc-pkcs11=0.23.0-*' 2>/dev/null
for package in *.deb; do dpkg-deb --extract "$package" root; done
mkdir tokens
echo "directories.tokendir = $dir/tokens" > softhsm.conf
LD_LIBRARY_PATH=$(dirname "$(find "$dir/root" -name 'libopensc.so*' | head -n 1)")
export SOFTHSM2_CONF=$dir/softhsm.conf LD_LIBRARY_PATH
module=$(find "$dir/root" -type f -name libsofthsm2.so)
token() { root/usr/bin/pkcs11-tool --module "$module" --id 01 --pin 1234 "$@"; }

root/usr/bin/softhsm2-util --module "$module" --init-token --free --label trial --pin 1234 --so-pin 5678 >/dev/null
token --keypairgen --key-type rsa:2048 --usage-decrypt >/dev/null 2>&1
token --read-object --type pubkey --output-file public.der 2>/dev/null
token --list-mechanisms 2>/dev/null | grep -E '^ *(SHA256|RSA-PKCS-OAEP),'

# Says what comes of a text that OpenSSL has encrypted with this digest.
try() {
  echo hello | openssl pkeyutl -encrypt -pubin -keyform DER -inkey public.der \
    -pkeyopt rsa_padding_mode:oaep -pkeyopt "rsa_oaep_md:$1" -out sealed
  token --decrypt -m RSA-PKCS-OAEP --hash-algorithm "$2" --mgf "$3" --input-file sealed 2>&1 |
    grep -oE '^hello|CKR_[A-Z_]+' || true
}
seen="SHA-1: $(try sha1 SHA-1 MGF1-SHA1), SHA-256: $(try sha256 SHA256 MGF1-SHA256)"
echo "$seen"
[ "$seen" = "SHA-1: hello, SHA-256: CKR_ARGUMENTS_BAD" ]
