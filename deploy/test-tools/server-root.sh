#!/bin/sh
# Creates small Debian chroots for the tests: one for each database server, and one with systemd, in which the tests
# install the package.
#   deploy/test-tools/server-root.sh [SERVER...]
# The servers are mysql (9.7), mariadb-10.5, mariadb-11.8 and systemd; the default is all of them. Each root is:
#   ${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/SERVER-root
# Skips a root that exists. An interrupted installation is never left under that name.
set -eu

PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"
cache=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
mkdir -p "$cache"
as_root=''
[ "$(id -u)" -eq 0 ] || as_root='sudo'

# The machine's own Debian mirror: RAFT_DM_MIRROR, else the first http(s) archive of its apt configuration whose
# path ends in /debian. Both forms of apt's source files are read, and a mirror list file is followed.
mirror_from_apt() {
    {
        # .sources: "URIs: a b"; a stanza that says "Enabled: no" is rare enough to be tried last by order.
        cat /etc/apt/sources.list.d/*.sources 2>/dev/null | sed -n 's/^URIs:[[:space:]]*//p' | tr -s "[:blank:]" "\n"
        # .list: "deb [options] uri suite components"
        cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null \
            | sed -n 's/^deb[[:space:]]\{1,\}\(\[[^]]*\][[:space:]]*\)\{0,1\}\([^[:space:]]*\).*/\2/p'
    } | while read -r uri; do
        case $uri in
            mirror+file:*) sed 's/[[:space:]].*//' "${uri#mirror+file:}" 2>/dev/null ;;
            *) echo "$uri" ;;
        esac
    done | sed 's:/*$::' | grep -E '^https?://.*/debian$' | head -n 1
}

make_root() {
    server=$1 suite=$2 packages=$3 program=$4
    shift 4
    root=$cache/$server-root
    # Concurrent runs would build into the same directory.
    exec 9>"$root.lock"
    flock 9
    [ ! -x "$root$program" ] || return 0

    mirror=${RAFT_DM_MIRROR:-$(mirror_from_apt)}
    if [ -z "$mirror" ]; then
        echo "no Debian mirror in the apt configuration; set RAFT_DM_MIRROR to one" >&2
        exit 1
    fi
    partial=$root.partial
    $as_root rm -rf "$partial"
    echo "building a root with $server ($suite) in $root"
    if ! $as_root debootstrap --variant=minbase --include="$packages" "$suite" "$partial" "$mirror" >"$root.log" 2>&1; then
        tail -n 30 "$root.log" >&2
        [ ! -f "$partial/debootstrap/debootstrap.log" ] || tail -n 30 "$partial/debootstrap/debootstrap.log" >&2
        echo "debootstrap failed; its log is $root.log" >&2
        exit 1
    fi
    # Check the root before it is renamed into place.
    $as_root chroot "$partial" "$program" "$@" --version
    if [ -n "$as_root" ]; then
        # The tests run as this user, and create data directories here.
        $as_root install -d -o "$(id -u)" -g "$(id -g)" "$partial/var/lib/raft-dm-templates"
        $as_root chmod 1777 "$partial/tmp"
    fi
    $as_root rm -rf "$partial/var/cache/apt/archives" "$partial/var/lib/mysql"
    if [ -e "$root" ]; then
        $as_root rm -rf "$root"
    fi
    $as_root mv "$partial" "$root"
}

[ $# -gt 0 ] || set -- mysql mariadb-10.5 mariadb-11.8 systemd
for server; do
    case $server in
        mysql) make_root mysql "${RAFT_DM_MYSQL_SUITE:-sid}" mysql-server /usr/sbin/mysqld --no-defaults ;;
        mariadb-10.5) make_root "$server" bullseye mariadb-server-core-10.5,mariadb-client-core-10.5 /usr/sbin/mariadbd --no-defaults ;;
        mariadb-11.8) make_root "$server" trixie mariadb-server-core,mariadb-client-core /usr/sbin/mariadbd --no-defaults ;;
        systemd)
            make_root "$server" bookworm systemd,systemd-sysv,dbus,sudo,openssh-server,openssl,curl,man-db,mariadb-client-core \
                /usr/bin/systemctl
            ;;
        *) echo "unknown server $server" >&2; exit 2 ;;
    esac
done
