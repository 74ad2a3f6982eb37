#!/usr/bin/env bash
# Measures failover under write load, with release builds. Prints p50, p99 and the maximum for a killed or frozen
# leader, and for a killed, frozen or partitioned worker. Run it on an idle machine.
#   --kills N   faults of each kind (default 50)
#   --tps N     transactions per second on the source (default 600)
exec "$(dirname "$0")/chaos.sh" bench-failover "$@"
