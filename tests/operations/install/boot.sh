#!/bin/sh
# Runs a machine with systemd until this script's standard input ends: boot.sh NAME FILES
#
# It starts with FILES, and what it changes is in memory. Its network is the namespace of its name. Its end is a power
# cut, also if the test is killed.
set -eu
name=$1
dir=/run/machines/$name
rm -rf "$dir"
mkdir -p "$dir/root" "$dir/changes" "$dir/work"
exec >"$dir/log" 2>&1
mount -t overlay -o "lowerdir=$2,upperdir=$dir/changes,workdir=$dir/work" overlay "$dir/root"

# Each machine's systemd needs a control group of its own, below ours.
groups=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)
group=$groups$(sed -n 's/^0:://p' /proc/self/cgroup)/hongbao-test-$$
mkdir "$group"
enter='echo $$ >"$0/cgroup.procs" && exec "$@"'
see_only_it='umount --recursive --lazy /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"'
sh -c "$enter" "$group" unshare --cgroup --mount --pid --fork --mount-proc sh -c "$see_only_it" sh \
  env SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_LOCK=0 \
  systemd-nspawn --quiet --boot --register=no --keep-unit --console=passive --resolv-conf=off --link-journal=no \
  --machine="$name" --directory="$dir/root" --network-namespace-path="/run/netns/$name" </dev/null &

read -r _ || true
echo 1 >"$group/cgroup.kill"
wait || true
until find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; do sleep 0.1; done
umount --lazy "$dir/root"
