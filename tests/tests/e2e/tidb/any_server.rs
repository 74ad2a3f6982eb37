//! Tests load, sync, DDL, failover, shard merge and validation. The tests need only SQL access to the target.
use anyhow::{Result, ensure};
use dm_tests::{Workload, WorkloadOptions, wait_until};

use super::commands::{Migration, TIMEOUT, TargetCommands as _, with_each_target};

const TEXT_COLUMNS: &str = "k VARCHAR(20) CHARACTER SET latin1 NOT NULL, g VARCHAR(20) CHARACTER SET gbk, r TEXT CHARACTER SET cp1251, \
     w VARCHAR(20) CHARACTER SET utf16, u VARCHAR(20) CHARACTER SET utf8mb3, m VARCHAR(20), e ENUM('é', 'b') CHARACTER SET latin1";
const TEXT_VALUES: &str = "'你好', 'привет', 'wide 😀', 'Ä', 'it''s \\\\ ;😀', 'é'";
pub(super) const WORKLOAD_TABLES: [&str; 4] = ["accounts", "ledger", "items", "heap"];

pub(super) async fn start_workload(m: &Migration) -> Result<Workload> {
    let options = WorkloadOptions { schema: m.database().to_owned(), tps: 100, ..WorkloadOptions::default() };
    Workload::start(m.source.opts(), options).await
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_has_the_same_effect_as_on_the_source() -> Result<()> {
    with_each_target(async |m| {
        m.start_task_with("", "").await?;
        m.run_on_source(&["CREATE TABLE t (id INT PRIMARY KEY, a INT DEFAULT 1)"]).await?;
        let changes = [
            "ADD b INT DEFAULT 2, ADD c INT DEFAULT 3 AFTER b",
            "ADD KEY k (d), ADD d VARCHAR(9) DEFAULT 'é' FIRST",
            "RENAME COLUMN b TO e, ADD KEY (e)",
            "CHANGE a c INT DEFAULT 4, CHANGE c a INT DEFAULT 5",
            "ADD d INT DEFAULT 6, DROP d, DROP KEY k",
            "MODIFY c BIGINT AFTER d, ADD f INT UNIQUE, COMMENT 'a, b', ALGORITHM=COPY",
        ];
        for (id, change) in changes.iter().enumerate() {
            m.run_on_source(&[&format!("INSERT INTO t (id) VALUES ({id})"), &format!("ALTER TABLE t {change}"), "UPDATE t SET a = a + 10"]).await?;
            m.assert_tables_equal(&["t"]).await?;
        }
        m.run_on_source(&[
            "CREATE TABLE u LIKE t",
            "INSERT INTO u SELECT * FROM t",
            "TRUNCATE TABLE t",
            "INSERT INTO t (id) VALUES (9)",
            "RENAME TABLE t TO x, u TO t, x TO u",
            "CREATE TABLE gone (v INT)",
            "DROP TABLE gone",
        ])
        .await?;
        m.assert_tables_equal(&["t", "u"]).await?;
        let keys = "SELECT TABLE_NAME, INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = '~'";
        m.assert_same_rows(keys, keys).await?;
        m.assert_same_rows("SHOW TABLES FROM ~", "SHOW TABLES FROM ~").await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_are_merged_and_altered_one_after_the_other() -> Result<()> {
    with_each_target(async |m| {
        m.run_on_source(&[
            "CREATE TABLE s1 (id INT PRIMARY KEY, v VARCHAR(9), r VARCHAR(9) CHARACTER SET cp1251)",
            "CREATE TABLE s2 LIKE s1",
        ])
        .await?;
        let route =
            "routes: {r: {schema-pattern: ~, table-pattern: 's*', target-schema: ~, target-table: merged}}";
        m.start_task_with("route-rules: [r]", &format!("shard-mode: pessimistic\n{route}")).await?;
        let mut id = 0;
        for change in [
            "ADD n INT, ADD KEY n (n)",
            "MODIFY v VARCHAR(20)",
            "ADD l VARCHAR(9) CHARACTER SET latin1",
            "MODIFY r VARCHAR(20) CHARACTER SET cp1251",
            "DROP KEY n, DROP n",
        ] {
            for shard in ["s1", "s2"] {
                id += 1;
                let rows = [("s1", id), ("s2", -id)]
                    .map(|(to, id)| format!("INSERT INTO {to} (id, v, r) VALUES ({id}, 'é', 'я')"));
                m.run_on_source(&[&format!("ALTER TABLE {shard} {change}"), &rows[0], &rows[1]]).await?;
            }
            m.assert_same_rows("SELECT * FROM ~.s1 UNION ALL SELECT * FROM ~.s2", "SELECT * FROM ~.merged")
                .await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_finds_the_row_that_differs_and_no_other() -> Result<()> {
    with_each_target(async |m| {
        m.run_on_source(&[
            &format!("CREATE TABLE t ({TEXT_COLUMNS}, PRIMARY KEY (k))"),
            &format!("INSERT INTO t VALUES ('lost', {TEXT_VALUES})"),
        ])
        .await?;
        m.start_task_with(
            "validator-config-name: v",
            "validators: {v: {mode: full, row-error-delay: 2s, validate-interval: 1s}}",
        )
        .await?;
        m.query_target("DELETE FROM ~.t").await?;
        m.run_on_source(&[
            "UPDATE t SET m = 'changed'",
            &format!("INSERT INTO t VALUES ('café', {TEXT_VALUES})"),
        ])
        .await?;
        m.wait_for_status("\"processedRowsStatus\":\"insert/update/delete: 1/1/0").await?;
        m.wait_for_status("\"pendingRowsStatus\":\"insert/update/delete: 0/0/0").await?;
        let errors = m.cluster.dmctl(&["validation", "show-error", "t"]).await?.success()?["error"].take();
        ensure!(errors[0].to_string().contains("lost") && errors[1].is_null(), "{errors:#}");
        Ok(())
    })
    .await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn values_are_loaded_and_replicated() -> Result<()> {
        with_each_target(async |m| {
            let texts = async |table: &str, key: &str| {
                let rows = format!("INSERT INTO {table} (k, g, r, w, u, m, e) VALUES ('café €', {TEXT_VALUES}), ('thé', {TEXT_VALUES})");
                m.run_on_source(&[&format!("CREATE TABLE {table} ({TEXT_COLUMNS}{key})"), &rows]).await
            };
            texts("loaded", ", PRIMARY KEY (k), KEY (m)").await?;
            texts("keyless", "").await?;
     m.run_on_source(&["SET sql_generate_invisible_primary_key = ON", "CREATE TABLE hidden (v INT)", "INSERT INTO hidden VALUES (1)"]).await?;
            m.run_on_source(&[
                "CREATE TABLE types (id BIGINT UNSIGNED PRIMARY KEY, d DECIMAL(30,10), f DOUBLE, b BIT(9), x VARBINARY(9), y YEAR, \
                 t TIMESTAMP(6) NULL, z DATETIME, h TIME(3), s SET('a','b'), j JSON, twice DECIMAL(31,10) AS (d * 2))",
                "SET sql_mode = ''",
                "INSERT INTO types VALUES (18446744073709551615, -12345678901234567890.0123456789, 0.5, b'100000001', X'00FF275C', 2155, \
                 '2038-01-18 03:14:07.999999', '0000-00-00', '-838:59:58.5', 'a,b', '{\"a\": [1, \"é\", null]}', DEFAULT)",
            ])
            .await?;
            m.start_task_with("", "").await?;
            m.assert_tables_equal(&["loaded", "keyless", "types"]).await?;
            texts("followed", ", PRIMARY KEY (k)").await?;
            for table in ["loaded", "keyless", "followed"] {
                let update = format!("UPDATE {table} SET k = 'crème', g = '世界', r = 'мир' WHERE k = 'café €'");
                m.run_on_source(&[&update, &format!("DELETE FROM {table} WHERE k = 'thé'")]).await?;
            }
            m.run_on_source(&["SET sql_mode = ''", "INSERT INTO types (id, d, f, b, x, y, t, z, h, s, j) SELECT 0, d, f, b, x, y, t, z, h, s, j FROM types"]).await?;
            m.assert_tables_equal(&["loaded", "keyless", "followed", "types"]).await?;
            m.run_on_source(&["UPDATE hidden SET v = 2"]).await?;
     m.assert_same_rows("SELECT my_row_id, v FROM ~.hidden", "SELECT my_row_id, v FROM ~.hidden").await?;
            // Columns that are case-insensitive on the source are also case-insensitive on the target.
            let found = "SELECT k FROM ~.followed WHERE u = 'ä' AND m LIKE 'IT%'";
            m.assert_same_rows(found, found).await
        })
        .await
    }
}

mod heavy {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn killed_and_frozen_workers_neither_lose_nor_repeat_a_row() -> Result<()> {
        with_each_target(async |m| {
            let workload = start_workload(m).await?;
            let rows_arrive = async |m: &Migration| {
                let enough = format!("SELECT COUNT(*) > {} FROM ~.ledger", workload.committed());
                wait_until(TIMEOUT, "new rows on the target", async || {
                    Ok(m.query_target(&enough).await? == ["'1'"])
                })
                .await
            };
            m.start_task_with("", "").await?;
            rows_arrive(m).await?;
            m.kill_worker().await?;
            rows_arrive(m).await?;
            let frozen = m.bound_worker().await?;
            m.cluster.freeze(&frozen)?;
            m.wait_for_takeover_from(&frozen).await?;
            rows_arrive(m).await?;
            m.cluster.thaw(&frozen)?;
            rows_arrive(m).await?;
            workload.stop().await?;
            m.assert_tables_equal(&WORKLOAD_TABLES).await
        })
        .await
    }
}
