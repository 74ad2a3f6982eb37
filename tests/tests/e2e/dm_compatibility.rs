//! Tests configuration files that were written for DM, and the output that DM users' scripts and dashboards
//! parse.
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, wait_until, wait_until_value,
};
use mysql_async::{Row, prelude::Queryable as _};
use serde_json::json;

use crate::added_tables::wait_for_row_count;

const TIMEOUT: Duration = Duration::from_secs(90);
const SHOP: [&str; 2] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY, name VARCHAR(9) CHARACTER SET latin1)",
];

/// Returns a new source that has the table `shop.t`, an empty target and a cluster.
async fn start_servers(flavor: Flavor, options: DatabaseOptions) -> Result<(Database, Database, Cluster)> {
    let (source, target) = tokio::try_join!(
        Database::start(flavor, options),
        Database::start_target(flavor, DatabaseOptions::default())
    )?;
    source.run(&SHOP).await?;
    Ok((source, target, Cluster::start(1, 1).await?))
}

#[tokio::test]
async fn start_time_overrides_an_invalid_or_empty_meta() -> Result<()> {
    let (source, target, cluster) = start_servers(Flavor::MariaDb, DatabaseOptions::default()).await?;
    target.run(&SHOP).await?;
    cluster.create_source(&SourceFile::new("s", &source)).await?;
    let now = async || source.value::<String>("SELECT CAST(NOW() AS CHAR)").await;
    for (id, meta) in (1..).zip(["meta: {binlog-name: gone.000001, binlog-pos: 4}", "meta: {}", "meta:"]) {
        let before = now().await?;
        let time = wait_until_value(TIMEOUT, "the next second", async || {
            Ok(Some(now().await?).filter(|now| *now > before))
        })
        .await?;
        source.run(&[&format!("INSERT INTO shop.t (id) VALUES ({id})")]).await?;
        let mut task = TaskFile::new("t", "s", &target, &["shop"]);
        (task.mode, task.instance) = ("incremental".to_owned(), vec![meta.to_owned()]);
        let file = cluster.write("t.yaml", &task.yaml())?.display().to_string();
        cluster.dmctl(&["start-task", &file, "--start-time", &time]).await?.success()?;
        wait_for_row_count(&target, "shop.t", id).await?;
        cluster.dmctl(&["stop-task", "t"]).await?.success()?;
    }
    Ok(())
}

async fn skip_at_the_reported_position(flavor: Flavor) -> Result<()> {
    let (source, target, cluster) = start_servers(flavor, DatabaseOptions::default()).await?;
    cluster.create_source(&SourceFile::new("s", &source)).await?;
    cluster.start_task(&TaskFile::new("t", "s", &target, &["shop"])).await?;
    cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Running", "Sync")).await?;
    target.run(&["INSERT INTO shop.t VALUES (1, 'a'), (2, 'a')"]).await?;
    source.run(&["ALTER TABLE shop.t ADD UNIQUE (name)", "INSERT INTO shop.t VALUES (3, 'b')"]).await?;
    let stopped = cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Paused", "Sync")).await?;
    let error = stopped["result"]["errors"][0].to_string();
    ensure!(error.matches("startLocation").count() == 1 && error.contains("Error 1062 (23000)"), "{error}");
    let position = error.split_once("startLocation: [position: (").and_then(|(_, rest)| rest.split_once(')'));
    let (file, pos) = position.and_then(|(position, _)| position.split_once(", ")).context("no position")?;
    let mut conn = source.conn().await?;
    let event: Option<Row> =
        conn.query_first(format!("SHOW BINLOG EVENTS IN '{file}' FROM {pos} LIMIT 1")).await?;
    conn.disconnect().await?;
    let text: String = event.and_then(|event| event.get("Info")).context("no event")?;
    ensure!(text.contains("ADD UNIQUE"), "the event at {pos} is {text}");
    cluster.dmctl(&["binlog", "skip", "t", "-b", &format!("{file}:{pos}")]).await?.success()?;
    wait_for_row_count(&target, "shop.t", 3).await?;
    Ok(())
}

#[tokio::test]
async fn the_position_in_an_error_identifies_the_statement_and_works_with_binlog_skip() -> Result<()> {
    skip_at_the_reported_position(Flavor::MariaDb).await
}

