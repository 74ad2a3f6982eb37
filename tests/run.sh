#!/bin/bash
# Runs the lints and the tests. Works from a clean clone, with only Rust, git and apt.
#
#   tests/run.sh                 lints, all unit tests, and tests of every feature on real servers
#   tests/run.sh --full          everything: also long fault runs, the simulation, packages, upgrades, more servers
#   tests/run.sh --no-lint       tests only
#   tests/run.sh --lint          formatting and lints only
#   tests/run.sh -p PACKAGE ...  lints and tests of these packages only (repeatable)
#   tests/run.sh --test NAME     builds and runs one test program only, such as the worker's `sync`; no lints
#   tests/run.sh FILTER ...      the tests whose name contains FILTER, including those of the full run
#   tests/run.sh -j N            runs N tests concurrently (default: three for each core)
#   tests/run.sh --no-install    installs nothing; a test fails if it lacks a program
#   RAFT_DM_TARGET='mysql://USER:PASSWORD@HOST:4000' tests/run.sh target
#                                migrations into a server of your own, such as a TiDB
#
# RAFT_DM_CACHE (default ~/.cache/raft-dm) holds what is kept between runs: build output, database servers and their
# templates, the programs of the earliest release. RAFT_DM_KEEP=1 keeps the scratch directories of tests that pass, too.
# RAFT_DM_DIST names a directory that deploy/release.sh has filled: --full installs and tests its files instead of
# packaging the tests' own build.
set -euo pipefail
cd "$(dirname "$0")/.."

lint=1 test=1 install=1 full='' program='' jobs='' packages=() filters=()
while [ $# -gt 0 ]; do
    case $1 in
        --full) full=1 ;;
        --test) program=$2 lint=; shift ;;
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
# Most tests wait more than they compute.
jobs=${jobs:-$((3 * $(nproc)))}
if [ -n "${RAFT_DM_TARGET:-}" ] && [ "${filters[*]-}" = target ]; then
    echo "At ${RAFT_DM_TARGET##*@} each test creates two databases, raft_dm_test_XXXXXXXX and raft_dm_test_XXXXXXXX_meta, writes some"
    echo 'thousand rows there, and drops both. It changes no setting, and kills no connection but its own.'
    lint='' packages=(-p dm-tests) filters=(target::any_server::)
else
    # Write to the user's server only if the argument `target` asks for it.
    unset RAFT_DM_TARGET
fi
# Tests run programs with test switches (worker/core/src/test_switches.rs, raft-master/src/test_switches.rs); a plain or
# release build never has them.
switches=() features=()
for package in dm-worker dm-master; do
    switches+=(--features "$package/test-switches")
    case " ${packages[*]-} " in
        '  ' | *" $package "*) features+=(--features "$package/test-switches") ;;
    esac
