# shellcheck shell=bash disable=SC2154
# Part of deploy/release.sh: the static, stripped programs, in $work/bin.

make_static_programs() {
    local program directory=$prebuilt
    if [ -z "$prebuilt" ]; then
        directory=$(deploy/release/build-programs.sh "$target" "${build[@]}")
    fi

    # With --programs or --from-build, the release may consist of the other three programs.
    [ -e "$directory/dm-chaos" ] || programs=(dm-master dm-worker dmctl)
    for program in "${programs[@]}"; do
        cp "$directory/$program" "$work/bin"
    done
}

# Runs one of the release's programs, which may be built for another processor.
run_program() {
    "${emulator[@]}" "$work/bin/$1" "${@:2}"
}
