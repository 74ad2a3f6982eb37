#!/bin/bash
# Formatting, lints and all tests, from a clean clone: needs only Rust, git and apt.
#
#   tests/run.sh                 everything
#   tests/run.sh --no-lint       tests only
#   tests/run.sh --lint          formatting and lints only
#   tests/run.sh -p PACKAGE ...  lints and tests of these packages only (repeatable)
#   tests/run.sh -j N            so many tests at a time (default 2)
#   tests/run.sh FILTER ...      only tests whose name contains FILTER
#   tests/run.sh --no-install    nothing is installed; what is missing fails
#   RAFT_DM_TARGET='mysql://USER:PASSWORD@HOST:4000' tests/run.sh target
#                                migrations into a server of your own, such as a TiDB
#
# RAFT_DM_CACHE (default ~/.cache/raft-dm) holds what is kept between runs: build output, the MySQL root, database
# templates, the programs of the earliest release. RAFT_DM_KEEP=1 keeps the scratch folders of tests that pass, too.
# RAFT_DM_DIST names a folder that deploy/release.sh has filled: its files are installed and tried, in place of packages
# of the tests' own build.
set -euo pipefail
cd "$(dirname "$0")/.."

lint=1 test=1 install=1 jobs=2 packages=() filters=()
while [ $# -gt 0 ]; do
    case $1 in
        --no-lint) lint= ;;
        --lint) test= ;;
        --no-install) install= ;;
        -p) packages+=(-p "$2"); shift ;;
        -j) jobs=$2; shift ;;
        -h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
        -*) echo "unknown option $1; see --help" >&2; exit 2 ;;
        *) filters+=("$1") ;;
    esac
    shift
done
if [ -n "${RAFT_DM_TARGET:-}" ] && [ "${filters[*]-}" = target ]; then
    echo "At ${RAFT_DM_TARGET##*@} each test creates two databases, raft_dm_test_XXXXXXXX and raft_dm_test_XXXXXXXX_meta, writes some"
    echo 'thousand rows there, and drops both. It changes no setting, and kills no connection but its own.'
    lint='' packages=(-p dm-tests) filters=(target::any_server::)
else
    # Nobody's server is written to without that word.
    unset RAFT_DM_TARGET
fi
# Tests run programs with test switches (worker/src/test_switches.rs, raft-master/src/test_switches.rs); a plain or
# release build never has them.
switches=() features=()
for program in dm-worker dm-master; do
    switches+=(--features "$program/test-switches")
    case " ${packages[*]-} " in
        '  ' | *" $program "*) features+=(--features "$program/test-switches") ;;
    esac
