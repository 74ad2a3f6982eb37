#!/bin/sh
# The manual of 0.4.0 names this path.
exec "$(dirname "$0")/test-tools/server-root.sh" "$@"
