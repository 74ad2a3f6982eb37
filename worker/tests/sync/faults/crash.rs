//! Every change is applied exactly once, whenever the worker is killed.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Pair, pairs};
use mysql_async::prelude::Queryable;

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows},
    leader::Leader,
};

const KILLS: u64 = 5;

async fn killed_while_writing((source, target): Pair, gtid: bool) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, gtid).await?;
    kill_repeatedly_during_writes(fixture).await.map(drop)
}

/// Kills the worker repeatedly during writes to the source, and compares the tables. Returns the last leader
/// session.
pub(crate) async fn kill_repeatedly_during_writes(
    mut fixture: WorkerFixture,
) -> Result<(WorkerFixture, Leader)> {
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY AUTO_INCREMENT, v INT)",
            "CREATE TABLE shop.n (w INT, v INT)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    drop(leader);
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..3)
        .map(|w| {
            let (stop, opts) = (Arc::clone(&stop), fixture.source.opts());
            tokio::spawn(async move {
                let mut conn = mysql_async::Conn::new(opts).await?;
                let mut n = 0;
                let mut pace = crate::harness::pace::per_second(50);
                while !stop.load(Ordering::Relaxed) {
                    pace.tick().await;
                    n += 1;
                    // Retry after a deadlock or a lock wait timeout, as an application would.
                    while let Err(error) = write_transaction(&mut conn, w, n).await {
                        match error {
                            mysql_async::Error::Server(e) if matches!(e.code, 1213 | 1205) => {
                                conn.query_drop("ROLLBACK").await?;
                            }
                            other => return Err(other.into()),
                        }
                    }
                }
                conn.disconnect().await?;
                Ok::<_, anyhow::Error>(n)
            })
        })
        .collect();
    for round in 1..=KILLS {
        let leader = fixture.start_sync(1 + round, 1 + round, MetaStage::MetaCreated).await?;
        leader
            .wait_for_subtask("rows flow", Duration::from_secs(30), |s| {
                s.sync.as_ref().is_some_and(|p| p.transactions > 20)
            })
            .await?;
        fixture.worker().kill9()?;
        drop(leader);
        fixture.start_worker()?;
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(tokio::time::timeout(Duration::from_secs(60), writer).await??? > 0);
    }
    let leader = fixture.start_sync(20, 20, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.k", "SELECT * FROM shop.k").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    let report = leader.reports.borrow().clone();
    assert_eq!(report.sources[0].subtasks[0].sync.as_ref().unwrap().rows_missed, 0);
    Ok((fixture, leader))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_shutdown_is_reported_to_the_leader() -> Result<()> {
    let (mut fixture, leader) = WorkerFixture::start_replicating().await?;
    let mut reports = leader.reports.clone();
    let (stopped, last) = tokio::join!(
        fixture.worker().stop(Duration::from_secs(20)),
        tokio::time::timeout(Duration::from_secs(20), reports.wait_for(|r| r.leaving))
    );
    let last = last??.clone();
    assert!(last.sources.iter().flat_map(|s| &s.subtasks).all(|s| s.released), "{last:?}");
    assert!(stopped?.success());
    Ok(())
}

/// Runs transaction `n` of writer `w` on tables with and without a key. Every 50th call also deletes rows.
async fn write_transaction(conn: &mut mysql_async::Conn, w: i32, n: i32) -> Result<(), mysql_async::Error> {
    conn.query_drop("BEGIN").await?;
    conn.query_drop(format!("INSERT INTO shop.k (v) VALUES ({n}), ({n})")).await?;
    conn.query_drop(format!("INSERT INTO shop.n VALUES ({w}, {}), ({w}, {n})", n % 7)).await?;
    conn.query_drop(format!("UPDATE shop.n SET v = v + 1 WHERE w = {w} LIMIT 1")).await?;
    conn.query_drop("COMMIT").await?;
    if n % 50 == 0 {
        conn.query_drop(format!("DELETE FROM shop.n WHERE w = {w} LIMIT 3")).await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_mariadb_gtid_killed_while_writing() -> Result<()> {
        killed_while_writing(pairs::MARIADB_TO_MARIADB, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_80_position_killed_while_writing() -> Result<()> {
        killed_while_writing(pairs::MARIADB_TO_80, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_to_84_gtid_killed_while_writing() -> Result<()> {
        killed_while_writing(pairs::MYSQL_57_TO_84, true).await
    }
}
