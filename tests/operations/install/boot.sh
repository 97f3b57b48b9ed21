#!/bin/sh
# A bare machine, for tests/operations/install.rs: boot.sh a1
#
# Its files are this machine's, and what it changes is in memory; its network is the namespace of its name. Its first process
# waits for the service that `systemctl` starts, and becomes it.
set -eu
name=$1
dir=/run/machines/$name
root=$dir/root
mkdir -p "$root" "$dir/changes" "$dir/work"
mount -t overlay -o "lowerdir=/,upperdir=$dir/changes,workdir=$dir/work" overlay "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
install -m 755 "$(dirname "$0")/systemctl" "$root/usr/bin/systemctl"
# The test packages the development build, which may load RocksDB from a cache in root's home. Let the node's user reach it.
folder=$(realpath "$(dirname "$0")/../../../.cache/rocksdb")
while [ "$folder" != / ]; do
  [ ! -d "$root$folder" ] || chmod o+x "$root$folder"
  folder=$(dirname "$folder")
done
# As Debian's installer has it: a machine's own name leads to its loopback interface.
sed "s/^[^ ]* $name[.]/127.0.1.1 $name./" /etc/hosts >"$root/etc/hosts"
mkfifo "$root/run/service"
exec >"$dir/log" 2>&1
exec ip netns exec "$name" chroot "$root" sh -c 'read -r service </run/service && exec $service'
