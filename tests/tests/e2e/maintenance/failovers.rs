//! Failovers to a replica that is behind the task, or that lacks the binlog of a task that is behind.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Pair, pairs};

use super::{
    SOURCE, TASK, assert_rows_up_to, insert, move_address, prepare, purge_binlog, wait_for_error,
    wait_for_relay_log,
};

/// Returns options for a source whose replica can take its place.
fn with_replica(pair: Pair) -> FixtureOptions {
    let mut options = FixtureOptions::between(pair, 1);
    options.source.1.extra.push("log-slave-updates".to_owned());
    options
}

async fn assert_waits_for_a_late_replica(pair: Pair) -> Result<()> {
    let (migration, address) = prepare(with_replica(pair), &[]).await?;
    migration
        .run(async |m| {
            let replica = m.source.start_replica().await?;
            m.start_task().await?;
            replica.run_on_replica("STOP REPLICA SQL_THREAD").await?;
            insert(&m.source, 1).await?;
            assert_rows_up_to(m, 1).await?;

            move_address(&address, &replica);
            let error = wait_for_error(m, 51009).await?;
            let advice = error["Workaround"].as_str().unwrap_or_default();
            ensure!(advice.starts_with("If this server is a replica that is still catching up"), "{error}");

            replica.run_on_replica("START REPLICA SQL_THREAD").await?;
            m.source.fail_over_to(&replica).await?;
            insert(&replica, 2).await?;
            assert_rows_up_to(m, 2).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_waits_for_a_late_mysql_replica() -> Result<()> {
    assert_waits_for_a_late_replica(pairs::MYSQL_80_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_waits_for_a_late_mariadb_replica() -> Result<()> {
    assert_waits_for_a_late_replica(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_no_longer_replicates_is_not_waited_for() -> Result<()> {
    let (migration, address) = prepare(with_replica(pairs::MYSQL_80_TO_MARIADB), &[]).await?;
    migration
        .run(async |m| {
            let replica = m.source.start_replica().await?;
            m.start_task().await?;
            replica.promote().await?;
            insert(&m.source, 1).await?;
            assert_rows_up_to(m, 1).await?;

            move_address(&address, &replica);
            let error = wait_for_error(m, 51009).await?;
            let advice = error["Workaround"].as_str().unwrap_or_default();
            ensure!(advice.starts_with("If you can still apply these transactions"), "{error}");

            replica.replicate_from(&m.source).await?;
            m.source.fail_over_to(&replica).await?;
            insert(&replica, 2).await?;
            m.command(&["resume-task", TASK]).await?;
            assert_rows_up_to(m, 2).await
        })
        .await
}

async fn assert_reads_the_previous_relay_log(pair: Pair) -> Result<()> {
    let (migration, address) = prepare(with_replica(pair), &["enable-relay: true"]).await?;
    migration
        .run(async |m| {
            let replica = m.source.start_replica().await?;
            m.start_task().await?;
            insert(&m.source, 1).await?;
            assert_rows_up_to(m, 1).await?;

            m.command(&["pause-task", TASK]).await?;
            insert(&m.source, 2).await?;
            m.source.run(&["FLUSH LOCAL BINARY LOGS", "CREATE TABLE shop.added SELECT 1 AS id"]).await?;
            insert(&m.source, 3).await?;
            replica.catch_up_with(&m.source).await?;
            replica.promote().await?;
            // The failover loses this row, so the task must not take it from the relay log.
            insert(&m.source, 99).await?;
            wait_for_relay_log(m, &m.source).await?;

            purge_binlog(&replica).await?;
            move_address(&address, &replica);
            insert(&replica, 4).await?;
            wait_for_relay_log(m, &replica).await?;

            // Neither a purge nor a restart of the worker may lose the previous server's files.
            let newest = replica.binlog_files().await?.pop().unwrap_or_default();
            let purge = m.cluster.dmctl(&["purge-relay", "-s", SOURCE, "-f", &newest]).await?;
            ensure!(purge.code == 0 && purge.stdout.matches(r#""result": true"#).count() == 2, "{purge:?}");
            m.cluster.kill9("w1")?;
            m.cluster.restart("w1")?;
            m.command(&["resume-task", TASK]).await?;

            assert_rows_up_to(m, 4).await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.added").await?, ["'1'"]);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_task_reads_the_relay_log_of_the_previous_mysql_server() -> Result<()> {
    assert_reads_the_previous_relay_log(pairs::MYSQL_80_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_task_reads_the_relay_log_of_the_previous_mariadb_server() -> Result<()> {
    assert_reads_the_previous_relay_log(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_neither_log_has_stops_the_task() -> Result<()> {
    let options = with_replica(pairs::MARIADB_TO_MARIADB);
    let (migration, address) = prepare(options, &["enable-relay: true"]).await?;
    migration
        .run(async |m| {
            let replica = m.source.start_replica().await?;
            m.start_task().await?;
            m.command(&["pause-task", TASK]).await?;
            insert(&m.source, 1).await?;
            wait_for_relay_log(m, &m.source).await?;

            m.source.fail_over_to(&replica).await?;
            insert(&replica, 2).await?;
            purge_binlog(&replica).await?;
            insert(&replica, 3).await?;
            move_address(&address, &replica);
            m.cluster.dmctl(&["resume-task", TASK]).await?;

            wait_for_error(m, 51009).await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
            Ok(())
        })
        .await
}

/// The new server's relay log seems to begin before the checkpoint, because that server has logged nothing since.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_not_logged_its_changes_hides_none_behind_its_relay_log() -> Result<()> {
    let (migration, address) = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), &[]).await?;
    migration
        .run(async |m| {
            let replica = m.source.start_replica().await?;
            insert(&m.source, 1).await?;
            m.start_task().await?;
            m.command(&["pause-task", TASK]).await?;
            insert(&m.source, 2).await?;
            m.source.fail_over_to(&replica).await?;
            insert(&replica, 3).await?;

            move_address(&address, &replica);
            m.command(&["start-relay", "-s", SOURCE]).await?;
            wait_for_relay_log(m, &replica).await?;
            m.cluster.dmctl(&["resume-task", TASK]).await?;

            wait_for_error(m, 51009).await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
            Ok(())
        })
        .await
}
