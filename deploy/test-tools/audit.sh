#!/bin/sh
# Checks the dependencies against RustSec's security advisories, which it downloads from GitHub.
# The lints check only what needs no network, because a new advisory must not fail an unrelated commit.
set -eu
cd "$(dirname "$0")/../.."

./deploy/test-tools/conda-install.sh cargo-deny
exec "${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/conda/cargo-deny/bin/cargo-deny" --locked check --config .config/deny.toml advisories
