#!/usr/bin/env bash
# Builds the programs and runs dm-chaos with these words: for release, but for the demo, which should not wait for the optimiser.
set -euo pipefail
cd "$(dirname "$0")/.."

# MariaDB only: MySQL is not needed here.
./deploy/install-deps.sh --demo

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/target}"
profile=release folder=release
[ "${1:-}" != demo ] || profile=dev folder=debug
cargo build --profile "$profile" --locked -p dm-master -p dm-worker -p dmctl -p dm-chaos
export DM_BIN_DIR="$CARGO_TARGET_DIR/$folder"
exec "$DM_BIN_DIR/dm-chaos" "$@"
