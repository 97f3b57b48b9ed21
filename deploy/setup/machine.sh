#!/usr/bin/env bash
# Prints the folder with the files of a bare Debian machine, for the tests of `cluster apply`. It is made once.
#
# The machine has systemd, sshd and sudo. The tests have no network, so apt finds further packages in its cache.
set -euo pipefail
INSTALLED=systemd,dbus,openssh-server,sudo,ca-certificates
CACHED="nginx curl age"

"$(dirname "$0")/system.sh" "mmdebstrap  the machines' files  command -v mmdebstrap" \
  "systemd-container  boots them  command -v systemd-nspawn"
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
root=${XDG_CACHE_HOME:-$HOME/.cache}/hongbao/machine-$release-$(cksum <<<"$INSTALLED $CACHED" | cut -d' ' -f1)
mkdir -p "$(dirname "$root")"
exec 9>"$root.lock"
flock 9
if [ ! -d "$root" ]; then
  echo "installing Debian into $root (once on this machine)" >&2
  rm -rf "$root.new"
  unshare --mount mmdebstrap --quiet --variant=apt --include="$INSTALLED" --skip=cleanup/apt \
    --customize-hook="chroot \"\$1\" apt-get install -qq --download-only --no-install-recommends $CACHED" \
    --customize-hook='chroot "$1" useradd --create-home --password "*" admin' \
    --customize-hook='echo "admin ALL=(ALL) NOPASSWD: ALL" >"$1/etc/sudoers.d/admin"' \
    "$release" "$root.new" >&2
  mv "$root.new" "$root"
fi
echo "$root"
