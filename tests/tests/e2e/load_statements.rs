//! Tests whether the load writes a large table with `INSERT` or with `LOAD DATA`.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TARGET_USER, TaskFile, compare_databases,
};
use mysql_async::prelude::Queryable as _;

/// By default, MariaDB holds the table's AUTO-INC lock for the whole `LOAD DATA` statement.
#[tokio::test(flavor = "multi_thread")]
async fn load_connections_do_not_wait_for_the_auto_inc_lock() -> Result<()> {
    let options = || DatabaseOptions::default().line("innodb-monitor-enable=lock_table_lock_waits");
    let server = || Database::start(Flavor::MariaDb, options());
    let (source, target, cluster) = tokio::try_join!(server(), server(), Cluster::start(1, 1))?;
    let table = "CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY, v INT) SELECT seq id, seq v FROM shop.seq_1_to_200000";
    source.run(&["CREATE DATABASE shop", table]).await?;
    cluster.create_source(&SourceFile::new("s", &source)).await?;
    cluster.start_task(&TaskFile::new("t", "s", &target, &["shop"])).await?;
    cluster.wait_subtask(Duration::from_secs(180), ("t", "s"), ("Running", "Sync")).await?;
    let mut conn = target.conn().await?;
    let waits =
        "SELECT COUNT, ENABLED FROM information_schema.INNODB_METRICS WHERE NAME = 'lock_table_lock_waits'";
    let waits: Option<(u64, bool)> = conn.query_first(waits).await?;
    ensure!(waits == Some((0, true)), "waits for a table lock: {waits:?}");
    let diff = compare_databases(&source, &target, &["shop"]).await?;
    ensure!(diff.is_equal(), "{diff}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn wide_rows_use_insert_and_narrow_rows_use_load_data() -> Result<()> {
    let server = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
    let (source, target, cluster) = tokio::try_join!(server(), server(), Cluster::start(1, 1))?;
    let table = |name, bytes| {
        format!(
            "CREATE TABLE shop.{name} (id INT PRIMARY KEY, v TEXT) SELECT seq id, REPEAT('x', {bytes}) v FROM shop.seq_1_to_4000"
        )
    };
    let analyze = "ANALYZE TABLE shop.wide, shop.narrow";
    source.run(&["CREATE DATABASE shop", &table("wide", 4000), &table("narrow", 100), analyze]).await?;
    // The load needs this optional privilege to keep the text of its statements out of the binlog.
    let optional = format!("GRANT BINLOG ADMIN ON *.* TO {TARGET_USER}");
    target.run(&[&optional, "SET GLOBAL log_output = 'TABLE', general_log = 1"]).await?;
    cluster.create_source(&SourceFile::new("s", &source)).await?;
    cluster.start_task(&TaskFile::new("t", "s", &target, &["shop"])).await?;
    cluster.wait_subtask(Duration::from_secs(180), ("t", "s"), ("Running", "Sync")).await?;
    let loads = |name| format!("MAX(argument LIKE '%INTO TABLE `shop`.`{name}`%')");
    let sql = format!("SELECT {}, {} FROM mysql.general_log", loads("wide"), loads("narrow"));
    let mut conn = target.conn().await?;
    conn.query_drop("SET GLOBAL general_log = 0").await?;
    let uses_load_data: Option<(bool, bool)> = conn.query_first(sql).await?;
    ensure!(uses_load_data == Some((false, true)), "{uses_load_data:?}");
    let events: Vec<mysql_async::Row> = conn.query("SHOW BINLOG EVENTS").await?;
    let has = |kind: &str| {
        let text = |event: &mysql_async::Row, column| event.get::<Vec<u8>, _>(column).unwrap_or_default();
        let is_of_wide =
            |event| String::from_utf8_lossy(&text(event, "Info")).replace('`', "").contains("shop.wide");
        events.iter().any(|event| text(event, "Event_type") == kind.as_bytes() && is_of_wide(event))
    };
    ensure!(
        has("Table_map") && !has("Annotate_rows"),
        "the target's binlog must contain the rows exactly once"
    );
    let diff = compare_databases(&source, &target, &["shop"]).await?;
    ensure!(diff.is_equal(), "{diff}");
    Ok(())
}
