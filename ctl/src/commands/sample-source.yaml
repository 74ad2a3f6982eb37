# A source is a MySQL or MariaDB server whose binlog is replicated. Create it with `dmctl operate-source create FILE`.

# Name of the source in the cluster, at most 32 characters.
source-id: "mysql-replica-01"

# Require GTIDs, with which tasks follow a failover of the source. MySQL needs gtid_mode=ON, and is then
# tracked by GTID even without this key.
enable-gtid: true

# The connection from the workers to the source. The account needs SELECT, RELOAD, REPLICATION SLAVE and REPLICATION CLIENT.
from:
  host: "127.0.0.1"
  port: 3306
  user: "dm"
  # Plaintext, or the output of `dmctl encrypt`.
  password: ""
  # TLS to the server. dmctl reads the file and sends its content to the masters.
  #security:
    #ssl-ca: "source-ca.pem"

# Copy the binlog to the disk of the worker. Useful if the source has many tasks or purges its binlog early.
#enable-relay: true
#purge:
  # Delete files that no task needs after this many hours, or while fewer than this many GiB are free.
  #expires: 72
  #remain-space: 15

# Retry indefinitely after a temporary error. With false, tasks wait for `dmctl resume-task`.
checker:
  check-enable: true
