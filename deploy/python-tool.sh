#!/bin/sh
# deploy/python-tool.sh NAME [PROGRAM] installs the packages of deploy/NAME.txt into the cache, and prints the path of
# PROGRAM (default: NAME). Safe to run again, and concurrently. Needs python3-venv (deploy/install-deps.sh installs it).
set -eu

name=${1:?which tool?}
cache=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
versions=$(dirname "$0")/$name.txt
folder=$cache/$name
mkdir -p "$cache"
exec 9>"$folder.lock"
flock 9
if ! cmp -s "$versions" "$folder/versions.txt"; then
    rm -rf "$folder"
    python3 -m venv "$folder" >&2
    "$folder/bin/pip" install --quiet --disable-pip-version-check --requirement "$versions" >&2
    # Last: a folder without it is made anew.
    cp "$versions" "$folder/versions.txt"
fi
echo "$folder/bin/${2:-$name}"
