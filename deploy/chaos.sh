#!/usr/bin/env bash
# Builds the programs and runs dm-chaos with these arguments. Benchmarks measure the profile that is shipped, and the demo
# does not wait for the optimiser. `cutover` needs hold points, which must stay out of release builds.
set -euo pipefail
cd "$(dirname "$0")/.."

features=
case ${1:-} in
    cutover) profile=test directory=debug features=dm-worker/test-switches ;;
    demo) profile=dev directory=debug ;;
    bench*) profile=dist directory=dist ;;
    *) profile=release directory=release ;;
esac
if [ "$profile" = dev ]; then
    ./deploy/install-deps.sh --demo
else
    ./deploy/install-deps.sh
    ./deploy/conda-install.sh
fi

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/target}"
cargo build --profile "$profile" --locked --features "$features" -p dm-master -p dm-worker -p dmctl -p dm-chaos
export DM_BIN_DIR="$CARGO_TARGET_DIR/$directory"
exec "$DM_BIN_DIR/dm-chaos" "$@"
