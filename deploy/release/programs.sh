# shellcheck shell=bash disable=SC2154
# Part of deploy/release.sh: the static, stripped programs, in $work/bin.

# Cargo builds the libraries, and rustc compiles each main.rs against those that the crate raft-dm names. `cargo rustc`
# takes one package at a time, so it would choose other features and compile the libraries again for each program.
make_static_programs() {
    local program libraries main options
    if [ -n "$prebuilt" ]; then
        for program in "${programs[@]}"; do
            cp "$prebuilt/$program" "$work/bin"
        done
        return
    fi
    local cargo=(cargo build --locked --profile dist --lib "${packages[@]}")
    [ ${#build[@]} -eq 0 ] || cargo=("${build[@]}")
    "${cargo[@]}" --message-format json-render-diagnostics >"$work/build.json"
    jq -r --slurp --slurpfile crate "$work/crate.json" '
        map(select(.reason == "compiler-artifact" and (.profile.test | not))) as $built
        | $crate[0].dependencies[].name | gsub("-"; "_") as $name
        # A library that a macro uses too is built a second time, without optimisation.
        | [$built[] | select(.target.name == $name)] | group_by(.profile.opt_level != "0") | last
        | [.[].filenames[] | select(endswith(".rlib"))] | unique
        | if length == 1 then .[0] else error("the build has \(length) libraries of \($name), not one") end
        | "--extern=\($name)=\(.)", "-Ldependency=\(sub("(/deps)?/[^/]*$"; "/deps"))"
    ' "$work/build.json" >"$work/libraries"
    mapfile -t libraries <"$work/libraries"

    cc -O2 -fPIE -c deploy/release/hosts.c -o "$work/hosts.o"
    for program in "${programs[@]}"; do
        if [ ${#build[@]} -gt 0 ]; then
            options=()
        elif [ "$program" = dm-master ]; then
            # Much of the master is generic, and compiled with its main.rs. No row passes through it.
            options=(-C opt-level=z -C lto=fat -C codegen-units=1 -C 'link-arg=-Wl,--icf=all,-z,pack-relative-relocs')
        else
            options=(-C opt-level=3 -C lto=thin -C codegen-units=1)
        fi
        main=$(jq -r --arg name "$program" '.targets[] | select(.name == $name) | .src_path' "$work/crate.json")
        # Only the last crate has to know that it is linked statically.
        CARGO_PKG_VERSION=$version rustc --edition "$(jq -r .edition "$work/crate.json")" --crate-name "${program/-/_}" \
            "$main" "${libraries[@]}" "${options[@]}" -C target-feature=+crt-static -C strip=symbols \
            -C "link-arg=$work/hosts.o" -o "$work/bin/$program"
    done
}
