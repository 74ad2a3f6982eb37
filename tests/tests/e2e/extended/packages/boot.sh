#!/bin/sh
# Boots a Debian root with systemd: boot.sh ROOT DIR NAME CGROUP. The caller provides new mount and PID
# namespaces, so only the empty CGROUP outlives the script. Changes go to DIR/upper, and ROOT is not modified.
set -eu
root=$1 dir=$2 name=$3 cgroup=$4

mkdir -p "$dir/upper" "$dir/work" "$dir/root"
mount -t overlay overlay -o "lowerdir=$root,upperdir=$dir/upper,workdir=$dir/work" "$dir/root"
mount -t tmpfs tmpfs /run
# Join each hierarchy in which systemd tracks processes, for cgroup version 2 or 1.
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
    [ -f $hierarchy/cgroup.procs ] || continue
    mkdir "$hierarchy/$cgroup"
    echo "$hierarchy/$cgroup" >>"$dir/cgroups"
    echo 0 >"$hierarchy/$cgroup/cgroup.procs"
done
exec systemd-nspawn --quiet --boot --directory "$dir/root" --machine "$name" --register=no --keep-unit \
    --link-journal=no --resolv-conf=off --timezone=off --console=pipe
