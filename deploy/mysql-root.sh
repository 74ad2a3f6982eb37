#!/bin/sh
# Makes the root that holds a MySQL server; see server-root.sh.
exec "$(dirname "$0")/server-root.sh" mysql