done
# Cargo builds a dependency anew for each set of features, and the set follows from the packages that are named. So all
# steps name the same ones as far as they can. The simulation needs seams that nothing else is tested with.
whole=''
[ ${#packages[@]} -gt 0 ] || whole=1 packages=(--workspace --exclude dm-sim --exclude raft-dm)
simulation=(--workspace --exclude raft-dm --test sim)

export RAFT_DM_CACHE=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$RAFT_DM_CACHE/target}
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
mkdir -p "$RAFT_DM_CACHE"

started=$SECONDS step='' report=() green=''
begin() { step=$1 step_started=$SECONDS; echo "== $step"; }
end() { report+=("$step $((SECONDS - step_started)) s"); step=''; }
closing() {
    local code=$?
    local steps
    steps=$(printf '%s; ' "${report[@]+"${report[@]}"}")
    if [ "$code" -eq 0 ] && [ -n "$green" ]; then
        echo "== ALL GREEN in $((SECONDS - started)) s: ${steps%; }"
    else
        echo "== FAILED (exit $code) in step '${step:-options}' after $((SECONDS - started)) s; done before: ${steps%; }"
    fi
}
trap closing EXIT
# Without these a signal would end the script with the code of the last command that had ended well.
trap 'exit 130' INT
trap 'exit 143' TERM HUP

if [ -n "$install" ]; then
    begin 'install'
    ./deploy/install-deps.sh
    if [ -n "$test" ]; then
        ./deploy/server-root.sh
        ./deploy/earlier-build.sh
        ./deploy/schemathesis.sh
        ./deploy/python-tool.sh kubernetes-validate
    fi
    end
fi
if [ -n "$lint" ]; then
    begin 'formatting'
    cargo fmt --all --check
    # Build output outlives checkouts: a test that remembers where it was built looks for its files in a folder that is
    # gone. `std::env::var` asks where it runs.
    if git grep -n 'env!("CARGO_MANIFEST_DIR")' -- '*.rs'; then
        echo 'ask std::env::var("CARGO_MANIFEST_DIR") when the test runs' >&2
        exit 1
    fi
    git grep -lE '^#!.*(ba|/)sh$' -- ':!*.rs' ':!*.md' | xargs shellcheck --external-sources --check-sourced
    (cd raft-master/web && npx --yes @biomejs/biome@2.6.11 ci --error-on-warnings --colors=off)
    end
    begin 'clippy'
    cargo clippy --locked "${packages[@]}" --all-targets -- -D warnings
    if [ -n "$whole" ]; then
        cargo clippy --locked --workspace --bins --test sim "${switches[@]}" -- -D warnings
    elif [ ${#features[@]} -gt 0 ]; then
        cargo clippy --locked "${packages[@]}" "${features[@]}" -- -D warnings
    fi
    end
fi
if [ -n "$test" ]; then
    begin 'build'
    # End-to-end tests start the programs of every crate, whichever packages are tested.
    # Together with the tests, whose dependencies turn on more features: apart, every crate would be built twice.
    targets=(--bins)
    [ -z "$whole" ] || targets+=(--tests)
    cargo build --locked "${targets[@]}" "${switches[@]}"
    # Links: building the tests of some packages may put a plain worker in the place of this one.
    export DM_BIN_DIR=$CARGO_TARGET_DIR/test-bins
    rm -rf "$DM_BIN_DIR"
    mkdir "$DM_BIN_DIR"
    ln "$CARGO_TARGET_DIR"/debug/{dm-master,dm-worker,dmctl,dm-chaos} "$DM_BIN_DIR"
    case " ${packages[*]} " in
        *' --workspace '* | *' dm-tests '*)
            if [ -z "${RAFT_DM_DIST:-}${RAFT_DM_TARGET:-}" ]; then
                export RAFT_DM_DIST=$CARGO_TARGET_DIR/test-dist
                ./deploy/release.sh --out "$RAFT_DM_DIST" --from-build cargo build --locked "${targets[@]}" "${switches[@]}"
            fi
            ;;
    esac
    end
    run_tests() {
        if cargo nextest --version >/dev/null 2>&1; then
            cargo nextest run --locked "$@" --no-fail-fast --no-tests=warn --test-threads "$jobs" \
                "${filters[@]+"${filters[@]}"}"
        else
            # A filter of `cargo test` is one word: several are several runs.
            for filter in "${filters[@]+"${filters[@]}"}" ''; do
                [ -n "$filter" ] || [ ${#filters[@]} -eq 0 ] || continue
                cargo test --locked "$@" --no-fail-fast -- --test-threads "$jobs" ${filter:+"$filter"}
            done
        fi
    }
    begin 'tests'
    run_tests "${packages[@]}" "${features[@]+"${features[@]}"}"
    end
    if [ -n "$whole" ] && [ ${#filters[@]} -eq 0 ]; then
        begin 'tests of the worker through the stand-in for TiDB'
        filters=(load:: load_resume::mysql crash::mysql online_ddl::mysql xa:: safe_mode:: rules:: feeders:: validation::)
        RAFT_DM_STAND_IN=1 run_tests "${packages[@]}" --test sync "${features[@]}"
        filters=()
        end
    fi
    if [ -n "$whole" ]; then
        begin 'build of the simulation'
        cargo build --locked "${simulation[@]}"
        end
        begin 'simulation'
        run_tests "${simulation[@]}"
        end
    fi
fi
green=1
