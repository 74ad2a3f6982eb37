//! Tests sources whose snapshots are hard to place in the binlog.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, Writers, pairs};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::commands::{DiffCommands as _, SOURCES, TASK, any_servers, between, with_migration};
use super::report::Report;
use super::sql::{count, execute, keyed, keyless};
use super::writers::{Script, finish_writers, start_writers};

const HEAP_ROWS: u64 = 200;

/// Updates random rows of `heap`, and of a table `t` with `ROWS` rows. The first rows are left for the tests to damage.
fn update_random_rows<const ROWS: u64>(random: &mut StdRng, _request: u64) -> String {
    let update = |_| {
        let (id, heap_id) = (random.random_range(10..ROWS), random.random_range(10..HEAP_ROWS));
        format!("UPDATE t SET v = v + 1 WHERE id = {id}; UPDATE heap SET v = v + 1 WHERE id = {heap_id}")
    };
    (0..4).map(update).collect::<Vec<_>>().join(";")
}

/// Starts writers that are always committing. With `has_hot_row`, one row is in almost every window.
async fn start_busy_writers(m: &Migration, has_hot_row: bool) -> Result<Writers> {
    const FEW_ROWS: u64 = 200;
    // On a busy machine, a window is so long that every row of a smaller table would be a hot row.
    const MANY_ROWS: u64 = 4_000;
    let hot: Script = |_, _| ["UPDATE t SET v = v + 1 WHERE id = 7"; 8].join(";");
    let (rows, scripts): (u64, [Script; 3]) = match has_hot_row {
        true => (FEW_ROWS, [update_random_rows::<FEW_ROWS>, update_random_rows::<FEW_ROWS>, hot]),
        false => (MANY_ROWS, [update_random_rows::<MANY_ROWS>; 3]),
    };
    execute(&m.source, &[keyed("t", rows), keyless("heap", HEAP_ROWS)].concat()).await?;
    m.start_task().await?;
    start_writers(m, 1, &scripts).await
}

async fn check_slow_commits(mut options: FixtureOptions) -> Result<()> {
    // Each transaction is then in the binlog for a while before it is visible.
    options.source.1 = options.source.1.line("sync_binlog=1").line("binlog_group_commit_sync_delay=3000");
    with_migration(options, async |m| {
        let writers = start_busy_writers(m, true).await?;
        for _ in 0..5 {
            m.diff(&[]).await?.assert_equal()?;
            execute(&m.target, "DELETE FROM t WHERE id IN (1, 7); INSERT INTO heap VALUES (2, 2)").await?;
            m.find_and_repair(&[("t", [2, 0, 0]), ("heap", [0, 1, 0])]).await?;
        }
        finish_writers(m, writers).await.map(drop)
    })
    .await
}

#[tokio::test]
async fn slow_commits_cause_no_false_result_by_gtid() -> Result<()> {
    check_slow_commits(between(pairs::MYSQL_80_TO_84)).await
}

/// The negative control: writes to a non-transactional table cause a false difference if the diff ignores the binlog.
#[tokio::test]
async fn a_diff_that_ignores_its_windows_reports_false_differences() -> Result<()> {
    let mut options = any_servers();
    options.cluster.env.push(("RAFT_DM_BROKEN".to_owned(), "windows_ignored".to_owned()));
    with_migration(options, async |m| {
        let writers = start_busy_writers(m, false).await?;
        // MyISAM has no snapshots, so the diff reads changes that the target lacks.
        execute(&m.source, "ALTER TABLE t ENGINE = MyISAM").await?;
        dm_tests::wait_until(super::commands::TIMEOUT, "a false difference", async || {
            let report = m.diff(&[]).await?;
            Ok(report.code == 1 && report.table("t")?["different"].as_u64() > Some(0))
        })
        .await?;
        finish_writers(m, writers).await.map(drop)
    })
    .await
}

