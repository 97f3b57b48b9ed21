#!/usr/bin/env bash
# Makes a container image of the Debian package, with no daemon: image.sh hongbao.deb hongbao-image.tar NAME:TAG
# The image runs a node or the treasury, under any user id. Docker, podman and containerd load the file.
set -euo pipefail
umask 022
USER_ID=10001
package=$(realpath "$1")
image=$(realpath "$2")
name=$3
cd "$(dirname "$0")"
../setup/system.sh "mmdebstrap  the image's files  command -v mmdebstrap" "umoci  packs them  command -v umoci" \
  "skopeo  writes the image  command -v skopeo"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

own=$work/own
dpkg-deb --extract "$package" "$own"
rm -r "$own/usr/bin/hongbao-sim" "$own/usr/lib"
install -m 755 ../setup/libraries.sh "$work"

# A new volume takes the mode of its folder, and so admits any user id.
OWN=$own mmdebstrap --quiet --variant=essential --include=libstdc++6,ca-certificates,age \
  --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
  --customize-hook='cp -r "$OWN/usr" "$1" && "$OWN/../libraries.sh" "$OWN/usr/bin/hongbao" "$1"' \
  --customize-hook='install -d -m 1777 "$1/var/lib/hongbao"' \
  --customize-hook="echo hongbao:x:$USER_ID:$USER_ID::/var/lib/hongbao:/usr/sbin/nologin >>\"\$1/etc/passwd\"" \
  --customize-hook='find "$1" -xdev -type f -perm /6000 -exec chmod ug-s {} +' \
  --customize-hook='rm -f "$1/etc/hostname" "$1/etc/resolv.conf"' \
  "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$work/root.tar"

umoci init --layout "$work/layout"
umoci new --image "$work/layout:it"
umoci raw add-layer --image "$work/layout:it" "$work/root.tar"
umoci config --image "$work/layout:it" --config.user "$USER_ID:$USER_ID" --config.env PATH=/usr/sbin:/usr/bin:/sbin:/bin \
  --config.cmd hongbao --config.cmd serve --config.cmd --bundle --config.cmd /etc/hongbao/bundle.tar
rm -f "$image"
skopeo copy --quiet --insecure-policy "oci:$work/layout:it" "docker-archive:$image:$name"
echo "wrote $name to $image" >&2
