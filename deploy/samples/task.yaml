# A task: which tables of which sources go to which target.
# `dmctl check-task FILE` checks it and changes nothing; `dmctl start-task FILE` starts it.

# The name must be unique in the cluster. The checkpoint on the target is stored under it.
name: shop

# all: copy the tables, then follow the binlog. full: only copy. incremental: only follow the binlog.
task-mode: all

# `dmctl check-task` prints the privileges that the account lacks; docs/reference/privileges.md lists them all.
target-database:
  host: "127.0.0.1"
  port: 4000
  user: "dm"
  # Plaintext, or the output of `dmctl encrypt`.
  password: ""

# One entry per source. The rules below apply only if an entry names them.
mysql-instances:
  - source-id: "mysql-replica-01"
    block-allow-list: shop
    #route-rules: [rename]
    #filter-rules: [keep-history]
    #expression-filters: [no-test-orders]
    #loader-config-name: gentle
    #syncer-config-name: wide
    #validator-config-name: compare

# Which tables are replicated.
block-allow-list:
  shop:
    do-dbs: ["shop"]
    #ignore-tables: [{db-name: "shop", tbl-name: "tmp_*"}]

# Renames databases and tables on the target.
#routes:
  #rename: {schema-pattern: "shop", target-schema: "shop_copy"}

# Events that are skipped.
#filters:
  #keep-history: {schema-pattern: "shop", events: ["truncate table", "drop table"], action: Ignore}

# Rows that are skipped.
#expression-filter:
  #no-test-orders: {schema: "shop", table: "orders", insert-value-expr: "customer = 0"}

# The load: concurrent connections to the target, and a throttle that `dmctl limit-load` changes at run time.
#loaders:
  #gentle: {pool-size: 4, max-bytes-per-second: "20MiB"}

# Replication: concurrent connections to the target.
#syncers:
  #wide: {worker-count: 32}

# Compares each changed row between source and target.
#validators:
  #compare: {mode: full}
