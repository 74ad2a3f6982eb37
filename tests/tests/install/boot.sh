#!/bin/sh
# Boots a Debian root with systemd: boot.sh ROOT FOLDER NAME CGROUP. It runs in namespaces of its own for mounts and
# processes, so nothing of it outlives it but the empty CGROUP. Changes go to FOLDER/upper, and ROOT stays as it is.
set -eu
root=$1 folder=$2 name=$3 cgroup=$4

mkdir -p "$folder/upper" "$folder/work" "$folder/root"
mount -t overlay overlay -o "lowerdir=$root,upperdir=$folder/upper,workdir=$folder/work" "$folder/root"
mount -t tmpfs tmpfs /run
# The hierarchies in which systemd keeps track of processes, of cgroup version 2 or 1.
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
    [ -f $hierarchy/cgroup.procs ] || continue
    mkdir "$hierarchy/$cgroup"
    echo 0 >"$hierarchy/$cgroup/cgroup.procs"
done
exec systemd-nspawn --quiet --boot --directory "$folder/root" --machine "$name" --register=no --keep-unit \
    --link-journal=no --resolv-conf=off --timezone=off --console=pipe
