//! More tables for a task that has run: loaded, or refused before anything changes with a way that works as it is written.
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, wait_until};
use mysql_async::prelude::Queryable as _;

const LONG: Duration = Duration::from_secs(90);

pub async fn has(target: &Database, table: &str, rows: u32) -> Result<()> {
    wait_until(LONG, &format!("{rows} rows in {table}"), async || {
        let mut conn = target.conn().await?;
        let there = conn.query_first::<u32, _>(format!("SELECT COUNT(*) FROM {table}")).await;
        conn.disconnect().await?;
        Ok(there.is_ok_and(|there| there == Some(rows)))
    })
    .await
}

#[tokio::test]
async fn an_added_database_is_loaded_or_gets_a_task_of_its_own() -> Result<()> {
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
    has(&target, "shop.t", 2).await?;

    cluster.wait_subtask(LONG, ("first", "s"), ("Running", "Sync")).await?;

    // A task that only follows the binlog loads nothing.
    let both = TaskFile::new("first", "s", &target, &["shop", "crm"]);
    let both = TaskFile { mode: "incremental".to_owned(), ..both }.yaml();
    let both = cluster.write("both.yaml", &both)?.display().to_string();
    cluster.dmctl(&["stop-task", "first"]).await?.success()?;
    for command in ["check-task", "start-task"] {
        let refused = cluster.dmctl(&[command, &both]).await?;
        for word in ["\"result\": false", "code=51041", "`crm`.`t`", "a task of their own"] {
            ensure!(refused.stdout.contains(word), "no {word} in the answer of {command}: {refused:?}");
        }
    }
    ensure!(cluster.subtask("first", "s").await?.is_none(), "the task is there all the same");

    // As it is advised.
    cluster.start_task(&first).await?;
    let said = cluster.dmctl(&["check-task", &both]).await?.stdout;
    let list =
        said.split_once("`do-tables: [").and_then(|(_, rest)| rest.split_once("]`")).context("no list")?.0;
    let own = TaskFile::new("second", "s", &target, &[]).yaml();
    let (head, _) = own.split_once("block-allow-list:\n").context("no list in the task file")?;
    let own = format!("{head}block-allow-list:\n  ours:\n    do-tables: [{list}]\n");
    let own = cluster.write("own.yaml", &own)?.display().to_string();
    cluster.dmctl(&["start-task", &own]).await?.success()?;
    has(&target, "crm.t", 2).await?;
    source.run(&["INSERT INTO crm.t VALUES (3)", "INSERT INTO shop.t VALUES (3)"]).await?;
    has(&target, "crm.t", 3).await?;
    has(&target, "shop.t", 3).await?;

    cluster.dmctl(&["stop-task", "first"]).await?.success()?;
    source.run(&["INSERT INTO blog.t VALUES (3)", "INSERT INTO shop.t VALUES (4)"]).await?;
    cluster.start_task(&TaskFile::new("first", "s", &target, &["shop", "blog"])).await?;
    has(&target, "shop.t", 4).await?;
    source.run(&["INSERT INTO blog.t VALUES (4)"]).await?;
    has(&target, "blog.t", 4).await
}
