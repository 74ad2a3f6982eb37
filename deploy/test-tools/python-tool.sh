#!/bin/sh
# Installs the Python packages that NAME.txt in this directory pins, and prints the path of PROGRAM (default: NAME).
#   deploy/test-tools/python-tool.sh NAME [PROGRAM]
# Safe to run again, and concurrently. Needs python3-venv, which install-deps.sh installs.
set -eu

name=${1:?which tool?}
cache=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
versions=$(dirname "$0")/$name.txt
directory=$cache/$name
mkdir -p "$cache"
exec 9>"$directory.lock"
flock 9
if ! cmp -s "$versions" "$directory/versions.txt"; then
    rm -rf "$directory"
    python3 -m venv "$directory" >&2
    "$directory/bin/pip" install --quiet --disable-pip-version-check --requirement "$versions" >&2
    # This file is written last, because it marks the installation as complete.
    cp "$versions" "$directory/versions.txt"
fi
echo "$directory/bin/${2:-$name}"
