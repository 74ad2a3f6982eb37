#!/bin/sh
# Unpacks Debian packages and their dependencies into a new directory. Installs nothing on this machine, and needs no root.
#   deploy/release/unpack-packages.sh DIR PACKAGE...
# Does nothing if DIR exists. An interrupted run is never left under that name.
set -eu

root=$(realpath -m "${1:?usage: unpack-packages.sh DIR PACKAGE...}")
shift
[ ! -d "$root" ] || exit 0
work=$(mktemp -d "$root.XXXX")
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/archives/partial" "$work/root/var/lib/dpkg/status.d"
: >"$work/status"
apt-get install -qq --download-only --no-install-recommends -o Debug::NoLocking=true -o "APT::Sandbox::User=$(id -un)" \
    -o "Dir::Cache=$work" -o "Dir::State::status=$work/status" "$@"
for directory in bin sbin lib lib64; do
    mkdir -p "$work/root/usr/$directory"
    ln -s "usr/$directory" "$work/root/$directory"
done
for package in "$work"/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$work/root"
    # Vulnerability scanners read the versions from this directory.
    dpkg-deb --field "$package" >"$work/root/var/lib/dpkg/status.d/$(dpkg-deb --field "$package" Package)"
done
mv "$work/root" "$root"
