//! A commit that was on its way when the worker lost its target, and a person who pauses or stops the task right then.
use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, SubtaskReport};
use dm_tests::{Flavor, Proxy, wait_until};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    fixture::{CAUGHT_UP, WorkerFixture, rows},
    leader::Leader,
};

const OTHERS: &str =
    "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND = 'Query' AND ID <> CONNECTION_ID()";

/// The target executes a packet of ours, behind this lock, and the worker has lost it.
async fn lost_under_way() -> Result<(WorkerFixture, Proxy, Leader, Conn)> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let proxy = Proxy::start(fixture.target.port()).await?;
    fixture.target_port = Some(proxy.port());
    let leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (v INT)"]).await?;
    fixture.caught_up().await?;
    let mut lock = fixture.target.conn().await?;
    lock.query_drop("LOCK TABLES shop.n WRITE").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (1)"]).await?;
    let waits =
        "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table metadata lock%'";
    wait_until(CAUGHT_UP, "the row to wait for the lock", async || {
        Ok(!rows(&fixture.target, waits).await?.is_empty())
    })
    .await?;
    proxy.abandon_server_side();
    leader.until("the loss is noticed", CAUGHT_UP, |s| !s.errors.is_empty()).await?;
    Ok((fixture, proxy, leader, lock))
}

/// What was under way may go on now: nothing of it is seen.
async fn stays_empty(fixture: &WorkerFixture, mut lock: Conn) -> Result<()> {
    lock.query_drop("UNLOCK TABLES").await?;
    wait_until(CAUGHT_UP, "nothing to be executed", async || {
        Ok(rows(&fixture.target, OTHERS).await?.is_empty())
    })
    .await?;
    assert!(rows(&fixture.target, "SELECT * FROM shop.n").await?.is_empty());
    Ok(lock.disconnect().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_arrives_after_a_pause() -> Result<()> {
    let (fixture, _proxy, leader, lock) = lost_under_way().await?;
    fixture.pause(&leader).await?;
    stays_empty(&fixture, lock).await?;
    fixture.resume(&leader).await?;
    fixture.caught_up().await?;
    assert_eq!(rows(&fixture.target, "SELECT * FROM shop.n").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_arrives_after_a_stop() -> Result<()> {
    let (fixture, _proxy, leader, lock) = lost_under_way().await?;
    let before = leader.reports.borrow().obeyed.clone().unwrap_or_default().revision;
    let mut sources = fixture.bound(1, MetaStage::MetaCreated);
    sources[0].subtasks.clear();
    leader.assign(sources).await?;
    // What the leader answers a person by.
    let mut reports = leader.reports.clone();
    let stopped = reports.wait_for(|r| {
        let mut subtasks = r.sources.iter().flat_map(|s| &s.subtasks);
        r.obeyed.as_ref().is_some_and(|a| a.revision > before) && subtasks.all(|s| s.released)
    });
    drop(tokio::time::timeout(CAUGHT_UP, stopped).await??);
    stays_empty(&fixture, lock).await
}

/// The target does not come back: the stop says so, and the task ends all the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_without_the_target_says_what_may_still_arrive() -> Result<()> {
    let (fixture, proxy, leader, _lock) = lost_under_way().await?;
    proxy.cut();
    stops_with_a_word(&fixture, &leader).await
}

/// The same where the target lets nobody in any more, which the pause before has found out.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_what_a_pause_could_not_settle() -> Result<()> {
    let (fixture, _proxy, leader, _lock) = lost_under_way().await?;
    fixture.target.run(&["ALTER USER dm_target IDENTIFIED BY 'another one'"]).await?;
    leader.change(|s| s.set_desired(Stage::Paused)).await?;
    let refused = |s: &SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    leader.until("the login is refused", CAUGHT_UP, refused).await?;
    stops_with_a_word(&fixture, &leader).await
}

async fn stops_with_a_word(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    let mut sources = fixture.bound(1, MetaStage::MetaCreated);
    sources[0].subtasks.clear();
    leader.assign(sources).await?;
    let told = |s: &SubtaskReport| s.stage() == Stage::Stopping && !s.errors.is_empty();
    let told = leader.until("the target is missed", CAUGHT_UP, told).await?;
    assert!(!told.released, "{told:?}");
    let mut reports = leader.reports.clone();
    let ended = reports.wait_for(|r| r.sources.iter().all(|s| s.subtasks.is_empty()));
    drop(tokio::time::timeout(CAUGHT_UP, ended).await??);
    Ok(())
}
