#!/usr/bin/env bash
# Builds the programs and runs dm-chaos with these arguments. Faults and benchmarks use the programs of deploy/release.sh, so
# a checkout that has built a release compiles nothing again. DM_BIN_DIR selects other programs, such as those of an earlier release.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ "${1:-}" = demo ]; then
    ./deploy/test-tools/install-deps.sh --demo
else
    ./deploy/test-tools/install-deps.sh
    ./deploy/test-tools/conda-install.sh
fi

build_release() { ./deploy/release/build-programs.sh "$(rustc --print host-tuple)" "$@"; }
case ${1:-} in
    # The demo does not wait for the optimiser. `cutover` and `load` need test switches, which must stay out of releases.
    demo | cutover | load)
        export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/target}"
        # With --examples, cargo selects the same features as for the tests, so tests/run.sh reuses this build.
        cargo build --locked --workspace --bins --examples
        directory=$CARGO_TARGET_DIR/debug
        ;;
    # A benchmark's own writers and proxies must not limit its result, so only their two crates are compiled again.
    bench*) directory=$(build_release --config=profile.release.package.{dm-chaos,dm-tests}.opt-level=3) ;;
    *) directory=$(build_release) ;;
esac

export DM_BIN_DIR="${DM_BIN_DIR:-$directory}"
exec "$directory/dm-chaos" "$@"
