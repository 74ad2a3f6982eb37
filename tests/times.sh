#!/bin/bash
# Measures tests for tests/run.sh. A test's CPU time includes the servers and programs that it has waited for.
#
#   tests/times.sh record PROGRAM ...   as nextest's runner: runs one test, and appends its times to $RAFT_DM_TIMES
#   tests/times.sh report               prints the time of each module, and the slowest tests
set -euo pipefail

record() {
    # nextest also uses the runner to list the tests.
    [ -n "${NEXTEST_TEST_NAME:-}" ] || exec "$@"
    local name="${RAFT_DM_STAND_IN:+stand-in:}$NEXTEST_BINARY_ID $NEXTEST_TEST_NAME"
    local LC_NUMERIC=C TIMEFORMAT="%R %U %S $name"
    # A timeout signals the test's process group. This shell must survive it, or the slowest test would have no record.
    # shellcheck disable=SC2064 # the name is local, and is expanded now
    trap "echo 'interrupted $name' >>\"\$RAFT_DM_TIMES\"" TERM
    { time "$@" 2>&3 3>&-; } 3>&2 2>>"$RAFT_DM_TIMES"
}

# Prints the sums for each `module` or `test`, sorted by one column, and at most `limit` of them.
print_table() {
    local unit=$1 column=$2 limit=$3
    printf '%8s %10s %6s  %s\n' 'CPU s' 'elapsed s' tests "$unit"
    LC_ALL=C awk -v unit="$unit" '
        # The shell also writes to the file when a signal has ended a test.
        /^[0-9]/ {
            name = $4 " " $5
            # The unit tests of a crate count as one module.
            if (unit == "module") name = ($4 ~ /::/ && split($5, path, "::") > 1) ? $4 " " path[1] : $4
            cpu[name] += $2 + $3; elapsed[name] += $1; tests[name]++
        }
        END { for (name in cpu) printf "%8.1f %10.1f %6d  %s\n", cpu[name], elapsed[name], tests[name], name }
    ' "$RAFT_DM_TIMES" | LC_ALL=C sort -rnk "$column" | sed -n "1,${limit}p"
}

report() {
    echo '== time of each module'
    print_table module 1 '$'
    echo '== the longest tests'
    print_table test 2 10
    echo "== the tests with the most CPU time; all are in $RAFT_DM_TIMES"
    print_table test 1 20
    if grep -q '^interrupted ' "$RAFT_DM_TIMES"; then
        echo '== the tests that were interrupted'
        sed -n 's/^interrupted //p' "$RAFT_DM_TIMES"
    fi
}

case ${1:-} in
    record | report) "$@" ;;
    *) echo 'use record or report' >&2; exit 2 ;;
esac
