# shellcheck shell=bash disable=SC2154
# Part of deploy/release.sh: $work/copyright, with the licences of all that is linked into the programs.

make_copyright() {
    local crate directory file sum
    local -A seen=()
    cargo tree --locked "${packages[@]}" --target "$target" --edges normal,no-proc-macro --prefix none --format '{p}' \
        | cut -d ' ' -f 1,2 | sort -u >"$work/linked"
    jq -r --rawfile linked "$work/linked" '
        .packages[] | select(.source and ("\(.name) v\(.version)" | IN($linked | split("\n")[])))
        | ["\(.name) \(.version): \(.license // "see its text")", (.manifest_path | rtrimstr("/Cargo.toml"))] | @tsv
    ' "$work/metadata.json" >"$work/crates"
    {
        cat <<END
raft-dm $version is under the Apache License 2.0 (LICENSE; on Debian /usr/share/common-licenses/Apache-2.0).

The programs are linked statically with:

- the GNU C Library, Debian's glibc $glibc, Copyright Free Software Foundation, Inc., under the GNU Lesser General Public
  License 2.1 or later (LICENSE.glibc; on Debian /usr/share/common-licenses/LGPL-2.1). Its source:
  apt-get source glibc=$glibc. deploy/release.sh in raft-dm's source links the programs with another glibc.
- GCC's runtime library, under the GPL 3 with the GCC Runtime Library Exception.
- Rust's standard library, Copyright The Rust Project Developers, under MIT OR Apache-2.0.
- these crates, whose notices follow:

END
        cut -f 1 "$work/crates" | sed 's/^/  /'
        [ ! -d "$work/site" ] || cat <<END

The manual in html also contains mdBook's theme (MPL-2.0), Mermaid, elasticlunr.js, mark.js and clipboard.js (MIT),
highlight.js (BSD-3-Clause), icons of Font Awesome Free (CC-BY-4.0), and the fonts whose licences are in html/fonts.
END
        while IFS=$'\t' read -r crate directory; do
            for file in "$directory"/{LICEN[CS]E,COPYING,COPYRIGHT,NOTICE,[Ll]icen[cs]e}*; do
                [ -f "$file" ] || continue
                sum=$(sha256sum <"$file")
                printf '\n==== %s, %s' "${crate%%:*}" "${file##*/}"
                if [ -n "${seen[$sum]:-}" ]; then
                    echo ": as ${seen[$sum]}"
                else
                    seen[$sum]="${crate%%:*}, ${file##*/}"
                    printf '\n\n'
                    cat "$file"
                fi
            done
        done <"$work/crates"
    } >"$work/copyright"
}
