#!/bin/bash
# Runs node.sh in new namespaces and control groups: isolate.sh DIR NAME. Killing this process ends all of Kubernetes.
# Only the empty control groups outlive it, and DIR/cgroups lists them.
set -euo pipefail
dir=$1 name=$2

if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
    echo 'this test needs cgroup version 1; boot with systemd.unified_cgroup_hierarchy=0' >&2
    exit 1
fi
hierarchies=$(cat /proc/self/cgroup)
while IFS=: read -r _ controllers path; do
    hierarchy=${controllers#name=}
    parent=/sys/fs/cgroup/${hierarchy:-unified}$path
    [ -f "$parent/cgroup.procs" ] || continue
    group=$parent/$name
    mkdir "$group"
    echo "$group" >>"$dir/cgroups"
    [ "$controllers" != cpuset ] || cp "$parent"/cpuset.{cpus,mems} "$group"
    # By default, the whole group gets the share of one process.
    [ ! -f "$group/cpu.shares" ] || echo 16384 >"$group/cpu.shares"
    echo $$ >"$group/cgroup.procs"
done <<<"$hierarchies"
exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "$(dirname "$0")/node.sh" "$dir"
