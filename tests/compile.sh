#!/bin/bash
# Cargo's wrapper for the workspace's crates in `tests/run.sh --optimise`. The arguments are a rustc command line.
#
# Clippy is the compiler with more lints, so one pass both checks and builds a crate.
set -eu
options=(--deny warnings)
for argument; do
    # Optimising a test program takes longer than running it. Cargo's profiles cannot distinguish it from its library.
    [ "$argument" != --test ] || options+=(--codegen opt-level=0)
done
exec clippy-driver "$@" "${options[@]}"
