#!/bin/sh
# Installs schemathesis, which tests an HTTP API against its OpenAPI document, into the cache, and prints its path. Safe
# to run again, and concurrently. Needs python3-venv (deploy/install-deps.sh installs it).
exec "$(dirname "$0")/python-tool.sh" schemathesis
