//! An XA transaction of an excluded database stays prepared while the source purges its binlog file.

use anyhow::Result;
use dm_tests::{FixtureOptions, Migration, Pair, pairs};

use super::{TASK, assert_rows_up_to, insert, prepare, purge_before, wait_for_error};

/// Leaves the task running with the row 2, after the file of the transaction `forgotten` has been purged.
async fn purge_prepared_transaction(m: &mut Migration) -> Result<()> {
    m.source.run(&["CREATE DATABASE other", "CREATE TABLE other.t (id INT PRIMARY KEY)"]).await?;
    m.start_task().await?;
    let xa = [
        "XA START 'forgotten'",
        "INSERT INTO other.t VALUES (1)",
        "XA END 'forgotten'",
        "XA PREPARE 'forgotten'",
    ];
    m.source.run(&xa).await?;
    m.source.run(&["FLUSH LOCAL BINARY LOGS"]).await?;
    insert(&m.source, 1).await?;
    assert_rows_up_to(m, 1).await?;

    m.command(&["pause-task", TASK]).await?;
    let current = m.source.binlog_files().await?.pop().unwrap_or_default();
    purge_before(&m.source, &current).await?;
    m.command(&["resume-task", TASK]).await?;
    insert(&m.source, 2).await?;
    assert_rows_up_to(m, 2).await
}

async fn assert_continues(pair: Pair, gtid: bool) -> Result<()> {
    let mut options = FixtureOptions::between(pair, 1);
    options.source.1.gtid = gtid;
    let (migration, _address) = prepare(options, &[]).await?;
    migration
        .run(async |m| {
            purge_prepared_transaction(m).await?;

            m.cluster.kill9("w1")?;
            m.cluster.restart("w1")?;
            m.source.run(&["XA COMMIT 'forgotten'"]).await?;
            insert(&m.source, 3).await?;
            assert_rows_up_to(m, 3).await?;

            let records = "SELECT 1 FROM dm_meta.shop_definition WHERE definition LIKE '%excluded_xa%'";
            m.target.wait_for_row(&format!("SELECT 1 FROM DUAL WHERE NOT EXISTS ({records})")).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_with_gtids_may_purge_the_file() -> Result<()> {
    assert_continues(pairs::MYSQL_80_TO_MARIADB, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_without_gtids_may_purge_the_file() -> Result<()> {
    assert_continues(pairs::MYSQL_57_TO_80, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_may_purge_the_file() -> Result<()> {
    assert_continues(pairs::MARIADB_TO_MARIADB, true).await
}

/// The load of the added table cannot see the prepared row, and the stream no longer has it.
#[tokio::test(flavor = "multi_thread")]
async fn the_commit_stops_a_task_that_has_since_added_the_table() -> Result<()> {
    let (migration, _address) = prepare(FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 1), &[]).await?;
    migration
        .run(async |m| {
            purge_prepared_transaction(m).await?;
            m.command(&["stop-task", TASK]).await?;
            m.task.schemas.push("other".to_owned());
            m.start_task().await?;

            m.source.run(&["XA COMMIT 'forgotten'"]).await?;

            wait_for_error(m, 51031).await.map(drop)
        })
        .await
}
