#!/bin/bash
# Renders the manual as a site with search, which also opens from the disk. Installs mdBook from conda-forge if it is missing.
#
#   deploy/manual.sh [--out DIR]   into DIR (default: target/manual), replacing the site that is there
#   deploy/manual.sh --available   only checks that mdBook and its preprocessor for diagrams are installed
set -euo pipefail

export PATH=$PATH:${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/conda/mdbook/bin
is_available() { command -v mdbook >/dev/null && command -v mdbook-mermaid >/dev/null; }

out=''
while [ $# -gt 0 ]; do
    case $1 in
        --out) out=$(realpath -m "${2:?--out needs a directory}"); shift 2 ;;
        --available) is_available; exit ;;
        -h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
        *) echo "unknown argument $1; see --help" >&2; exit 2 ;;
    esac
done
cd "$(dirname "$0")/.."
out=${out:-$PWD/target/manual}

# mdBook deletes everything in its output directory.
if [ -e "$out" ] && [ -n "$(ls -A "$out")" ] && [ ! -f "$out/docs/concepts.html" ]; then
    echo "$out has files that are not the manual's; choose a new or empty directory" >&2
    exit 2
fi
is_available || ./deploy/test-tools/conda-install.sh mdbook

# Prints an entry of the table of contents for each page, with the page's own title.
list_pages() {
    local indent=$1 page
    for page in "${@:2}"; do
        printf '%s- [%s](%s)\n' "$indent" "$(sed -n '1s/^# //p' "$page")" "$page"
    done
}

# Prints mdBook's table of contents. It follows the index of the manual, so that a new page is listed in only one place.
print_summary() {
    local components
    mapfile -t components < <(find proto raft-master worker ctl tests chaos deploy -name README.md | sort)

    printf '%s\n' '[raft-dm](README.md)' '[Contents](docs/README.md)'
    sed -nE -e 's/^## (.*)/\n# \1\n/p' -e 's/^- (\[[^]]+\])\(([^)#]+)\).*/- \1(docs\/\2)/p' docs/README.md \
        | sed 's|(docs/\.\./|(|'
    # The index ends with the list of decisions.
    list_pages '  ' docs/internals/decisions/[0-9]*.md
    echo '- [Components]()'
    list_pages '  ' "${components[@]}"
}

book=$(mktemp -d)
trap 'rm -rf "$book"' EXIT
mkdir "$book/src"

# The site has the layout of the repository, so that a relative link works in both.
find proto raft-master worker ctl tests chaos deploy -name README.md -exec cp --parents --target-directory "$book/src" {} +
cp --recursive --parents ./*.md LICENSE .config/deny.toml docs deploy/{helm/raft-dm,hooks,kubernetes,monitoring,samples} "$book/src"
print_summary >"$book/src/SUMMARY.md"

cp deploy/manual/* "$book"
# This writes the script that draws the diagrams, so that the site needs no network.
mdbook-mermaid install "$book" 2>"$book/mermaid.log" || { cat "$book/mermaid.log" >&2; exit 1; }
# The preprocessor warns about every patch release of mdBook.
MDBOOK_LOG=warn mdbook build --dest-dir "$out" "$book" 2>&1 | sed '/preprocessor was built against/d' >&2
echo "The manual is in $out/index.html"
