//! Tests the `dmctl validation` commands.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, compare_databases, wait_until,
    wait_until_value,
};
use serde_json::Value as Json;

const SOURCE: &str = "source-01";
const TASK: &str = "proven";
const TIMEOUT: Duration = Duration::from_secs(120);

async fn validation_status(cluster: &Cluster) -> Result<Json> {
    cluster.dmctl(&["validation", "status", TASK]).await?.json()
}

/// Waits until the validator's error counts are `rows` (`NEW/IGNORED/RESOLVED`), and returns its status.
async fn wait_for_error_counts(cluster: &Cluster, rows: &str) -> Result<Json> {
    let text = format!("new/ignored/resolved: {rows}");
    wait_until_value(TIMEOUT, &text, async || {
        let status = validation_status(cluster).await?;
        Ok((status["validators"][0]["errorRowsStatus"] == text).then_some(status))
    })
    .await
}

async fn scenario(cluster: &mut Cluster, source: &Database, target: &Database) -> Result<()> {
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    let mut file = TaskFile::new(TASK, SOURCE, target, &["shop"]);
    file.instance.push("validator-config-name: quick".to_owned());
    file.extra.push("validators:\n  quick: {validate-interval: 200ms, row-error-delay: 1s}".to_owned());
    cluster.start_task(&file).await?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    let none = validation_status(cluster).await?;
    ensure!(none["result"] == false && none["msg"].as_str().is_some_and(|m| m.contains("43006")), "{none}");
    let plain = cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
    ensure!(plain["validation"].is_null(), "{plain}");

    let started = cluster.dmctl(&["validation", "start", TASK]).await?.success()?;
    ensure!(started["msg"] == "success", "{started}");
    wait_until(TIMEOUT, "the validation runs", async || {
        let status = validation_status(cluster).await?;
        Ok(status["validators"][0]["validatorBinlog"].as_str().is_some_and(|text| !text.is_empty()))
    })
    .await?;
    let again = cluster.dmctl(&["validation", "start", TASK, "--mode", "fast"]).await?.json()?;
    ensure!(
        again["result"] == false && again["msg"].as_str().is_some_and(|m| m.contains("51080")),
        "{again}"
    );
    cluster.dmctl(&["validation", "start", TASK]).await?.success()?;

    // Delete a row on the target, then update it on the source.
    target.run(&["DELETE FROM shop.t WHERE id = 1"]).await?;
    source.run(&["ALTER TABLE shop.t ADD COLUMN w INT", "UPDATE shop.t SET w = 5 WHERE id = 1"]).await?;
    let found = wait_for_error_counts(cluster, "1/0/0").await?;
    let validator = &found["validators"][0];
    ensure!(validator["mode"] == "full" && validator["stage"] == "Running", "{found}");
    ensure!(found["tableStatuses"][0]["srcTable"] == "`shop`.`t`", "{found}");
    check_selectors(cluster).await?;
    let errors = cluster.dmctl(&["validation", "show-error", TASK]).await?.success()?;
    let error = &errors["error"][0];
    ensure!(error["errorType"] == "Expected rows not exist" && error["status"] == "NewErr", "{errors}");
    ensure!(error["srcData"] == "[1, 1, 5]" && error["dstData"] == "[]", "{errors}");
    let id = error["id"].as_str().context("no id")?.to_owned();

    // The validator's desired state and its errors survive the loss of the worker and the leader.
    cluster.kill9("w1")?;
    let leader = cluster.leader().await?;
    cluster.kill9(&leader)?;
    cluster.restart("w1")?;
    wait_for_error_counts(cluster, "1/0/0").await?;
    // Rows after the validator's checkpoint are compared again, which must not duplicate the error.
    wait_until(TIMEOUT, "everything is compared", async || {
        let status = validation_status(cluster).await?;
        let Some(subtask) = cluster.subtask(TASK, SOURCE).await? else { return Ok(false) };
        let (validator, applied) = (&status["validators"][0], &subtask["sync"]["syncerBinlog"]);
        Ok(applied.as_str().is_some_and(|position| !position.is_empty())
            && validator["validatorBinlog"] == *applied)
    })
    .await?;
    wait_for_error_counts(cluster, "1/0/0").await?;
    let unknown = cluster.dmctl(&["validation", "ignore-error", TASK, "999999"]).await?.json()?;
    ensure!(unknown["result"] == false, "{unknown}");
    cluster.dmctl(&["validation", "ignore-error", TASK, &id]).await?.success()?;
    let at_once = validation_status(cluster).await?;
    ensure!(at_once["validators"][0]["errorRowsStatus"] == "new/ignored/resolved: 0/1/0", "{at_once}");
    let ignored =
        cluster.dmctl(&["validation", "show-error", TASK, "--error", "ignored"]).await?.success()?;
    ensure!(ignored["error"][0]["id"] == id.as_str(), "{ignored}");
    let left = cluster.dmctl(&["validation", "show-error", TASK]).await?.success()?;
    ensure!(left["error"].as_array().is_some_and(Vec::is_empty), "{left}");
    cluster.dmctl(&["validation", "clear-error", TASK, "--all"]).await?.success()?;
    wait_for_error_counts(cluster, "0/0/0").await?;
    wait_until(TIMEOUT, "the error to be deleted on the target", async || {
        let mut conn = target.conn().await?;
        let sql = "SELECT COUNT(*) FROM dm_meta.proven_validation_error";
        let rows: Option<u64> = mysql_async::prelude::Queryable::query_first(&mut conn, sql).await?;
        conn.disconnect().await?;
        Ok(rows == Some(0))
    })
    .await?;

    let position = "(mysql-bin.999999, 4)";
    cluster.dmctl(&["validation", "update", TASK, "--cutover-binlog-pos", position]).await?.success()?;
    wait_until(TIMEOUT, "the cutover is shown", async || {
        Ok(validation_status(cluster).await?["validators"][0]["cutoverBinlogPos"] == position)
    })
    .await?;
    cluster.dmctl(&["validation", "stop", "--all-task"]).await?.success()?;
    wait_until(TIMEOUT, "the validator to stop", async || {
        Ok(validation_status(cluster).await?["validators"][0]["stage"] == "Stopped")
    })
    .await?;
    target.run(&["INSERT INTO shop.t VALUES (1, 1, 5)"]).await?;
    source.run(&["INSERT INTO shop.t VALUES (2, 2, 2)"]).await?;
    wait_until(TIMEOUT, "replication to continue", async || {
        Ok(compare_databases(source, target, &["shop"]).await?.is_equal())
    })
    .await
}

