# A task that merges shards: the tables shop_*.orders_* of two sources go into the one table shop.orders.
# Their keys must not collide. task.yaml explains the keys that every task has.
name: orders
task-mode: all

# A DDL statement that runs on every shard is executed once on the target.
shard-mode: optimistic

target-database:
  host: "127.0.0.1"
  port: 4000
  user: "dm"
  password: ""

mysql-instances:
  - source-id: "mysql-replica-01"
    block-allow-list: shards
    route-rules: [databases, orders]
    filter-rules: [keep-merged]
  - source-id: "mysql-replica-02"
    block-allow-list: shards
    route-rules: [databases, orders]
    filter-rules: [keep-merged]

block-allow-list:
  shards:
    do-dbs: ["shop_*"]
    do-tables: [{db-name: "shop_*", tbl-name: "orders_*"}]

routes:
  databases: {schema-pattern: "shop_*", target-schema: "shop"}
  orders: {schema-pattern: "shop_*", table-pattern: "orders_*", target-schema: "shop", target-table: "orders"}

# When a shard is dropped or emptied, the merged table keeps its rows.
filters:
  keep-merged: {schema-pattern: "shop_*", events: ["drop database", "drop table", "truncate table"], action: Ignore}
