#!/bin/bash
# Runs the tests. Works from a clean clone, with only Rust, git and apt.
#
#   tests/run.sh                 all unit tests, and each feature once on real servers
#   tests/run.sh --gate          the lints, the tests above, those of the central promises, and the part of the other
#                                tests of --full that the commit's hash selects; CI runs this. Needs root
#   tests/run.sh --full          the lints, and all tests but the extended ones. Needs root
#   tests/run.sh --extended      further version pairs, old releases' programs, packages, real applications and long
#                                runs. Needs root. Together with --full: everything
#   tests/run.sh --part NAME     one part of --extended, which takes up to an hour: worker, cluster, components,
#                                packages or differential
#   tests/run.sh --optimise      uses a separate, slower build that includes clippy, and whose tests are faster; CI does
#   tests/run.sh --lint          formatting and lints only
#   tests/run.sh --no-lint       with --gate or --full: tests only
#   tests/run.sh -p PACKAGE ...  runs the tests of these packages only (repeatable)
#   tests/run.sh --test NAME     builds and runs one test program only, such as the worker's `sync`; no lints
#   tests/run.sh FILTER ...      the tests whose name contains FILTER, including those of --full
#   tests/run.sh -j N            runs N tests concurrently (default: three for each core)
#   tests/run.sh --time-limit T  ends the run after T, such as 80m or 90s, and names the tests that were still running
#   tests/run.sh --no-install    installs nothing; a test fails if it lacks a program
#   RAFT_DM_TARGET='mysql://USER:PASSWORD@HOST:4000' tests/run.sh target
#                                migrations into a server of your own, such as a TiDB
#
# RAFT_DM_CACHE (default ~/.cache/raft-dm) holds what is kept between runs: build output, database servers and their
# templates, the programs of earlier releases. RAFT_DM_KEEP=1 keeps the scratch directories of tests that pass, too.
# RAFT_DM_DIST names a directory that deploy/release.sh has filled: --extended tests its files instead of building a
# release.
set -euo pipefail
cd "$(dirname "$0")/.."

# The gate divides the tests that it does not always run into parts of at most this many, and runs one part. More tests
# make more parts, not a longer gate.
max_tests_in_gate_part=300

lint='' no_lint='' test=1 install=1 gate='' full='' extended='' extended_part='' jobs='' time_limit=''
targets=() packages=() filters=()
optimise='' build_profile=dev build_dir=debug build_options=(--locked --workspace)
while [ $# -gt 0 ]; do
    case $1 in
        --gate) gate=1 lint=1 ;;
        --full) full=1 lint=1 ;;
        --extended) extended=1 ;;
        --part) extended=1 extended_part=${2:?--part needs a name}; shift ;;
        --optimise) optimise=1 ;;
        --test) targets+=(--test "${2:?--test needs a name}") no_lint=1; shift ;;
        --no-lint) no_lint=1 ;;
        --lint) lint=1 test='' ;;
        --no-install) install= ;;
        --time-limit) time_limit=${2:?--time-limit needs a duration}; shift ;;
        -p) packages+=(--filterset "package(=${2:?-p needs a package})"); shift ;;
        -j) jobs=$2; shift ;;
        -h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
        -*) echo "unknown option $1; see --help" >&2; exit 2 ;;
        *) filters+=("$1") ;;
    esac
    shift
done
[ -z "$no_lint" ] || lint=''
if [ -n "$gate" ] && [ -n "$full$extended${targets[*]}${packages[*]}${filters[*]}" ]; then
    echo '--gate selects its own tests; use --full to choose among them' >&2
    exit 2
fi
if [ -n "$extended_part" ] && [ -n "$full${targets[*]}${packages[*]}${filters[*]}" ]; then
    echo '--part selects its own tests; use --extended to choose among them' >&2
    exit 2
