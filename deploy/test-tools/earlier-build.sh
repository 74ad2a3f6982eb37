#!/bin/sh
# Builds the programs of releases from this repository's history, for the tests of upgrades. The arguments are their
# commits (default: 9d37e4f, the earliest). The programs are:
#   ${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/build-COMMIT/{dm-master,dm-worker,dmctl}
# Skips a release whose programs exist. An interrupted build is never left under that name.
set -eu

cache=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)
repository=$(cd "$(dirname "$0")/../.." && pwd)
# The releases share this directory, so that their common dependencies are compiled once.
partial=$cache/earlier-builds.partial
exec 9>"$cache/earlier-builds.lock"
flock 9
rm -rf "$partial"
trap 'rm -rf "$partial"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

[ $# -gt 0 ] || set -- 9d37e4f
for commit; do
    directory=$cache/build-$commit
    [ ! -d "$directory" ] || continue
    if ! git -C "$repository" cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "the history of this copy lacks commit $commit. Use a clone, or run: git fetch --unshallow" >&2
        exit 1
    fi

    echo "building the programs of $commit in $directory"
    rm -rf "$partial/source"
    mkdir -p "$partial/source" "$partial/programs"
    git -C "$repository" archive --output "$partial/source.tar" "$commit"
    # With the commit's timestamps, cargo would take the previous release's crates for this one's.
    tar --touch -xf "$partial/source.tar" -C "$partial/source"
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
done
