//! Pausing or stopping a task whose commit was in flight when the worker lost its target connection.
use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, SubtaskReport};
use dm_tests::{Flavor, Proxy, wait_until};
use mysql_async::{Conn, prelude::Queryable};

use crate::harness::{
    fixture::{CATCH_UP_TIMEOUT, WorkerFixture},
    leader::Leader,
};

const OTHER_RUNNING_QUERIES: &str =
    "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Query' AND ID <> CONNECTION_ID()";

/// Blocks a write on the target behind a table lock, then breaks the worker's side of the connection. The
/// returned connection holds the lock.
async fn lose_connection_during_write() -> Result<(WorkerFixture, Proxy, Leader, Conn)> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let proxy = Proxy::start(fixture.target.port()).await?;
    fixture.target_port = Some(proxy.port());
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (v INT)"]).await?;
    fixture.wait_caught_up().await?;
    let mut lock = fixture.target.conn().await?;
    lock.query_drop("LOCK TABLES shop.n WRITE").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (1)"]).await?;
    let waits =
        "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table metadata lock%'";
    wait_until(CATCH_UP_TIMEOUT, "the row to wait for the lock", async || {
        Ok(!fixture.target.rows(waits).await?.is_empty())
    })
    .await?;
    proxy.abandon_server_side();
    leader
        .wait_for_subtask("the lost connection is reported", CATCH_UP_TIMEOUT, |s| !s.errors.is_empty())
        .await?;
    Ok((fixture, proxy, leader, lock))
}

/// Releases the lock and asserts that the blocked write is never committed.
async fn unlock_and_assert_table_empty(fixture: &WorkerFixture, mut lock: Conn) -> Result<()> {
    lock.query_drop("UNLOCK TABLES").await?;
    wait_until(CATCH_UP_TIMEOUT, "nothing to be executed", async || {
        Ok(fixture.target.rows(OTHER_RUNNING_QUERIES).await?.is_empty())
    })
    .await?;
    assert!(fixture.target.rows("SELECT * FROM shop.n").await?.is_empty());
    Ok(lock.disconnect().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_arrives_after_a_pause() -> Result<()> {
    let (fixture, _proxy, leader, lock) = lose_connection_during_write().await?;
    fixture.pause(&leader).await?;
    unlock_and_assert_table_empty(&fixture, lock).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT * FROM shop.n").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_arrives_after_a_stop() -> Result<()> {
    let (fixture, _proxy, leader, lock) = lose_connection_during_write().await?;
    let before = leader.reports.borrow().obeyed.clone().unwrap_or_default().revision;
    let mut sources = fixture.bound_sources(1, MetaStage::MetaCreated);
    sources[0].subtasks.clear();
    leader.assign(sources).await?;
    // The leader waits for this condition before it responds to `stop-task`.
    let mut reports = leader.reports.clone();
    let stopped = reports.wait_for(|r| {
        let mut subtasks = r.sources.iter().flat_map(|s| &s.subtasks);
        r.obeyed.as_ref().is_some_and(|a| a.revision > before) && subtasks.all(|s| s.released)
    });
    drop(tokio::time::timeout(CATCH_UP_TIMEOUT, stopped).await??);
    unlock_and_assert_table_empty(&fixture, lock).await
}

/// The target stays unreachable. The subtask reports an error and still stops.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_reports_an_unreachable_target() -> Result<()> {
    let (fixture, proxy, leader, _lock) = lose_connection_during_write().await?;
    proxy.cut();
    assert_stop_reports_error(&fixture, &leader).await
}

/// The target rejects every login, so the preceding pause has already failed to fence the write.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_completes_after_a_pause_failed_to_fence() -> Result<()> {
    let (fixture, _proxy, leader, _lock) = lose_connection_during_write().await?;
    fixture.target.run(&["ALTER USER dm_target IDENTIFIED BY 'another one'"]).await?;
    leader.update_subtask(|s| s.set_desired(Stage::Paused)).await?;
    let refused = |s: &SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    leader.wait_for_subtask("the login is rejected", CATCH_UP_TIMEOUT, refused).await?;
    assert_stop_reports_error(&fixture, &leader).await
}

/// Stops the task and asserts that it reports an error before it ends.
async fn assert_stop_reports_error(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    let mut sources = fixture.bound_sources(1, MetaStage::MetaCreated);
    sources[0].subtasks.clear();
    leader.assign(sources).await?;
    let stopping = |s: &SubtaskReport| s.stage() == Stage::Stopping && !s.errors.is_empty();
    let stopping =
        leader.wait_for_subtask("the unreachable target is reported", CATCH_UP_TIMEOUT, stopping).await?;
    assert!(!stopping.released, "{stopping:?}");
    let mut reports = leader.reports.clone();
    let ended = reports.wait_for(|r| r.sources.iter().all(|s| s.subtasks.is_empty()));
    drop(tokio::time::timeout(CATCH_UP_TIMEOUT, ended).await??);
    Ok(())
}
