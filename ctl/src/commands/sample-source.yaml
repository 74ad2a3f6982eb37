# A source: a MySQL or MariaDB server whose binlog is followed. `dmctl operate-source create FILE` makes it.

# Name of the source in the cluster, at most 32 characters.
source-id: "mysql-replica-01"

# Positions are GTID sets (needs gtid_mode=ON, or MariaDB); else file and offset.
enable-gtid: true

# How the workers connect. The account needs SELECT, RELOAD, REPLICATION SLAVE and REPLICATION CLIENT.
from:
  host: "127.0.0.1"
  port: 3306
  user: "dm"
  # In clear, or as `dmctl encrypt` gives it.
  password: ""
  # TLS to the server. dmctl reads the file and sends its content along.
  #security:
    #ssl-ca: "source-ca.pem"

# Keep the binlog on the worker's disk: for a source with many tasks, or one that removes its binlog early.
#enable-relay: true
#purge:
  # Remove files that no task needs after so many hours, and while fewer GiB than this are free.
  #expires: 72
  #remain-space: 15

# After an error that may pass, tasks try again for as long as it takes. With false they wait for `dmctl resume-task`.
checker:
  check-enable: true