fi
# The last part is the complement of the others, so that every extended test is in exactly one.
part_filter=()
case $extended_part in
    '') ;;
    worker) part_filter=(--filterset 'binary(sync) & not test(/^differential::/)') ;;
    differential) part_filter=(--filterset 'binary(sync) & test(/^differential::/)') ;;
    cluster) part_filter=(--filterset 'binary(e2e) & not test(/^extended::packages::/)') ;;
    packages) part_filter=(--filterset 'binary(e2e) & test(/^extended::packages::/)') ;;
    components) part_filter=(--filterset 'not (binary(sync) | binary(e2e))') ;;
    *) echo "unknown part $extended_part; see --help" >&2; exit 2 ;;
esac
case $time_limit in
    '') ;;
    *[!0-9]*? | [!1-9]* | *[!ms]) echo "--time-limit $time_limit is not a duration such as 80m or 90s" >&2; exit 2 ;;
    *m) deadline=$((${time_limit%m} * 60)) ;;
    *s) deadline=${time_limit%s} ;;
esac
if [ -n "$optimise" ]; then
    build_profile=ci build_dir=ci
    build_options+=(--config 'build.rustc-workspace-wrapper = "tests/compile.sh"')
fi
# Most tests wait more than they compute.
jobs=${jobs:-$((3 * $(nproc)))}
if [ -n "${RAFT_DM_TARGET:-}" ] && [ "${filters[*]-}" = target ]; then
    echo "At ${RAFT_DM_TARGET##*@} each test creates two databases, raft_dm_test_XXXXXXXX and raft_dm_test_XXXXXXXX_meta, writes some"
    echo 'thousand rows there, and drops both. It changes no setting, and kills no connection but its own.'
    lint='' targets=(--test e2e) filters=(tidb::any_server::)
else
    # Write to the user's server only if the argument `target` asks for it.
    unset RAFT_DM_TARGET
fi
# The profiles are in .config/nextest.toml.
if [ -n "$full" ] && [ -n "$extended" ]; then
    profile=all
elif [ -n "$extended" ]; then
    profile=extended
elif [ -n "$gate" ]; then
    profile=gate
