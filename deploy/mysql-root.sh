#!/bin/sh
# Creates the chroot with a MySQL server; see server-root.sh.
exec "$(dirname "$0")/server-root.sh" mysql
