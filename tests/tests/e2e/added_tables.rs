//! Tests adding tables to an existing task. They are either loaded, or rejected before anything changes, with
//! a workaround that works as written.
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, wait_until};
use mysql_async::prelude::Queryable as _;

const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) async fn wait_for_row_count(target: &Database, table: &str, rows: u32) -> Result<()> {
    wait_until(TIMEOUT, &format!("{rows} rows in {table}"), async || {
        let mut conn = target.conn().await?;
        let count = conn.query_first::<u32, _>(format!("SELECT COUNT(*) FROM {table}")).await;
        conn.disconnect().await?;
        Ok(count.is_ok_and(|count| count == Some(rows)))
    })
    .await
}

#[tokio::test]
async fn an_added_database_is_loaded_or_needs_a_separate_task() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MySql, DatabaseOptions::default()),
        Database::start_target(Flavor::MySql, DatabaseOptions::default()),
    )?;
    for db in ["shop", "crm", "blog"] {
        let table = format!("CREATE TABLE {db}.t (id INT PRIMARY KEY)");
        source
            .run(&[&format!("CREATE DATABASE {db}"), &table, &format!("INSERT INTO {db}.t VALUES (1), (2)")])
            .await?;
    }
    let cluster = Cluster::start(1, 1).await?;
    cluster.create_source(&SourceFile::new("s", &source)).await?;
    let first = TaskFile::new("first", "s", &target, &["shop"]);
    cluster.start_task(&first).await?;
    wait_for_row_count(&target, "shop.t", 2).await?;

    cluster.wait_subtask(TIMEOUT, ("first", "s"), ("Running", "Sync")).await?;

    // An incremental task cannot load the added tables.
    let both = TaskFile::new("first", "s", &target, &["shop", "crm"]);
    let both = TaskFile { mode: "incremental".to_owned(), ..both }.yaml();
    let both = cluster.write("both.yaml", &both)?.display().to_string();
    cluster.dmctl(&["stop-task", "first"]).await?.success()?;
    for command in ["check-task", "start-task"] {
        let rejected = cluster.dmctl(&[command, &both]).await?;
        for fragment in ["\"result\": false", "code=51041", "`crm`.`t`", "in a separate task"] {
            ensure!(
                rejected.stdout.contains(fragment),
                "the output of {command} lacks {fragment}: {rejected:?}"
            );
        }
    }
    ensure!(cluster.subtask("first", "s").await?.is_none(), "the rejected task was created");

    // Follow the workaround.
    cluster.start_task(&first).await?;
    let output = cluster.dmctl(&["check-task", &both]).await?.stdout;
    let list =
        output.split_once("`do-tables: [").and_then(|(_, rest)| rest.split_once("]`")).context("no list")?.0;
    let separate = TaskFile::new("second", "s", &target, &[]).yaml();
    let (head, _) = separate.split_once("block-allow-list:\n").context("no list in the task file")?;
    let separate = format!("{head}block-allow-list:\n  ours:\n    do-tables: [{list}]\n");
    let separate = cluster.write("own.yaml", &separate)?.display().to_string();
    cluster.dmctl(&["start-task", &separate]).await?.success()?;
    wait_for_row_count(&target, "crm.t", 2).await?;
    source.run(&["INSERT INTO crm.t VALUES (3)", "INSERT INTO shop.t VALUES (3)"]).await?;
    wait_for_row_count(&target, "crm.t", 3).await?;
    wait_for_row_count(&target, "shop.t", 3).await?;

    cluster.dmctl(&["stop-task", "first"]).await?.success()?;
    source.run(&["INSERT INTO blog.t VALUES (3)", "INSERT INTO shop.t VALUES (4)"]).await?;
    cluster.start_task(&TaskFile::new("first", "s", &target, &["shop", "blog"])).await?;
    wait_for_row_count(&target, "shop.t", 4).await?;
    source.run(&["INSERT INTO blog.t VALUES (4)"]).await?;
    wait_for_row_count(&target, "blog.t", 4).await
}