done
# Cargo builds a dependency again for each set of features, and the set follows from the packages that are named. So all
# steps name the same ones as far as they can. The simulation needs seams that nothing else is tested with.
whole=''
[ ${#packages[@]} -gt 0 ] || whole=1 packages=(--workspace --exclude dm-sim)
# Optimising the two servers takes minutes, which pays only in a run of many tests.
optimised=(--config profile.test.package.dm-master.opt-level=1 --config profile.test.package.dm-worker.opt-level=1)
simulation=(--workspace --test sim)

export RAFT_DM_CACHE=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$RAFT_DM_CACHE/target}
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
export PATH=$PATH:$RAFT_DM_CACHE/conda/nextest/bin
mkdir -p "$RAFT_DM_CACHE"

started=$SECONDS step='' report=() green='' scratch=''
begin() { step=$1 step_started=$SECONDS; echo "== $step"; }
end() { report+=("$step $((SECONDS - step_started)) s"); step=''; }
closing() {
    local code=$?
    local steps
    steps=$(printf '%s; ' "${report[@]+"${report[@]}"}")
    if [ -n "$scratch" ] && [ -n "$green" ] && [ -z "${RAFT_DM_KEEP:-}" ]; then
        rm -rf "$scratch"
    elif [ -n "$scratch" ] && ! rmdir "$scratch" 2>/dev/null; then
        echo "== scratch directories remain in $scratch, which takes memory"
    fi
    if [ "$code" -eq 0 ] && [ -n "$green" ]; then
        echo "== ALL GREEN in $((SECONDS - started)) s: ${steps%; }"
    else
        echo "== FAILED (exit $code) in step '${step:-options}' after $((SECONDS - started)) s; done before: ${steps%; }"
    fi
}
trap closing EXIT
# Without these traps, a signal would exit the script with the last command's successful status.
trap 'exit 130' INT
trap 'exit 143' TERM HUP

if [ -n "$install" ]; then
    begin 'install'
    ./deploy/install-deps.sh ${full:+--full}
    if [ -n "$test" ]; then
        ./deploy/conda-install.sh
        cargo nextest --version >/dev/null 2>&1 || ./deploy/conda-install.sh nextest
    fi
    if [ -n "$test" ] && [ -n "$full" ]; then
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
    # Build output outlives checkouts, so a path that is compiled into a test may no longer exist.
    if git grep -n 'env!("CARGO_MANIFEST_DIR")' -- '*.rs'; then
        echo 'read std::env::var("CARGO_MANIFEST_DIR") at run time instead' >&2
        exit 1
    fi
    git grep -lE '^#!.*(ba|/)sh$' -- ':!*.rs' ':!*.md' | xargs shellcheck --external-sources --check-sourced
    ruff=$(./deploy/python-tool.sh ruff)
    "$ruff" check --no-cache --quiet --extend-select ANN deploy
    "$ruff" format --no-cache --quiet --check --line-length 110 deploy/*.py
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
    build=(cargo build --locked --profile test --bins "${switches[@]}")
    if [ -n "$program" ]; then
        build+=(--test "$program")
        packages+=(--test "$program")
    elif [ -n "$whole" ]; then
        # Naming any test program turns on the features of the tests' dependencies. Without one, every dependency would be
        # built again for the tests.
        build+=(--test fuzz)
        [ ${#filters[@]} -gt 0 ] || build+=("${optimised[@]}")
    fi
    "${build[@]}"
    # These are links, because building the tests replaces the programs with unoptimised ones.
    export DM_BIN_DIR=$CARGO_TARGET_DIR/test-bins
    rm -rf "$DM_BIN_DIR"
    mkdir "$DM_BIN_DIR"
    ln "$CARGO_TARGET_DIR"/debug/{dm-master,dm-worker,dmctl,dm-chaos} "$DM_BIN_DIR"
    case " ${packages[*]} " in
        *' --workspace '* | *' dm-tests '*)
            if [ -n "$full" ] && [ -z "${RAFT_DM_DIST:-}${RAFT_DM_TARGET:-}" ]; then
                export RAFT_DM_DIST=$CARGO_TARGET_DIR/test-dist
                ./deploy/release.sh --out "$RAFT_DM_DIST" --from-build "${build[@]}"
            fi
            ;;
    esac
    cargo nextest run --locked --no-run "${packages[@]}" "${features[@]+"${features[@]}"}"
    end

    # Servers sync their files for every DDL statement. In memory that costs nothing, and no test cuts the power.
    if [ -z "${TMPDIR:-}" ] && [ "$(df --output=avail --block-size=1G /dev/shm | tail -n 1)" -ge $((jobs + 2)) ] \
        && ! findmnt --noheadings --output OPTIONS /dev/shm | grep -q noexec; then
        scratch=$(mktemp -d /dev/shm/tests.XXXX)
        export TMPDIR=$scratch
    fi
    # The profiles are in .config/nextest.toml.
    run_tests() {
        cargo nextest run --locked --profile "$@" --no-fail-fast --no-tests=warn --test-threads "$jobs" \
            "${filters[@]+"${filters[@]}"}"
    }
    profile=quick
    [ -z "$full" ] && [ ${#filters[@]} -eq 0 ] || profile=default
    begin 'tests'
    run_tests "$profile" "${packages[@]}" "${features[@]+"${features[@]}"}"
    end
    if [ -n "$full" ] && [ -n "$whole" ] && [ -z "$program" ]; then
        begin 'tests of the worker through the stand-in for TiDB'
        RAFT_DM_STAND_IN=1 run_tests stand-in "${packages[@]}" --test sync "${features[@]}"
        end
        begin 'build of the simulation'
        cargo build --locked --profile test "${simulation[@]}"
        end
        begin 'simulation'
        run_tests simulation "${simulation[@]}"
        end
    fi
fi
green=1
