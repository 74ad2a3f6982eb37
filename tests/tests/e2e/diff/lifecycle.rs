//! Tests how a diff starts, stops and resumes, in each stage of its task.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Migration, TARGET_USER, wait_until};
use mysql_async::prelude::Queryable as _;

use super::commands::{DiffCommands as _, SOURCES, TASK, TIMEOUT, any_servers, with_migration};
use super::sql::{count, execute, keyed, keyless, logged_requests, start_general_log};

const LATER_CHANGES: &str =
    "UPDATE t SET v = 0 WHERE id = 1; DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (0, 0)";

/// Waits until the task's account has no session on the target.
async fn wait_until_disconnected(m: &Migration) -> Result<()> {
    let sessions = format!("information_schema.PROCESSLIST WHERE USER = '{TARGET_USER}'");
    let is_closed = async || Ok(count(&m.target, &sessions).await? == 0);
    wait_until(TIMEOUT, "the worker to close its connections to the target", is_closed).await
}

#[tokio::test]
async fn a_paused_task_compares_its_unchanged_rows() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &[keyed("t", 100), keyed("quiet", 100)].concat()).await?;
        m.start_task().await?;
        m.command(&["pause-task", TASK]).await?;
        m.wait_task_stage("Paused").await?;
        m.diff(&[]).await?.assert_equal()?;

        execute(&m.source, LATER_CHANGES).await?;
        execute(&m.target, "UPDATE t SET v = 0 WHERE id = 50").await?;
        for (report, different) in [(m.diff(&[]).await?, 1), (m.repair().await?, 0)] {
            report.assert_table("t", [0, 0, different], 3)?;
            report.assert_table("quiet", [0; 3], 0)?;
            report.assert_code(2)?;
        }
        wait_until_disconnected(m).await?;
        // If the repair had copied the new row, the resumed task would stop at a duplicate key.
        ensure!(count(&m.target, "t WHERE id = 0").await? == 0, "the repair ran ahead of the task");
        m.command(&["resume-task", TASK]).await?;
        m.wait_synced().await?;
        m.diff(&[]).await?.assert_equal()?;
        m.assert_same_data().await
    })
    .await
}

#[tokio::test]
async fn a_finished_full_task_compares_its_unchanged_rows() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &keyed("t", 100)).await?;
        m.task.mode = "full".to_owned();
        m.task.extra.push("diff: {after-load: true}".to_owned());
        m.cluster.start_task(&m.task).await?;
        m.wait_task_stage("Finished").await?;
        m.wait_result().await?.assert_equal()?;
        execute(&m.target, "UPDATE t SET id = 500 WHERE id = 50").await?;
        m.find_and_repair(&[("t", [1, 1, 0])]).await?;
        m.assert_same_data().await?;

        execute(&m.source, LATER_CHANGES).await?;
        let report = m.diff(&[]).await?;
        report.assert_table("t", [0; 3], 3)?;
        report.assert_code(2)?;
        wait_until_disconnected(m).await
    })
    .await
}

#[tokio::test]
async fn a_diff_never_attaches_to_a_result_that_was_already_shown() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &keyed("t", 10)).await?;
        m.task.mode = "full".to_owned();
        m.cluster.start_task(&m.task).await?;
        m.wait_task_stage("Finished").await?;
        let mut shown = serde_json::Value::Null;
        for _ in 0..30 {
            let started = m.detach(&[]).await?;
            ensure!(started.json["id"] != shown, "no new diff was started: {started}");
            shown = m.wait_result().await?.json["id"].clone();
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_diff_waits_for_the_load_and_can_be_throttled_and_stopped() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &(0..10).map(|n| keyed(&format!("t{n}"), 2_000)).collect::<String>()).await?;
        m.task.instance.push("loader: {max-rows-per-second: 100}".to_owned());
        m.task.extra.push("diff: {connections: 1}".to_owned());
        m.cluster.start_task(&m.task).await?;
        m.cluster.wait_subtask(TIMEOUT, (TASK, SOURCES[0]), ("Running", "Load")).await?;
        let none = m.status().await?;
        ensure!(none.json["stage"] == "none" && none.json["state"] != "equal", "{none}");
        m.detach(&[]).await?;
        m.status().await?.assert_stage("running")?;
        m.throttle(0).await?;
        let first = m.wait_result().await?;
        first.assert_equal()?;
        ensure!(first.json["rows"] == 20_000, "{first}");

        m.throttle(100).await?;
        let (second, attached) = (m.detach(&[]).await?, m.detach(&[]).await?);
        ensure!(second.json["id"] != first.json["id"], "no new diff was started: {second}");
        ensure!(attached.json["id"] == second.json["id"], "the running diff was replaced: {attached}");
        m.wait_status("a running table", |report| !report.names_in_state("running").is_empty()).await?;
        m.diff(&["--stop"]).await?.assert_code(0)?;
        let stopped = m.wait_status("the diff to stop", |report| report.json["stage"] == "stopped").await?;
        ensure!(stopped.code == 2 && stopped.json["state"] != "equal", "{stopped}");

        // At this rate, the rows take a quarter of an hour. A chunk has one second's rows, and is read before its wait.
        const ROWS_PER_SECOND: u64 = 20;
        m.throttle(ROWS_PER_SECOND).await?;
        let started = Instant::now();
        m.detach(&[]).await?;
        let throttled = m
            .wait_status("three chunks", |report| report.json["rows"].as_u64() > Some(2 * ROWS_PER_SECOND))
            .await?;
        let allowance = ROWS_PER_SECOND * (started.elapsed().as_secs() + 2);
        ensure!(
            throttled.json["rows"].as_u64() <= Some(allowance),
            "more than {allowance} rows: {throttled}"
        );
        throttled.assert_stage("running")?;
        m.throttle(0).await?;
        m.wait_result().await?.assert_equal()
    })
    .await
}

