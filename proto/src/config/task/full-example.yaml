# Every key of a task file, with a non-default value where possible. Tests iterate over these keys.
name: "full"
task-mode: "incremental"
shard-mode: "optimistic"
is-sharding: true
strict-optimistic-shard-mode: true
ignore-checking-items: ["version", "free_space"]
meta-schema: "notes"
enable-heartbeat: true
heartbeat-update-interval: 2
heartbeat-report-interval: 20
timezone: "+02:00"
case-sensitive: true
collation_compatible: "loose"
target-database:
  host: "target"
  port: 4000
  user: "0123"
  password: "******"
  credential: ""
  enable-cleartext-plugin: false
  compress: false
  max-allowed-packet: 1000
  session: { FOREIGN_KEY_CHECKS: "0", sql_mode: "ANSI_QUOTES" }
mysql-instances:
  - source-id: "one"
    meta: { binlog-name: "b.000007", binlog-pos: 4711, binlog-gtid: "0-1-2" }
    filter-rules: ["keep", "no-drops", "only-rows"]
    route-rules: ["whole-schema", "shards"]
    expression-filters: ["even", "old", "gone"]
    column-mapping-rules: []
    block-allow-list: "tables"
    mydumper-config-name: "reads"
    loader-config-name: "writes"
    syncer-config-name: "follows"
    validator-config-name: "compares"
  - source-id: "0002"
    meta: { binlog-gtid: "0-1-3", restored: false }
    black-white-list: "schemas"
    mydumper: { threads: 8, chunk-filesize: "32", statement-size: 500000 }
    mydumper-thread: 3
    loader: { pool-size: 9, dir: "./elsewhere" }
    loader-thread: 5
    syncer: { worker-count: 10, batch: 50 }
    syncer-thread: 7
online-ddl: true
shadow-table-rules: ["^_(.+)_(?:new|gho|ours)$"]
trash-table-rules: ["^_(.+)_(?:ghc|del|old|theirs)$"]
online-ddl-scheme: "gh-ost"
routes:
  whole-schema: { schema-pattern: "zoo", target-schema: "zoo_copy" }
  shards:
    schema-pattern: "shop_*"
    table-pattern: "orders_*"
    target-schema: "shop"
    target-table: "orders"
    extract-table: { table-regexp: "orders_(.*)", target-column: "c_table" }
    extract-schema: { schema-regexp: "shop_(.*)", target-column: "c_schema" }
    extract-source: { source-regexp: "(.*)", target-column: "c_source" }
filters:
  keep: { schema-pattern: "zoo", events: ["drop database"], action: "Ignore" }
  no-drops: { schema-pattern: "shop_*", table-pattern: "orders_*", events: ["drop table"], sql-pattern: ["^DROP"], action: "Ignore" }
  only-rows: { schema-pattern: "shop_*", table-pattern: "notes", events: ["insert"], action: "Do" }
expression-filter:
  even: { schema: "zoo", table: "lions", insert-value-expr: "id % 2 = 0" }
  old: { schema: "zoo", table: "tigers", update-old-value-expr: "id = 1", update-new-value-expr: "id = 2" }
  gone: { schema: "zoo", table: "bears", delete-value-expr: "id = 3" }
block-allow-list:
  tables:
    do-dbs: ["zoo", "shop_*"]
    ignore-dbs: ["mine"]
    do-tables: [{ db-name: "zoo", tbl-name: "*" }, { db-name: "shop_*", tbl-name: "*" }]
    ignore-tables: [{ db-name: "zoo", tbl-name: "keepers" }]
  schemas: { do-dbs: ["0001"] }
black-white-list:
  former: { do-dbs: ["x"] }
column-mappings: {}
mydumpers:
  reads:
    mydumper-path: "./bin/mydumper"
    threads: 2
    chunk-filesize: "16"
    statement-size: 100000
    rows: 1000
    where: ""
    skip-tz-utc: false
    extra-args: "--consistency none"
loaders:
  writes:
    pool-size: 6
    dir: "./data"
    sorting-dir-physical: "./sorted"
    import-mode: "logical"
    on-duplicate: "replace"
    on-duplicate-logical: "replace"
    on-duplicate-physical: "manual"
    checksum-physical: "off"
    analyze: "optional"
    disk-quota-physical: "1G"
    range-concurrency: 3
    compress-kv-pairs: "gzip"
    pd-addr: "pd:2379"
    max-rows-per-second: 1000
    max-bytes-per-second: "1m"
    max-target-latency: "50ms"
    max-history-length: 100000
    no-target-binlog: false
    max-source-threads-running: 25
    max-replica-lag: "10s"
    target-replicas: ["127.0.0.1:3307"]
syncers:
  follows:
    meta-file: "x"
    worker-count: 4
    batch: 30
    queue-size: 2048
    checkpoint-flush-interval: 10
    compact: true
    multiple-rows: true
    max-retry: 3
    auto-fix-gtid: true
    enable-gtid: true
    disable-detect: true
    strict: true
    safe-mode: true
    safe-mode-duration: "60s"
    enable-ansi-quotes: true
objects: [views, routines, triggers, events, accounts]
definers: {"root@localhost": "admin@%"}
exclude-objects: [shop.old_report]
diff:
  after-load: false
  auto-repair: false
  background: 5%
  interval: 24h
  connections: 8
  method: checksum
validators:
  compares:
    mode: "full"
    worker-count: 2
    validate-interval: "5s"
    check-interval: "6s"
    row-error-delay: "2m"
    meta-flush-interval: "7s"
    batch-query-size: 50
    max-pending-row-size: "32m"
    max-pending-row-count: 1000
clean-dump-file: false
ansi-quotes: true
remove-meta: true
experimental: { async-checkpoint-flush: true }
