#!/bin/bash
# Compiles the static programs of a release, and prints their directory. release.sh and chaos.sh both call this script, so
# that cargo compiles the programs only once for both.
#   deploy/release/build-programs.sh TARGET [CARGO-OPTION...]
#   deploy/release/build-programs.sh TARGET --from-build CARGO-COMMAND...
set -euo pipefail
cd "$(dirname "$0")/../.."

target=${1:?usage: build-programs.sh TARGET [CARGO-OPTION...]}
shift
if [ "${1:-}" = --from-build ]; then
    cargo=("${@:2}")
else
    cargo=(cargo build --locked --release --package={dm-master,dm-worker,dmctl,dm-chaos} "$@")
fi

flags="${RUSTFLAGS:-} -C target-feature=+crt-static"
# GNU ld warns that static lookups of hosts and users need shared libraries. proto/process/src/nss.c ensures that they do not.
[[ $target != aarch64-* ]] || flags+=' -A linker-messages'

# With --target, the flags do not apply to procedural macros, which cannot be linked statically.
RUSTFLAGS=$flags "${cargo[@]}" --target "$target" --message-format json-render-diagnostics \
    | jq -r '.executable // "" | select(endswith("/dmctl")) | rtrimstr("/dmctl")'
