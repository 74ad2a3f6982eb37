#!/bin/bash
# Builds a release: static programs, a tarball, a Debian package and a container image.
# Needs Debian 12 or later with Rust, gcc and jq. The image is built only if buildah is installed, and the manual's site only
# if mdBook is. See docs/reference/install.md.
#
#   deploy/release.sh [--out DIR]      into DIR (default: dist in cargo's target directory), replacing its previous release
#   deploy/release.sh [--out DIR] --arch arm64
#                                      for another processor, arm64 or amd64; names the cross tools that are missing
#   deploy/release.sh [--out DIR] --from-build CARGO-COMMAND...
#                                      for tests: compiles with that command, such as `cargo build --bins`
#   deploy/release.sh [--out DIR] --programs DIR
#                                      for tests: from the static programs in DIR, without compiling
set -euo pipefail
umask 022

out='' architecture='' prebuilt='' build=()
while [ $# -gt 0 ]; do
    case $1 in
        --out) out=$(realpath -m "${2:?--out needs a directory}"); shift 2 ;;
        --arch) architecture=${2:?--arch needs amd64 or arm64}; shift 2 ;;
        --programs) prebuilt=$(realpath "${2:?--programs needs a directory}"); shift 2 ;;
        --from-build) : "${2:?--from-build needs a cargo command}"; build=("$@"); break ;;
        -h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
        *) echo "unknown argument $1; see --help" >&2; exit 2 ;;
    esac
done
cd "$(dirname "$0")/.."
for pair in cc:gcc jq:jq dpkg-deb:dpkg; do
    if ! command -v "${pair%:*}" >/dev/null; then
        echo "${pair%:*} is missing: sudo apt-get install ${pair#*:}" >&2
        exit 1
    fi
done

architecture=${architecture:-$(dpkg --print-architecture)}
# shellcheck source=deploy/release/architecture.sh
. deploy/release/architecture.sh
select_architecture

work=$(mktemp -d)
# Without root, buildah's files belong to other user ids.
trap 'if [ "$(id -u)" -ne 0 ] && [ -d "$work/storage" ]; then buildah unshare rm -rf "$work"; else rm -rf "$work"; fi' EXIT
mkdir "$work/bin" "$work/out"
cargo metadata --locked --format-version 1 --filter-platform "$target" >"$work/metadata.json"
version=$(jq -r '.packages[] | select(.name == "dmctl") | .version' "$work/metadata.json")
out=${out:-$(jq -r .target_directory "$work/metadata.json")/dist}
mkdir -p "$out"
name=raft-dm-$version-linux-$machine
programs=(dm-master dm-worker dmctl dm-chaos)
packages=("${programs[@]/#/--package=}")
# Files get the commit's timestamp. Exporting the variable would make cargo rebuild all C code and its dependents.
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}

# shellcheck source=deploy/release/programs.sh
. deploy/release/programs.sh
# shellcheck source=deploy/release/copyright.sh
. deploy/release/copyright.sh
# shellcheck source=deploy/release/packages.sh
. deploy/release/packages.sh

for step in static_programs site copyright tree tarball debian_package image; do
    echo "== $step"
    "make_$step"
done
(cd "$work/out" && sha256sum -- raft-dm* >SHA256SUMS)
rm -f "$out"/raft-dm_*.deb "$out"/raft-dm-*-linux-*.tar{,.gz}
mv "$work"/out/* "$out"
(cd "$work/bin" && du -h -- *)
du -h "$out"/raft-dm*