/// Runs a diff during which an UPDATE of an InnoDB row is committed and replicated between the source's snapshot and
/// the target's. The tables are equal before and after the UPDATE.
async fn diff_with_a_commit_between_its_snapshots(
    broken: &str,
    check: fn(&Report) -> Result<()>,
) -> Result<()> {
    let mut options = between(pairs::MYSQL_80_TO_84);
    options.cluster.holds = true;
    options.cluster.env.push(("RAFT_DM_BROKEN".to_owned(), broken.to_owned()));
    with_migration(options, async |m| {
        execute(&m.source, &format!("{} ALTER TABLE t ENGINE = InnoDB", keyed("t", 20))).await?;
        m.start_task().await?;
        // The diff opens snapshots only for suspect rows. This damage is undone before the target's snapshot.
        execute(&m.target, "UPDATE t SET v = 0 WHERE id = 7").await?;
        let hold = m.hold_at("diff_between_snapshots").await?;
        m.detach(&[]).await?;
        hold.wait().await?;
        execute(&m.target, "UPDATE t SET v = 7 WHERE id = 7").await?;
        m.assert_same_data().await?;

        // The sync unit waits for a slow diff only briefly, and then applies the UPDATE.
        execute(&m.source, "UPDATE t SET v = 70 WHERE id = 7").await?;
        m.wait_same_data().await?;
        hold.release()?;
        check(&m.wait_result().await?)
    })
    .await
}

/// The negative control of `a_commit_between_two_innodb_snapshots_is_no_difference`.
#[tokio::test]
async fn without_windows_a_commit_between_two_innodb_snapshots_is_a_false_difference() -> Result<()> {
    diff_with_a_commit_between_its_snapshots("windows_ignored", |report| {
        report.assert_damage(&[("t", [0, 0, 1])])
    })
    .await
}

#[tokio::test]
async fn a_target_that_is_ahead_of_a_restored_source_is_not_repaired() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &keyed("t", 10)).await?;
        m.source.stop().await?;
        let backup = m.source.copy_datadir()?;
        m.source.restart().await?;
        m.start_task().await?;
        execute(&m.source, "INSERT INTO t VALUES (11, 11)").await?;
        m.wait_synced().await?;
        m.command(&["pause-task", TASK]).await?;
        m.source.stop().await?;
        m.source.restore_datadir(&backup)?;
        m.source.restart().await?;
        m.detach(&["--repair", "--yes"]).await?;
        m.wait_result().await?.assert_table("t", [0, 0, 0], 1)?;
        ensure!(count(&m.target, "t").await? == 11, "the repair deleted the newest row");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_pending_insert_does_not_hide_a_surplus_row_without_a_key() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &keyless("heap", 10)).await?;
        m.start_task().await?;
        m.command(&["pause-task", TASK]).await?;
        for server in [&m.source, &m.target] {
            execute(server, "INSERT INTO heap VALUES (1, 1)").await?;
        }
        m.diff(&[]).await?.assert_table("heap", [0, 0, 0], 1)?;
        m.command(&["resume-task", TASK]).await?;
        m.find_and_repair(&[("heap", [0, 1, 0])]).await
    })
    .await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_commit_between_two_innodb_snapshots_is_no_difference() -> Result<()> {
        diff_with_a_commit_between_its_snapshots("", Report::assert_equal).await
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn a_non_transactional_table_is_compared_under_writes_through_a_relay_log() -> Result<()> {
        with_migration(any_servers(), async |m| {
            m.command(&["start-relay", "-s", SOURCES[0]]).await?;
            let writers = start_busy_writers(m, false).await?;
            execute(&m.source, "ALTER TABLE t ENGINE = MyISAM; ALTER TABLE heap ENGINE = MyISAM").await?;
            execute(&m.target, "DELETE FROM t WHERE id = 1; INSERT INTO heap VALUES (2, 2)").await?;
            m.find_and_repair(&[("t", [1, 0, 0]), ("heap", [0, 1, 0])]).await?;
            finish_writers(m, writers).await.map(drop)
        })
        .await
    }

    #[tokio::test]
    async fn slow_commits_cause_no_false_result_by_position() -> Result<()> {
        let mut options = between(pairs::MYSQL_57_TO_80);
        options.source.1.gtid = false;
        check_slow_commits(options).await
    }
}