#[tokio::test]
async fn a_diff_waits_while_the_sources_history_list_is_too_long() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &(keyed("t", 20_000) + "GRANT PROCESS ON *.* TO dm_source")).await?;
        m.task.instance.push("loader: {max-history-length: 300}".to_owned());
        m.start_task().await?;
        // The source cannot purge the updates while this snapshot is open.
        let mut snapshot = m.source.conn().await?;
        snapshot.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        execute(&m.source, &"UPDATE t SET v = v + 1 WHERE id = 1;".repeat(500)).await?;
        m.throttle(100).await?;
        m.detach(&[]).await?;
        m.wait_status("the diff to wait", |report| {
            report.json["waiting"].to_string().contains("max-history-length")
        })
        .await?;
        m.throttle(0).await?;
        m.status().await?.assert_stage("running")?;
        snapshot.disconnect().await?;
        m.wait_result().await?.assert_equal()
    })
    .await
}

#[tokio::test]
async fn a_throttled_diff_does_not_block_ddl() -> Result<()> {
    with_migration(any_servers(), async |m| {
        // The rows exceed the socket buffers, so a slow reader would keep its SELECT and its metadata lock.
        let padding = format!("ADD padding VARCHAR(200) DEFAULT '{}'", "x".repeat(200));
        for (table, create) in [("keyed", keyed("keyed", 60_000)), ("heap", keyless("heap", 60_000))] {
            execute(&m.source, &format!("{create} ALTER TABLE {table} {padding}")).await?;
        }
        m.start_task_with("method: rows, connections: 1").await?;
        start_general_log(&m.source).await?;
        for table in ["keyed", "heap"] {
            execute(&m.target, &format!("DELETE FROM {table} WHERE id IN (1, 60000)")).await?;
            m.throttle(200).await?;
            m.detach(&["--tables", &format!("shop.{table}")]).await?;
            let reads_rows = format!("SELECT.*padding.*`{table}`");
            wait_until(TIMEOUT, "the diff to read rows", async || {
                Ok(!logged_requests(&m.source, &reads_rows).await?.is_empty())
            })
            .await?;
            // Reading the table takes five minutes at this rate.
            execute(
                &m.source,
                &format!("SET lock_wait_timeout = 30; ALTER TABLE {table} ADD added INT DEFAULT 5 FIRST"),
            )
            .await?;
            m.wait_synced().await?;
            m.status().await?.assert_stage("running")?;
            m.throttle(0).await?;
            let report = m.wait_result().await?;
            report.assert_damage(&[(table, [2, 0, 0])])?;
            report.assert_field(table, "rows", 60_000)?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_diff_resumes_after_the_worker_and_the_leader_are_killed() -> Result<()> {
    let mut options = any_servers();
    options.cluster.masters = 3;
    with_migration(options, async |m| {
        execute(&m.source, &keyed("t", 300_000)).await?;
        m.start_task_with("connections: 1").await?;
        execute(&m.target, "DELETE FROM t WHERE id IN (2, 299999)").await?;
        m.throttle(20_000).await?;
        let started = m.detach(&[]).await?;
        m.wait_status("two complete chunks", |report| report.json["rows"].as_u64() > Some(100_000)).await?;
        m.throttle(100).await?;
        // Only a diff that starts over can see this damage.
        execute(&m.target, "UPDATE t SET v = 0 WHERE id = 1").await?;
        m.kill_worker().await?;
        let leader = m.cluster.leader().await?;
        m.cluster.kill9(&leader)?;
        m.cluster.leader().await?;
        m.wait_status("the diff under the new leader", |report| report.json["stage"] == "running").await?;
        m.throttle(0).await?;

        let report = m.wait_result().await?;
        ensure!(report.json["id"] == started.json["id"], "another diff was started: {report}");
        report.assert_damage(&[("t", [2, 0, 0])]).context("the resumed diff")?;
        report.assert_field("t", "rows", 300_000)?;
        ensure!(report.sample_ids("t")? == [("missing", 2), ("missing", 299_999)], "{report}");
        m.diff(&[]).await?.assert_damage(&[("t", [2, 0, 1])])
    })
    .await
}

#[tokio::test]
async fn the_task_file_starts_diffs_after_the_load_and_at_an_interval() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &keyed("t", 100)).await?;
        m.start_task_with("after-load: true").await?;
        m.wait_result().await?.assert_equal()?;

        m.start_task_with("interval: 2s").await?;
        // The count grows only if each diff leaves the earlier damage unrepaired.
        for missing in 1..=2 {
            execute(&m.target, "DELETE FROM t LIMIT 1").await?;
            let found = m.wait_status("a periodic diff to find the damage", |report| {
                report.json["stage"] == "finished" && report.json["missing"] == missing
            });
            found.await?.assert_damage(&[("t", [missing, 0, 0])])?;
        }
        Ok(())
    })
    .await
}