#[tokio::test]
async fn dmctl_starts_queries_and_stops_validation() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start_target(Flavor::MySql, DatabaseOptions::default()),
    )?;
    source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.t VALUES (1, 1)",
        ])
        .await?;
    let mut cluster = Cluster::start(3, 1).await?;
    let outcome = scenario(&mut cluster, &source, &target).await;
    cluster.attach_logs(outcome)
}

async fn resolve_scenario(cluster: &Cluster, source: &Database, target: &Database) -> Result<()> {
    cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
    let mut file = TaskFile::new(TASK, SOURCE, target, &["shop"]);
    file.instance.push("validator-config-name: quick".to_owned());
    file.extra
        .push("validators: {quick: {mode: full, validate-interval: 200ms, row-error-delay: 1s}}".to_owned());
    cluster.start_task(&file).await?;
    cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await?;
    target
        .run(&[
            "CREATE TABLE shop.saved LIKE shop.t",
            "INSERT INTO shop.saved SELECT * FROM shop.t",
            "DELETE FROM shop.t",
        ])
        .await?;
    source.run(&["UPDATE shop.t SET v = 1 WHERE id = -1"]).await?;
    wait_for_error_counts(cluster, "1/0/0").await?;

    // Earlier releases stored their errors without a key.
    cluster.dmctl(&["pause-task", TASK]).await?.success()?;
    target.run(&["ALTER TABLE dm_meta.proven_validation_error DROP row_key"]).await?;
    cluster.dmctl(&["resume-task", TASK]).await?.success()?;
    source.run(&["UPDATE shop.t SET v = 1"]).await?;
    wait_for_error_counts(cluster, "3/0/0").await?;
    let resolve = async |remaining: &str, counts: &str| {
        let output = cluster.dmctl(&["validation", "resolve-error", TASK, "--all"]).await?;
        ensure!(output.code == 0 && output.json()?["result"] == remaining.is_empty(), "{output:?}");
        ensure!(output.stdout.contains(remaining), "{output:?}");
        let status = validation_status(cluster).await?;
        ensure!(
            status["validators"][0]["errorRowsStatus"] == format!("new/ignored/resolved: {counts}"),
            "{status}"
        );
        Ok(())
    };
    resolve("still differ: 2", "2/0/1").await?;

    cluster.dmctl(&["validation", "stop", TASK]).await?.success()?;
    target
        .run(&["INSERT INTO shop.t SELECT * FROM shop.saved", "UPDATE shop.t SET v = 1 WHERE id = -2"])
        .await?;
    resolve("still differ: 1", "1/0/2").await?;
    target.run(&["RENAME TABLE shop.t TO shop.away"]).await?;
    resolve("cannot be compared: 1", "1/0/2").await?;
    target.run(&["RENAME TABLE shop.away TO shop.t", "UPDATE shop.t SET v = 1"]).await?;
    resolve("", "0/0/3").await
}

#[tokio::test]
async fn resolve_error_resolves_only_rows_that_are_equal() -> Result<()> {
    let (source, target, cluster) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start_target(Flavor::MySql, DatabaseOptions::default()),
        Cluster::start(1, 1),
    )?;
    source.run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT, s VARCHAR(9) CHARSET latin1, b VARBINARY(9), d DECIMAL(4,2), at DATETIME(3), \
             e ENUM('x'), bits BIT(4), v INT, PRIMARY KEY (id, s, b, d, at, e, bits))",
            "INSERT INTO shop.t SELECT -CAST(seq AS SIGNED), 'é'';', 0x00FF5C, -0.5, NOW(3), 'x', 5, 0 FROM shop.seq_1_to_3",
    ]).await?;
    cluster.attach_logs(resolve_scenario(&cluster, &source, &target).await)
}

/// Checks that each flag that selects tables, sources or members does so, or warns that it is ignored.
async fn check_selectors(cluster: &Cluster) -> Result<()> {
    let stopped =
        cluster.dmctl(&["validation", "status", TASK, "--table-stage", "stopped"]).await?.success()?;
    ensure!(stopped["tableStatuses"][0].is_null(), "{stopped}");
    for command in
        ["validation start", "validation stop", "validation update --cutover-binlog-gtid=0-1-1", "limit-load"]
    {
        let arguments = Vec::from_iter(command.split(' ').chain([TASK, "-s", "other"]));
        ensure!(cluster.dmctl(&arguments).await?.json()?["result"] == false, "{command}");
    }
    let ignored = cluster.dmctl(&["validation", "status", TASK, "-s", "other"]).await?;
    ensure!(ignored.stderr.contains("`--source` is ignored"), "{}", ignored.stderr);
    let members = cluster.dmctl(&["list-member", "-n", "m1"]).await?.stdout;
    ensure!(members.contains("\"m1\"") && !members.contains("\"w1\""), "{members}");
    Ok(())
}
