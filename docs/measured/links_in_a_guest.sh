#!/usr/bin/env bash
# Runs `bench link` in an emulated machine without a network, for hosts that let a process open too few files. Only its
# figures of memory mean anything; see event.md.
#
# Usage: links_in_a_guest.sh PROGRAM KERNEL LINKS [--insecure]. Needs Debian's qemu-system-x86, busybox-static and cpio,
# the vmlinuz of linux-image-cloud-amd64, and 8 GiB.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/root/{bin,dev,proc,sys,tmp}
strip -o "$work/root/bin/hongbao" "$1"
cp --parents /bin/busybox $(ldd "$1" | grep -o '/[^ ]*') "$work/root"
cat >"$work/root/init" <<END
#!/bin/busybox sh
/bin/busybox --install /bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev; mount -t tmpfs tmp /tmp
ip link set lo up
ulimit -n 1048576
cd /tmp
hongbao dev up ${4:-} && hongbao dev down
# The benchmark sends no heartbeats, and here it takes minutes.
sed -i 's/^idle_timeout_ms.*/idle_timeout_ms = 3600000/' hongbao-dev/cluster.toml
hongbao dev up ${4:-}
while sleep 20; do echo \$(grep -h '^TCP\|^SUnreclaim' /proc/net/sockstat /proc/meminfo); done &
# Emulated, the heartbeats of Raft would take most of the machine.
others=\$(hongbao dev status | awk '/ [bc]1 / {print \$4}')
(sleep 15; kill -9 \$others) &
hongbao bench link --connections $3 --seconds 10
poweroff -f
END
chmod +x "$work/root/init"
(cd "$work/root" && find . | cpio --quiet -o -H newc) >"$work/initrd"
timeout 3000 qemu-system-x86_64 -accel tcg -cpu Westmere -m 8G -nic none -nographic -no-reboot \
  -kernel "$2" -initrd "$work/initrd" -append 'console=ttyS0 quiet panic=-1' </dev/null | tee "$work/log"
grep -q 'bytes of the node for each' "$work/log"
