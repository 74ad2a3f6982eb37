#!/bin/bash
# Functions for the scripts of mod.rs, which source this file as the first process of new namespaces.
[ $$ = 1 ] || { echo 'this file needs namespaces of its own' >&2; exit 1; }
PATH=$PROGRAMS:$PATH:/usr/sbin
unset DM_MASTER_ADDR DM_DATA_DIR DM_PROFILE
trap '[ $? = 0 ] || tail -n 20 ./*.log' EXIT
ip link set lo up

# Creates the hosts dm1 to dm3, and connects them to this namespace: create_hosts PREFIX SUFFIX.
# Host N has only the address PREFIX + N. The suffix has the further arguments of `ip address add`.
create_hosts() {
    local prefix=$1 suffix=$2 number host
    mount -t tmpfs tmpfs /run
    ip link add switch up type bridge
    echo "address add ${prefix}9$suffix dev switch" | ip -batch -
    for number in 1 2 3; do
        host=dm$number
        ip netns add "$host"
        ip link add "$host" up master switch type veth peer name eth0 netns "$host"
        printf '%s\n' 'link set lo up' 'link set eth0 up' "address add $prefix$number$suffix dev eth0" |
            ip -netns "$host" -batch -
        echo "$prefix$number $host" >>hosts
    done
    mount --bind hosts /etc/hosts
}

# Starts a host's master and worker, and replaces only the paths in their files: start_members HOST [WRAPPER...].
start_members() {
    local host=$1 program
    shift
    for program in dm-master dm-worker; do
        sed "s|/etc/raft-dm|$PWD/cluster/hosts/$host|; s|/var/lib/raft-dm|$PWD/$host|" \
            "cluster/hosts/$host/$program.toml" >"$host-$program.toml"
        ip netns exec "$host" "$@" "$program" --config "$host-$program.toml" >"$host-$program.log" 2>&1 &
    done
}

# Waits until every member is ready, and prints their numbers.
wait_for_cluster() {
    local status=(dmctl --profile cluster/users/admin/profile.toml cluster status --wait)
    # The status waits only for the workers that have registered.
    until "${status[@]}" >status.json && [ "$(jq '.workers | length' status.json)" = 3 ]; do
        [ $SECONDS -lt 120 ] || { cat status.json; return 1; }
        sleep 0.1
    done
    jq -r '"\(.masters | length) masters, \(.workers | length) workers"' status.json
}
