//! A task on two small tables. The table `log` has no key, so a transaction that is applied twice shows.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Server, compare_databases,
    wait_until_value,
};
use serde_json::Value as Json;

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const TASK: &str = "shop";
pub(super) const SOURCE: &str = "s1";
pub(super) const TABLES: &str = "CREATE DATABASE shop CHARACTER SET latin1; CREATE TABLE shop.t (id INT PRIMARY KEY, v INT); \
                          CREATE TABLE shop.log (n INT); INSERT INTO shop.log VALUES (0)";

/// Starts the servers and a cluster, and creates the tables. `gtid` is `gtid_mode` or `gtid_strict_mode`.
pub(super) async fn prepare(source: Server, gtid: bool) -> Result<Fixture> {
    let cluster = ClusterOptions {
        masters: 1,
        workers: 1,
        master_args: vec!["--openapi".to_owned()],
        ..ClusterOptions::default()
    };
    let source = (source, DatabaseOptions { gtid, ..DatabaseOptions::default() });
    let f = Box::pin(Fixture::start_with(FixtureOptions { source, ..FixtureOptions::new(cluster) })).await?;
    run(&f.source, TABLES).await?;
    Ok(f)
}

/// Starts the task on the existing source, and waits until it is synced.
pub(super) async fn replicate(f: &Fixture) -> Result<()> {
    f.start_task(TASK, SOURCE, &["shop"]).await?;
    assert_equal_when_synced(f).await
}

/// Runs statements that are separated by semicolons in a new session.
pub(super) async fn run(server: &Database, sql: &str) -> Result<()> {
    server.run(&sql.split(';').collect::<Vec<_>>()).await
}

pub(super) async fn dmctl(f: &Fixture, args: &[&str]) -> Result<Json> {
    f.cluster.dmctl(args).await?.success()
}

pub(super) async fn pause(f: &Fixture) -> Result<()> {
    dmctl(f, &["pause-task", TASK]).await?;
    wait_for_status(f, "the pause", |status| status["stage"] == "Paused").await.map(drop)
}

/// Returns the first status of the subtask that satisfies `condition`.
pub(super) async fn wait_for_status(
    f: &Fixture,
    what: &str,
    condition: impl Fn(&Json) -> bool,
) -> Result<Json> {
    let found = wait_until_value(TIMEOUT, what, async || {
        let status = f.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        ensure!(condition(&status), "{status}");
        Ok(Some(status))
    });
    f.cluster.attach_logs(found.await)
}

/// Returns whether a list of errors or findings has `code`.
pub(super) fn has_code(list: &Json, code: u32) -> bool {
    list.as_array().into_iter().flatten().any(|error| error["ErrCode"] == code)
}

/// Compares the tables as soon as the task reports `synced`.
pub(super) async fn assert_equal_when_synced(f: &Fixture) -> Result<()> {
    let status = wait_for_status(f, "`synced`", |status| status["sync"]["synced"] == true).await?;
    let diff = compare_databases(&f.source, &f.target, &["shop"]).await?;
    ensure!(diff.is_equal(), "{diff}\n{status}");
    Ok(())
}

/// Damages a row on the target, and checks that a diff repairs it.
pub(super) async fn assert_diff_repairs(f: &Fixture) -> Result<()> {
    run(&f.target, "UPDATE shop.t SET v = -1 ORDER BY id LIMIT 1").await?;
    let output = f.cluster.dmctl(&["diff", TASK, "--repair", "--yes"]).await?;
    ensure!(output.code == 0, "{}{}", output.stdout, output.stderr);
    assert_equal_when_synced(f).await
}

/// Waits until the validation has compared `inserts` inserted rows, and has found `errors` differences.
pub(super) async fn wait_validated(f: &Fixture, inserts: u32, errors: u32) -> Result<()> {
    let is_done = |status: &Json| {
        let validation = &status["validation"];
        validation["processedRowsStatus"] == format!("insert/update/delete: {inserts}/0/0")
            && validation["pendingRowsStatus"] == "insert/update/delete: 0/0/0"
            && validation["errorRowsStatus"] == format!("new/ignored/resolved: {errors}/0/0")
    };
    wait_for_status(f, "the validation", is_done).await.map(drop)
}
