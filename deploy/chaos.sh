#!/usr/bin/env bash
# Builds the programs and runs dm-chaos with these arguments. Benchmarks measure the profile that is shipped, and the demo
# does not wait for the optimiser. `cutover` and `load` need test switches, which must stay out of release builds.
# DM_BIN_DIR selects other programs to test, such as those of an earlier release.
set -euo pipefail
cd "$(dirname "$0")/.."

packages=(-p dm-master -p dm-worker -p dmctl -p dm-chaos)
case ${1:-} in
    # With --examples, cargo selects the same features as for the tests, so tests/run.sh reuses this build.
    demo | cutover | load) profile=dev directory=debug packages=(--workspace --bins --examples) ;;
    bench*) profile=dist directory=dist ;;
    *) profile=release directory=release ;;
esac
if [ "${1:-}" = demo ]; then
    ./deploy/test-tools/install-deps.sh --demo
else
    ./deploy/test-tools/install-deps.sh
    ./deploy/test-tools/conda-install.sh
fi

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/target}"
cargo build --profile "$profile" --locked "${packages[@]}"
export DM_BIN_DIR="${DM_BIN_DIR:-$CARGO_TARGET_DIR/$directory}"
exec "$CARGO_TARGET_DIR/$directory/dm-chaos" "$@"
