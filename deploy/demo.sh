#!/usr/bin/env bash
# Migrates a sample database between two MariaDB servers with a real cluster, kills the leader and then the worker,
# verifies every row and switches the application to the target. Prints OK, or exits with code 1.
#   --rows N load about N rows instead of 200,000
#   --keep   leave everything running, even after a failure, until Ctrl-C; prints how to connect
exec "$(dirname "$0")/chaos.sh" demo "$@"
