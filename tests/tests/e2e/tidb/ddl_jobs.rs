//! Tests that DDL is executed exactly once on a target whose DDL jobs outlive the connection and the worker.
use anyhow::Result;
use dm_tests::{StandIn, Switch, wait_until};
use mysql_async::{Conn, prelude::Queryable as _};

use super::commands::{Migration, TIMEOUT, TargetCommands as _, start_stand_in, with_target};

/// A second execution of this statement undoes the first, and the table definition does not reveal it.
const SWAP_COLUMNS: &str = "ALTER TABLE t CHANGE a b INT, CHANGE b a INT AFTER id";

/// Runs `test` with a task that replicates the table `t` to a stand-in for TiDB 8.
async fn with_replicating_task(test: impl AsyncFnOnce(&mut Migration, &StandIn) -> Result<()>) -> Result<()> {
    let (_mysql, tidb, opts) = start_stand_in(&Switch::tidb_8()).await?;
    with_target(opts, async |m| {
        m.run_on_source(&[
            "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)",
            "INSERT INTO t VALUES (1, 2, 3), (2, 2, 4)",
        ])
        .await?;
        m.start_task_with("", "").await?;
        test(m, &tidb).await
    })
    .await
}

async fn wait_for_held_statement(tidb: &StandIn) -> Result<()> {
    wait_until(TIMEOUT, "the statement on the target", async || Ok(tidb.is_holding())).await
}

fn alter_job_states(tidb: &StandIn) -> Vec<&'static str> {
    tidb.jobs().iter().filter(|job| job.text.starts_with("ALTER")).map(|job| job.state).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_waits_for_the_ddl_job_of_the_dead_worker() -> Result<()> {
    with_replicating_task(async |m, tidb| {
        tidb.hold_job("ADD");
        m.run_on_source(&["ALTER TABLE t ADD KEY (a)", "UPDATE t SET a = 5"]).await?;
        wait_for_held_statement(tidb).await?;
        m.kill_worker().await?;
        m.wait_for_status("is in state `running`").await?;
        tidb.release();
        m.assert_tables_equal(&["t"]).await?;
        assert_eq!((alter_job_states(tidb), tidb.hits(Switch::DetachedDdl)), (vec!["synced"], 1));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_loses_its_connection_is_resent_only_if_it_was_cancelled() -> Result<()> {
    with_replicating_task(async |m, tidb| {
        for cancels in [true, false] {
            tidb.set(Switch::KillCancelsJob, cancels);
            tidb.hold_job("ADD");
            m.run_on_source(&["ALTER TABLE t ADD KEY (a)", "UPDATE t SET a = a + 1"]).await?;
            wait_for_held_statement(tidb).await?;
            tidb.kill_all();
            if !cancels {
                m.wait_for_status("is in state `running`").await?;
                tidb.release();
            }
            m.assert_tables_equal(&["t"]).await?;
        }
        assert_eq!(alter_job_states(tidb), ["cancelled", "synced", "synced"]);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_in_flight_statement_is_never_executed_after_a_takeover() -> Result<()> {
    with_replicating_task(async |m, tidb| {
        tidb.hold_statement("TRUNCATE TABLE");
        m.run_on_source(&["TRUNCATE TABLE t", "INSERT INTO t VALUES (7, 7, 7)"]).await?;
        wait_for_held_statement(tidb).await?;
        m.kill_worker().await?;
        m.assert_tables_equal(&["t"]).await?;
        assert!(!tidb.is_holding(), "the previous worker's TRUNCATE can still be executed");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_worker_is_killed_in_each_part_of_an_alter() -> Result<()> {
    with_replicating_task(async |m, tidb| {
        tidb.hold_job(".0 */");
        m.run_on_source(&[SWAP_COLUMNS, "INSERT INTO t VALUES (7, 8, 9)"]).await?;
        for next in 1..=3 {
            wait_until(TIMEOUT, "the next part", async || {
                Ok(alter_job_states(tidb).len() == next && tidb.is_holding())
            })
            .await?;
            m.kill_worker().await?;
            tidb.hold_job(&format!(".{next} */"));
            tidb.release();
        }
        m.assert_tables_equal(&["t"]).await?;
        assert_eq!(alter_job_states(tidb), ["synced"; 3]);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_alter_resumes_at_the_part_that_failed() -> Result<()> {
    with_replicating_task(async |m, tidb| {
        m.query_target("INSERT INTO ~.t VALUES (9, 9, 3)").await?;
        m.run_on_source(&["ALTER TABLE t ADD c INT DEFAULT 1, ADD UNIQUE (b, c)"]).await?;
        m.wait_for_status("Error 1062").await?;
        m.wait_for_status("DEFAULT 1]; not executed, and lost if the statement is skipped: [ALTER").await?;
        m.cluster.dmctl(&["binlog", "inject", "t", "ALTER TABLE t ADD d INT"]).await?;
        m.wait_for_status("cannot inject statements before a DDL statement").await?;
        m.query_target("DELETE FROM ~.t WHERE id = 9").await?;
        m.cluster.dmctl(&["binlog", "revert", "t"]).await?.success()?;
        m.cluster.dmctl(&["resume-task", "t"]).await?;
        m.assert_tables_equal(&["t"]).await?;
        assert_eq!(alter_job_states(tidb), ["synced", "rollback done", "synced"]);
        Ok(())
    })
    .await
}

/// The tests above hold a job for as long as a takeover needs.
#[tokio::test(flavor = "multi_thread")]
async fn a_held_job_outlives_the_idle_timeout_of_its_session() -> Result<()> {
    let (mysql, tidb, opts) = start_stand_in(&Switch::tidb_8()).await?;
    let mut conn = Conn::new(opts).await?;
    conn.query_drop("SET wait_timeout = 3").await?;
    tidb.hold_job("CREATE");
    let job = tokio::spawn(async move { conn.query_drop("CREATE DATABASE held").await });
    wait_for_held_statement(&tidb).await?;
    // The server's own clock runs past the timeout.
    mysql.run(&["DO SLEEP(4)"]).await?;
    tidb.release();
    Ok(job.await??)
}
