# shellcheck shell=bash disable=SC2154
# Part of deploy/release.sh: the static, stripped programs, in $work/bin.

make_static_programs() {
    cc -O2 -fPIE -c deploy/release/hosts.c -o "$work/hosts.o"
    # Only the last crate has to know that it is linked statically.
    static=(-C target-feature=+crt-static -C strip=symbols -C "link-arg=$work/hosts.o")
    if [ ${#build[@]} -eq 0 ]; then compile_release; else link_from_build; fi
}

compile_release() {
    local program built small
    for program in "${programs[@]}"; do
        # Much of the master is generic, and compiled with its main.rs. No row passes through it.
        small=()
        [ "$program" != dm-master ] || small=(-C opt-level=z -C lto=fat -C 'link-arg=-Wl,--icf=all,-z,pack-relative-relocs')
        built=$(cargo rustc --locked --release -p raft-dm --bin "$program" --message-format json-render-diagnostics \
            -- "${static[@]}" "${small[@]}" | jq -r '.executable // empty')
        cp "$built" "$work/bin/$program"
    done
}

# `cargo rustc` would choose other features, and so compile every library again. rustc gets what the crate raft-dm names.
link_from_build() {
    local program libraries main
    "${build[@]}" --message-format json-render-diagnostics >"$work/build.json"
    jq -r --slurp --slurpfile metadata "$work/metadata.json" --slurpfile crate "$work/crate.json" '
        map(select(.reason == "compiler-artifact" and (.profile.test | not))) as $built
        | $metadata[0].resolve.nodes[] | select(.id == $crate[0].id) | .deps[] | . as $dependency
        | [$built[] | select(.package_id == $dependency.pkg) | .filenames[] | select(endswith(".rlib"))] | unique
        | if length == 1 then .[0] else error("the build has \(length) libraries of \($dependency.name), not one") end
        | "--extern=\($dependency.name)=\(.)", "-Ldependency=\(sub("/[^/]*$"; ""))"
    ' "$work/build.json" >"$work/libraries"
    mapfile -t libraries <"$work/libraries"
    for program in "${programs[@]}"; do
        main=$(jq -r --arg name "$program" '.targets[] | select(.name == $name) | .src_path' "$work/crate.json")
        CARGO_PKG_VERSION=$version rustc --edition "$(jq -r .edition "$work/crate.json")" --crate-name "${program/-/_}" \
            "$main" "${libraries[@]}" "${static[@]}" -o "$work/bin/$program"
    done
}
