name: orders
task-mode: all
is-sharding: false
shard-mode: pessimistic
ignore-checking-items: []
meta-schema: dm_meta
enable-heartbeat: false
heartbeat-update-interval: 1
heartbeat-report-interval: 10
timezone: ""
case-sensitive: false
target-database:
  host: 127.0.0.1
  port: PORT_OF_target
  user: dm
  password: MKxn0Qo3m3XOyjCnhEMtsUCm83EhGQDZ/T4=
  max-allowed-packet: null
  session: {}
  security: null
online-ddl-scheme: ""
routes:
  route-01:
    extract-table: null
    extract-schema: null
    extract-source: null
    schema-pattern: orders
    table-pattern: t_*
    target-schema: orders
    target-table: t
filters: {}
column-mappings: {}
black-white-list: {}
block-allow-list:
  balist-01:
    do-tables: []
    do-dbs:
    - orders
    ignore-tables: []
    ignore-dbs: []
mydumpers:
  dump-01:
    mydumper-path: ./bin/mydumper
    threads: 4
    chunk-filesize: "64"
    statement-size: 0
    rows: 0
    where: ""
    skip-tz-utc: true
    extra-args: ""
loaders:
  load-01:
    pool-size: 16
    dir: ./dumped_data
syncers:
  sync-01:
    meta-file: ""
    worker-count: 16
    batch: 100
    queue-size: 1024
    checkpoint-flush-interval: 30
    max-retry: 0
    enable-gtid: false
    disable-detect: false
    safe-mode: false
    enable-ansi-quotes: false
clean-dump-file: true
ansi-quotes: false
remove-meta: false
mysql-instances:
- source-id: mysql-01
  meta: null
  filter-rules: []
  column-mapping-rules: []
  route-rules:
  - route-01
  black-white-list: ""
  block-allow-list: balist-01
  mydumper-config-name: dump-01
  mydumper: null
  mydumper-thread: 0
  loader-config-name: load-01
  loader: null
  loader-thread: 0
  syncer-config-name: sync-01
  syncer: null
  syncer-thread: 0
- source-id: mariadb-02
  meta: null
  filter-rules: []
  column-mapping-rules: []
  route-rules:
  - route-01
  black-white-list: ""
  block-allow-list: balist-01
  mydumper-config-name: dump-01
  mydumper: null
  mydumper-thread: 0
  loader-config-name: load-01
  loader: null
  loader-thread: 0
  syncer-config-name: sync-01
  syncer: null
  syncer-thread: 0
