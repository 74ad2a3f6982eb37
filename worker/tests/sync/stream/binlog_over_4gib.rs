//! Real binlog files over 4 GiB, whose events carry only the low 32 bits of their position. A server rotates
//! a file only after the whole commit group that filled it.

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, Stage, StopPoint};
use dm_tests::{DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::{
    harness::fixture::{WorkerFixture, assert_same_rows},
    repair::operators::{
        binlog_operator, clear_operators, set_operator, wait_for_operator_consumed, wait_for_stop_point,
    },
    rows::large_transactions::{LARGE_TRANSACTION_TIMEOUT, TABLE, begin_large_transaction},
};

/// The first position that does not fit in 32 bits.
const FOUR_GIB: u64 = 1 << 32;

/// Runs `sql` on a new connection, and returns as soon as the source is executing it.
async fn spawn_statement(fixture: &WorkerFixture, sql: &'static str) -> Result<JoinHandle<Result<()>>> {
    let mut conn = fixture.source.conn().await?;
    let task = tokio::spawn(async move {
        conn.query_drop(sql).await?;
        conn.disconnect().await?;
        Ok(())
    });
    wait_until_executing(fixture, sql, 0).await?;
    Ok(task)
}

/// Waits until the source has been executing `sql` for `seconds`.
async fn wait_until_executing(fixture: &WorkerFixture, sql: &str, seconds: u64) -> Result<()> {
    let query = format!(
        "SELECT 1 FROM information_schema.processlist WHERE command = 'Query' AND info = '{sql}' AND time >= {seconds}"
    );
    wait_until(LARGE_TRANSACTION_TIMEOUT, &query, async || Ok(!fixture.source.rows(&query).await?.is_empty()))
        .await
}

/// Checks that transactions beyond 4 GiB are applied, reported when they fail, read again after a restart,
/// and skipped by position.
async fn replicate_beyond_4_gib(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut options = DatabaseOptions { gtid, ..DatabaseOptions::default() };
    if flavor == Flavor::MariaDb {
        options = options.line("plugin-load-add=ha_blackhole");
    }
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    fixture.set_rules(
        "    block-allow-list: l\n",
        "block-allow-list:\n  l:\n    ignore-tables:\n      - db-name: shop\n        tbl-name: ignored\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    // A BLACKHOLE table logs its rows without storing them.
    let ignored = TABLE.replace("shop.b", "shop.ignored") + " ENGINE=BLACKHOLE";
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.n (v INT)",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, v INT)",
            &ignored,
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["INSERT INTO shop.k VALUES (2, 0)"]).await?;
    let started = std::time::Instant::now();
    let mut large = begin_large_transaction(&fixture, &[], "shop.ignored", 4300).await?;
    println!("{flavor:?} gtid={gtid}: the large transaction is open after {:?}", started.elapsed());
    // MariaDB checks the file size after it has written a group, so make the group wait for all five
    // transactions. MySQL checks after the group is committed, so delay the commit while the other
    // transactions are written.
    let (wait, no_wait): (&[&str], &[&str]) = match flavor {
        Flavor::MariaDb => (
            &["SET GLOBAL binlog_commit_wait_count = 5", "SET GLOBAL binlog_commit_wait_usec = 100000000"],
            &["SET GLOBAL binlog_commit_wait_count = 0"],
        ),
        Flavor::MySql => (
            &["SET GLOBAL binlog_group_commit_sync_delay = 1000000"],
            &["SET GLOBAL binlog_group_commit_sync_delay = 0"],
        ),
    };
    fixture.source.run(wait).await?;
    let commit = tokio::spawn(async move {
        large.query_drop("COMMIT").await?;
        large.disconnect().await?;
        anyhow::Ok(())
    });
    wait_until_executing(&fixture, "COMMIT", 1).await?;
    let mut tasks = vec![commit];
    for sql in [
        "INSERT INTO shop.n VALUES (1), (1)",
        "INSERT INTO shop.k VALUES (2, 2)",
        "INSERT INTO shop.n VALUES (3), (3)",
        "INSERT INTO shop.k VALUES (4, 4)",
    ] {
        tasks.push(spawn_statement(&fixture, sql).await?);
    }
    for task in tasks {
        tokio::time::timeout(LARGE_TRANSACTION_TIMEOUT, task).await.context("a commit timed out")???;
    }
    fixture.source.run(no_wait).await?;
    let paused = leader
        .wait_for_subtask("a stop beyond 4 GiB", LARGE_TRANSACTION_TIMEOUT, |s| s.stage() == Stage::Paused)
        .await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    println!("{flavor:?} gtid={gtid}: stopped at {}:{} after {:?}", at.file, at.pos, started.elapsed());
    assert!(at.pos > FOUR_GIB, "{paused:?}");
    let before = fixture.target.rows("SELECT * FROM shop.n WHERE v = 1").await?;
    assert_eq!(before.len(), 2, "the transaction before the failed one must be applied");
    for epoch in 2..4 {
        fixture.worker().kill9()?;
        fixture.start_worker()?;
        let leader = fixture.leader(epoch).await?;
        leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
        leader
            .wait_for_subtask("the task stops again", LARGE_TRANSACTION_TIMEOUT, |s| {
                s.stage() == Stage::Paused
            })
            .await?;
        // If the checkpoint is beyond 4 GiB, a GTID stream cannot start at its position. The source then omits the
        // applied transactions, so only the low 32 bits of the position are known. The GTID identifies the transaction.
        let log = std::fs::read_to_string(fixture.log_path())?;
        let (_, attempt) = log.rsplit_once("unit starts").context("no unit has started")?;
        let by_position = !gtid || attempt.contains("reading the binlog from the last applied position");
        let pos = if by_position { at.pos } else { at.pos % FOUR_GIB };
        let again = wait_for_stop_point(&leader, 10006).await?;
        let expected = StopPoint {
            pos,
            commands: again.commands.clone(),
            transaction: again.transaction.clone(),
            ..at.clone()
        };
        assert_eq!(again, expected, "read again from the beginning of the file");
        if epoch == 3 {
            set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &again, &[])).await?;
            let done =
                leader.wait_for_subtask("the transaction is skipped", LARGE_TRANSACTION_TIMEOUT, |s| {
                    s.operators_done.contains(&1)
                });
            done.await?;
            wait_for_operator_consumed(&leader, 1).await?;
            clear_operators(&leader).await?;
            fixture.source.run(&["INSERT INTO shop.n VALUES (5), (5)"]).await?;
            wait_until(LARGE_TRANSACTION_TIMEOUT, "the last row", || async {
                Ok(fixture.target.rows("SELECT * FROM shop.n WHERE v = 5").await?.len() == 2)
            })
            .await?;
        }
    }
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.k WHERE id <> 2", "SELECT * FROM shop.k WHERE id <> 2")
        .await?;
    println!("{flavor:?} gtid={gtid}: done after {:?}", started.elapsed());
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_replicates_beyond_4_gib() -> Result<()> {
        replicate_beyond_4_gib(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_gtid_replicates_beyond_4_gib() -> Result<()> {
        replicate_beyond_4_gib(Flavor::MySql, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_position_replicates_beyond_4_gib() -> Result<()> {
        replicate_beyond_4_gib(Flavor::MariaDb, false).await
    }
}
