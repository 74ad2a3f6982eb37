//! A running task that tests make fail.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Server, TaskFile, wait_until,
    wait_until_value,
};
use serde_json::Value as Json;

pub(super) const TASK: &str = "shop";
pub(super) const SOURCE: &str = "s1";
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a task that replicates the database `shop` with the tables of `setup`. A MySQL 5.7 source uses no GTIDs.
pub(super) async fn start(
    [source, target]: [Server; 2],
    setup: &[&str],
    configure: impl FnOnce(&mut TaskFile),
) -> Result<Fixture> {
    let gtid = source != Server::MySql57;
    let mut options =
        FixtureOptions::new(ClusterOptions { masters: 1, workers: 1, ..ClusterOptions::default() });
    options.source = (source, DatabaseOptions { gtid, ..DatabaseOptions::default() });
    options.cluster.master_args.push("--openapi".to_owned());
    options.target.0 = target;
    let f = Fixture::start_with(options).await?;
    f.source.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"]).await?;
    commit(&f.source, setup).await?;
    let (mut source, mut task) = (f.source_file(SOURCE), f.task_file(TASK, SOURCE, &["shop"]));
    source.gtid = gtid;
    configure(&mut task);
    f.cluster.create_source(&source).await?;
    f.cluster.start_task(&task).await?;
    f.wait_synced(TIMEOUT, TASK, SOURCE).await?;
    Ok(f)
}

/// Runs the statements in the database `shop`, without autocommit.
pub(super) async fn commit(server: &Database, statements: &[&str]) -> Result<()> {
    server.run(&[&["USE shop", "SET NAMES utf8mb4, autocommit = 0"], statements, &["COMMIT"]].concat()).await
}

/// Commits both transactions, and returns the failed transaction as `binlog show` prints it.
pub(super) async fn provoke(f: &Fixture, on_target: &[&str], on_source: &[&str]) -> Result<Json> {
    commit(&f.target, on_target).await?;
    commit(&f.source, on_source).await?;
    wait_until_value(TIMEOUT, "a failed transaction", async || {
        let status = f.cluster.subtask(TASK, SOURCE).await?.unwrap_or_default();
        let shown = f.cluster.dmctl(&["binlog", "show", TASK]).await?.success()?;
        ensure!(status["stage"] == "Paused" && shown["transactions"][0].is_object(), "{status}");
        Ok(Some(shown["transactions"][0].clone()))
    })
    .await
}

/// Returns the row counts as `TABLE INSERTED/UPDATED/DELETED`.
pub(super) fn counts(failed: &Json) -> Vec<String> {
    let tables = failed["tables"].as_array().into_iter().flatten();
    tables
        .map(|t| {
            format!("{} {}/{}/{}", t["table"], t["inserted"], t["updated"], t["deleted"]).replace('"', "")
        })
        .collect()
}

/// Returns the human-readable output of a command.
pub(super) async fn view(f: &Fixture, args: &[&str]) -> Result<String> {
    Ok(f.cluster.dmctl(&[&["--output", "table"], args].concat()).await?.stdout)
}

/// Runs the command `dmctl binlog VERB` that `query-status` prints, waits until the task has caught up, and returns
/// the response.
pub(super) async fn run_remedy(f: &Fixture, verb: &str) -> Result<String> {
    let status = view(f, &["query-status", TASK]).await?;
    let line = status.lines().find(|line| line.trim().starts_with(&format!("$ dmctl binlog {verb} ")));
    let words = line.and_then(shlex::split).with_context(|| format!("no command for {verb} in {status}"))?;
    let response = f.cluster.dmctl(&words[2..]).await?.success()?;
    wait_resolved(f).await?;
    Ok(response.to_string())
}

pub(super) async fn has_operators(f: &Fixture) -> Result<bool> {
    Ok(f.cluster.dmctl(&["binlog", "list", TASK]).await?.success()?["sources"][0]["msg"] != "[]")
}

pub(super) async fn wait_resolved(f: &Fixture) -> Result<()> {
    wait_until(TIMEOUT, "the operator to be consumed", async || {
        ensure!(!has_operators(f).await?, "{:?}", f.cluster.subtask(TASK, SOURCE).await?);
        Ok(true)
    })
    .await?;
    f.wait_synced(TIMEOUT, TASK, SOURCE).await
}

#[track_caller]
pub(super) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
}
