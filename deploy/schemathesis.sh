#!/bin/sh
# Puts schemathesis, which tests an HTTP API by its OpenAPI document, into the cache; prints where its program is.
# Safe to run again, and several times at once. Needs python3-venv (deploy/install-deps.sh installs it).
exec "$(dirname "$0")/python-tool.sh" schemathesis
