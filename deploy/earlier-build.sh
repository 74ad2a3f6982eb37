#!/bin/sh
# Builds the programs of a release from this repository's history, for the tests of upgrades. The argument is its commit
# (default: 9d37e4f, the earliest). The programs are:
#   ${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/build-COMMIT/{dm-master,dm-worker,dmctl}
# Does nothing if they exist. An interrupted build is never left under that name.
set -eu

commit=${1:-9d37e4f}
cache=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
mkdir -p "$cache"
directory=$(cd "$cache" && pwd)/build-$commit
repository=$(cd "$(dirname "$0")/.." && pwd)
# Concurrent runs would build into the same directory.
exec 9>"$directory.lock"
flock 9
[ ! -d "$directory" ] || exit 0

if ! git -C "$repository" cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "the history of this copy lacks commit $commit. Use a clone, or run: git fetch --unshallow" >&2
    exit 1
fi

partial=$directory.partial
rm -rf "$partial"
trap 'rm -rf "$partial"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
mkdir -p "$partial/source" "$partial/programs"
echo "building the programs of $commit in $directory"
git -C "$repository" archive --output "$partial/source.tar" "$commit"
tar -xf "$partial/source.tar" -C "$partial/source"
(
    cd "$partial/source"
    CARGO_TARGET_DIR=$partial/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false \
        cargo build --locked --bin dm-master --bin dm-worker --bin dmctl
)
for program in dm-master dm-worker dmctl; do
    mv "$partial/target/debug/$program" "$partial/programs"
    # Check the program before the directory is renamed into place.
    "$partial/programs/$program" --version
done
mv "$partial/programs" "$directory"
