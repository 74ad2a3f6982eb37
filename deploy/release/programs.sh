# shellcheck shell=bash disable=SC2154
# Part of deploy/release.sh: the static, stripped programs, in $work/bin.

make_static_programs() {
    local program directory=$prebuilt
    local cargo=(cargo build --locked --release "${packages[@]}")
    [ ${#build[@]} -eq 0 ] || cargo=("${build[@]}")
    if [ -z "$prebuilt" ]; then
        # With --target, the flag does not apply to procedural macros, which cannot be linked statically.
        RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static" "${cargo[@]}" --target "$host" \
            --message-format json-render-diagnostics >"$work/build.json"
        directory=$(jq -r '.executable // "" | select(endswith("/dmctl")) | rtrimstr("/dmctl")' "$work/build.json")
    fi
    # With --programs or --from-build, the release may consist of the other three programs.
    [ -e "$directory/dm-chaos" ] || programs=(dm-master dm-worker dmctl)
    for program in "${programs[@]}"; do
        cp "$directory/$program" "$work/bin"
    done
}
