# Every key of `transform`.
name: "better"
task-mode: "all"
target-database: { host: "target", port: 4000, user: "dm" }
mysql-instances:
  - source-id: "one"
  - source-id: "two"
transform:
  charset: "utf8mb4"
  collation: "utf8mb4_bin"
  latin1: "convert"
  reversed: false
  tables:
    - schema: "shop"
      table: "orders"
      alter: ["MODIFY id BIGINT NOT NULL"]
      where: "tenant_id = 7"
    - schema: "shop"
      table: "customer"
      source-id: "two"
      exclude-columns: ["card"]
      latin1: { password: "utf8", security: "convert" }