elif [ -n "$full" ] || [ ${#filters[@]} -gt 0 ]; then
    profile=default
else
    profile=quick
fi

export RAFT_DM_CACHE=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$RAFT_DM_CACHE/target}
# The tests' dmctl must not use the settings for a real cluster.
unset DM_PROFILE DM_SSL_CA DM_SSL_CERT DM_SSL_KEY
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
export PATH=$PATH:$RAFT_DM_CACHE/conda/nextest/bin
mkdir -p "$RAFT_DM_CACHE"

started=$SECONDS step='' report=() green='' scratch='' installer=''
# Prints the CPU time of all commands that this shell has completed.
cpu_seconds() { awk -v ticks="$(getconf CLK_TCK)" '{ print int(($16 + $17) / ticks) }' "/proc/$$/stat"; }
begin() { step=$1 step_started=$SECONDS step_cpu=$(cpu_seconds); echo "== $step"; }
end() { report+=("$step $((SECONDS - step_started)) s ($(($(cpu_seconds) - step_cpu)) s CPU)"); step=''; }
# Runs a command, and ends it at the time limit. The limit counts from the start of this script, whereas nextest's own
# would not include the build.
within_time_limit() {
    if [ -z "$time_limit" ]; then
        "$@"
    elif [ "$SECONDS" -lt "$deadline" ]; then
        timeout --foreground --kill-after 30 $((deadline - SECONDS)) "$@"
    else
        return 124
    fi
}
# Installs the database servers and nextest, which the lints and the build do not need.
install_servers() {
    ./deploy/test-tools/conda-install.sh
    cargo nextest --version >/dev/null 2>&1 || ./deploy/test-tools/conda-install.sh nextest
    # A filter may select the test of the manual's site.
    [ "$profile" = quick ] || ./deploy/test-tools/conda-install.sh mdbook
    # debootstrap uses one core.
    if [ -n "$gate$full" ]; then
        echo mysql mariadb-10.5 mariadb-11.8 | xargs --max-args=1 --max-procs=3 ./deploy/test-tools/server-root.sh
    fi
}
# Prints the output of install_servers, and returns its exit code.
wait_for_servers() {
    local pid=$installer
    installer=''
    cat <&3
    exec 3<&-
    wait "$pid"
}
closing() {
    local code=$?
    local steps
    if [ -n "$installer" ]; then
        echo '== waiting for the installation of the servers'
        wait_for_servers || echo '== the servers are not installed'
    fi
    [ ! -s "${RAFT_DM_TIMES:-}" ] || ./tests/times.sh report
    steps=$(printf '%s; ' "${report[@]+"${report[@]}"}")
    if [ -n "$scratch" ] && [ -n "$green" ] && [ -z "${RAFT_DM_KEEP:-}" ]; then
        rm -rf "$scratch"
    elif [ -n "$scratch" ] && ! rmdir "$scratch" 2>/dev/null; then
        echo "== scratch directories remain in $scratch, which takes memory"
    fi
    if [ "$code" -eq 0 ] && [ -n "$green" ]; then
        echo "== ALL GREEN in $((SECONDS - started)) s ($(cpu_seconds) s CPU): ${steps%; }"
    elif [ -n "$time_limit" ] && [ "$SECONDS" -ge "$deadline" ]; then
        echo "== TOO SLOW: the time limit of $time_limit ended step '$step'; done before: ${steps%; }"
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
    [ -z "$lint" ] || ./deploy/test-tools/install-deps.sh --lint
    [ -z "$lint" ] || ./deploy/test-tools/conda-install.sh helm cargo-deny actionlint
    if [ -n "$test" ]; then
        if [ -n "$gate$full" ]; then
            ./deploy/test-tools/install-deps.sh --full
        else
            ./deploy/test-tools/install-deps.sh
        fi
        # Downloads leave the cores idle, so they run during the build. Unlike a background job, this obeys Ctrl-C.
        exec 3< <(install_servers 2>&1)
        installer=$!
    fi
    if [ -n "$test" ] && [ -n "$extended" ]; then
        ./deploy/test-tools/install-deps.sh --extended
        ./deploy/test-tools/server-root.sh
        ./deploy/test-tools/earlier-build.sh 9d37e4f 91dfd19 f0aa9b84 9848eaf5
        ./deploy/test-tools/python-tool.sh schemathesis
        ./deploy/test-tools/python-tool.sh kubernetes-validate
        ./deploy/test-tools/conda-install.sh helm helm-4 kubernetes
        # Installing containerd would enable its service.
        ./deploy/release/unpack-packages.sh "$RAFT_DM_CACHE/containerd-root" containerd runc containernetworking-plugins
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
    ./deploy/helm/render.sh --check
    "$RAFT_DM_CACHE/conda/actionlint/bin/actionlint"
    "$RAFT_DM_CACHE/conda/cargo-deny/bin/cargo-deny" --locked check --config .config/deny.toml licenses sources bans
    ruff=$(./deploy/test-tools/python-tool.sh ruff)
    "$ruff" check --no-cache --quiet --extend-select ANN deploy
    "$ruff" format --no-cache --quiet --check --line-length 110 deploy/test-tools/*.py
    (cd raft-master/web && npx --yes @biomejs/biome@2.6.13 ci --error-on-warnings --colors=off)
    end
    begin 'clippy'
    # The optimised build makes this pass itself.
    if [ -z "$optimise" ] || [ -z "$test" ]; then
        cargo clippy --profile "$build_profile" --locked --workspace --all-targets -- -D warnings
    fi
    # Tests enable the test switches and the simulation. This pass checks the programs as they are released.
    cargo clippy --profile "$build_profile" --locked -p dm-master -p dm-worker -p dmctl -- -D warnings
    end
    begin 'rustdoc'
    RUSTDOCFLAGS='-D warnings' cargo doc --profile "$build_profile" --locked --workspace --lib --no-deps --document-private-items
    end
fi
if [ -n "$test" ]; then
    begin 'build'
    # Cargo compiles a crate again for each set of features, and that set follows from the named packages. Every build
    # therefore names the whole workspace, as the demo's does. End-to-end tests start the programs of all crates.
    within_time_limit cargo build --profile "$build_profile" "${build_options[@]}" --bins "${targets[@]:---tests}"
    end
    if [ -n "$installer" ]; then
        begin 'install servers'
        wait_for_servers
        end
    fi
    export DM_BIN_DIR=$CARGO_TARGET_DIR/$build_dir
    selection=(--cargo-profile "$build_profile" "${build_options[@]}" "${targets[@]}" "${packages[@]}" "${filters[@]}")
    selected=$(cargo nextest list --profile "$profile" "${part_filter[@]}" "${selection[@]}")
    if [ -z "${RAFT_DM_DIST:-}" ] && [[ $selected == *extended::packages::* ]]; then
        begin 'release'
        export RAFT_DM_DIST=$CARGO_TARGET_DIR/test-dist
        within_time_limit ./deploy/release.sh --out "$RAFT_DM_DIST"
        end
    fi

    # Servers sync their files for every DDL statement. In memory that costs nothing, and no test cuts the power.
    needed_gib=$((jobs + 2))
    # Some extended tests write a binlog of more than 4 GiB.
    [ -z "$extended" ] || needed_gib=$((needed_gib + 12))
    if [ -z "${TMPDIR:-}" ] && [ "$(df --output=avail --block-size=1G /dev/shm | tail -n 1)" -ge "$needed_gib" ] \
        && ! findmnt --noheadings --output OPTIONS /dev/shm | grep -q noexec; then
        scratch=$(mktemp -d /dev/shm/tests.XXXX)
        export TMPDIR=$scratch
    fi
    export RAFT_DM_TIMES=$CARGO_TARGET_DIR/test-times.txt
    : >"$RAFT_DM_TIMES"
    # The arguments are a profile, and further options of nextest.
    run_tests() {
        # NEXTEST_RETRIES would override the configuration; see there.
        within_time_limit cargo nextest run --profile "$@" --retries 0 --no-tests=fail --no-fail-fast \
            --test-threads "$jobs" --config "target.'cfg(unix)'.runner = ['tests/times.sh', 'record']" "${selection[@]}"
    }
    begin 'tests'
    run_tests "$profile" "${part_filter[@]}"
    end
    partition=()
    if [ -n "$gate" ]; then
        others=(--ignore-default-filter --filterset 'not default() & not test(/\bextended::/)')
        other_count=$(cargo nextest list --profile gate "${others[@]}" "${selection[@]}" | wc -l)
        parts=$(((other_count + max_tests_in_gate_part - 1) / max_tests_in_gate_part))
        commit=$(git rev-parse HEAD)
        part=$((16#${commit:0:8} % parts + 1))
        partition=(--partition "slice:$part/$parts")

        begin "part $part of $parts of the $other_count other tests"
        run_tests gate "${others[@]}" "${partition[@]}"
        end
    fi
    if [ -n "$gate$full" ] && [ -z "${targets[*]}${packages[*]}${filters[*]}" ]; then
        begin 'tests of the worker through the stand-in for TiDB'
        RAFT_DM_STAND_IN=1 run_tests stand-in "${partition[@]}"
        end
    fi
    if [ -n "$extended" ] && [ -z "${targets[*]}${packages[*]}${filters[*]}" ]; then
        if [ "${extended_part:-worker}" = worker ]; then
            begin 'further tests through the stand-in'
            RAFT_DM_STAND_IN=1 run_tests stand-in-extended
            end
        fi
        if [ "${extended_part:-components}" = components ]; then
            begin 'property tests with more cases'
            PROPTEST_CASES=${PROPTEST_CASES:-4000} run_tests properties
            end
        fi
    fi
fi
green=1