#[tokio::test]
async fn statuses_and_metrics_contain_what_scripts_expect() -> Result<()> {
    let by_position = DatabaseOptions { gtid: false, ..DatabaseOptions::default() };
    let (source, target, mut cluster) = start_servers(Flavor::MariaDb, by_position).await?;
    cluster.create_source(&SourceFile { gtid: false, ..SourceFile::new("s", &source) }).await?;
    assert_eq!(cluster.dmctl(&["query-status"]).await?.success()?["tasks"], json!([]));
    cluster.start_task(&TaskFile::new("t", "s", &target, &["shop"])).await?;
    cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Running", "Sync")).await?;
    let status = cluster.subtask("t", "s").await?.context("no status")?;
    assert_eq!(status["sync"]["masterBinlogGtid"], source.value::<String>("SELECT @@gtid_binlog_pos").await?);

    let worker = cluster.bound_worker("s").await?.context("no worker")?;
    for (command, state) in [("pause-task", 3.0), ("resume-task", 2.0)] {
        cluster.dmctl(&[command, "t"]).await?.success()?;
        assert_eq!(
            cluster.member(&worker)?.metric("dm_worker_task_state", "task=\"t\"").await?,
            state,
            "{command}"
        );
    }
    for member in [&worker, &cluster.leader().await?] {
        for name in ["process_resident_memory_bytes", "process_open_fds", "process_start_time_seconds"] {
            ensure!(cluster.member(member)?.metric(name, "").await? > 0.0, "{member} has no {name}");
        }
    }

    for (command, expected) in [(["stop", "t"], "is not enabled"), (["status", "nobody"], "nobody")] {
        let response = cluster.dmctl(&["validation", command[0], command[1]]).await?.json()?;
        ensure!(response["result"] == false && response["msg"].to_string().contains(expected), "{response}");
    }
    cluster.dmctl(&["validation", "start", "t"]).await?.success()?;
    cluster.kill9(&worker)?;
    wait_until(TIMEOUT, "the validation's status names the dead worker's source", async || {
        let response = cluster.dmctl(&["validation", "status", "t"]).await?.json()?;
        Ok(response["result"] == false
            && response["msg"].to_string().contains("s relevant worker-client not found"))
    })
    .await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn dm_settings_keep_their_meaning() -> Result<()> {
        let (source, target, cluster) = start_servers(Flavor::MySql, DatabaseOptions::default()).await?;
        let uuid = source.value::<String>("SELECT @@server_uuid").await?;
        let mut file = SourceFile::new("s", &source);
        file.extra = vec!["enable-relay: true".to_owned(), format!("relay-binlog-gtid: '{uuid}:0'")];
        cluster.create_source(&file).await?;
        source.run(&["INSERT INTO shop.t VALUES (1, 'café'), (2, 'thé')"]).await?;
        let mut task = TaskFile::new("t", "s", &target, &["shop", "not_yet"]);
        task.instance = ["filter-rules: [keep]", "expression-filters: [coffee]"].map(String::from).into();
        task.extra = [
            "collation_compatible: strict",
            "filters: {keep: {schema-pattern: shop, table-pattern: t, events: ['Truncate Table', DELETE, drop_table], action: Ignore}}",
            "expression-filter: {coffee: {schema: shop, table: t, insert-value-expr: \"name = 'café'\"}}",
        ]
        .map(String::from)
        .into();
        cluster.start_task(&task).await?;
        cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Running", "Sync")).await?;
        source
            .run(&[
                "INSERT INTO shop.t VALUES (3, 'café'), (4, 'crème')",
                "DELETE FROM shop.t WHERE id = 2",
                "TRUNCATE TABLE shop.t",
                "DROP TABLE shop.t",
                "CREATE DATABASE not_yet COLLATE utf8mb4_unicode_ci",
                "CREATE TABLE not_yet.t (name VARCHAR(9) PRIMARY KEY)",
                "INSERT INTO not_yet.t VALUES ('a')",
            ])
            .await?;
        wait_for_row_count(&target, "not_yet.t", 1).await?;
        assert_eq!(
            target.value::<String>("SELECT GROUP_CONCAT(name ORDER BY id) FROM shop.t").await?,
            "thé,crème"
        );
        assert_eq!(
            target.value::<String>("SELECT COLLATION(name) FROM not_yet.t").await?,
            "utf8mb4_unicode_ci"
        );
        wait_until(TIMEOUT, "the relay log has the source's binlog", async || {
            let status = cluster.dmctl(&["query-status", "-s", "s"]).await?.success()?;
            Ok(status["sources"][0]["sourceStatus"]["relayStatus"]["relayCatchUpMaster"] == true)
        })
        .await
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn skip_at_the_reported_position_on_mysql() -> Result<()> {
        skip_at_the_reported_position(Flavor::MySql).await
    }
}
