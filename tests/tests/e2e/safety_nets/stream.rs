//! The stream accounts for every transaction, across renamed binlogs, restored targets and promoted replicas.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, Pair, SourceFile, pairs};
use mysql_async::prelude::Queryable as _;

use super::{SOURCE, TASK, prepare, start_verified, wait_for_tables, wait_for_text};
use crate::migrate::user::run_in_client;

async fn assert_follows_another_binlog_name(pair: Pair, gtid: bool) -> Result<()> {
    let mut options = FixtureOptions::between(pair, 1);
    options.source.1.gtid = gtid;
    options.source.1.extra.extend(["log-bin=mysql-bin", "log-bin-index=shared.index"].map(str::to_owned));
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            m.source.run(&["FLUSH BINARY LOGS"; 3]).await?;
            m.start_task().await?;

            m.command(&["pause-task", TASK]).await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            m.source.restart_with("log-bin=binlog").await?;
            m.source.run(&["INSERT INTO shop.t VALUES (3, 3)", "UPDATE shop.t SET v = v + 1"]).await?;
            m.command(&["resume-task", TASK]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE v = 4").await?;

            m.cluster.kill9("w1")?;
            m.cluster.restart("w1")?;
            m.source.run(&["INSERT INTO shop.t VALUES (5, 5)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 5").await?;
            m.wait_replicated().await?;
            m.assert_same_data().await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_is_followed_to_another_binlog_name() -> Result<()> {
    assert_follows_another_binlog_name(pairs::MARIADB_TO_MARIADB, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_without_gtids_is_followed_to_another_binlog_name() -> Result<()> {
    assert_follows_another_binlog_name(pairs::MYSQL_57_TO_80, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_with_gtids_is_followed_to_another_binlog_name() -> Result<()> {
    assert_follows_another_binlog_name(pairs::MYSQL_80_TO_MARIADB, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_return_to_an_earlier_binlog_name_loses_no_transaction() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.source.1.extra.extend(["log-bin=earlier", "log-bin-index=shared.index"].map(str::to_owned));
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            m.source.restart_with("log-bin=later").await?;
            for id in 10..20 {
                m.source.run(&[&format!("INSERT INTO shop.t VALUES ({id}, 0)")]).await?;
            }
            start_verified(m).await?;
            m.command(&["pause-task", TASK]).await?;

            // Row 2 gets a GTID that the task has applied, so a request by GTID would omit its file.
            for (name, id) in [("earlier", 2), ("later", 3)] {
                m.source.restart_with(&format!("log-bin={name}")).await?;
                m.source.run(&[&format!("INSERT INTO shop.t VALUES ({id}, 0)")]).await?;
            }
            m.command(&["resume-task", TASK]).await?;

            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 3").await?;
            m.wait_replicated().await?;
            m.assert_same_data().await
        })
        .await
}

/// Restores the target's rows and lanes from before `lost` commits, without closing a connection. Then writes once more.
async fn restore_target_under_task(m: &Migration, lost: u32, first_id: u32) -> Result<()> {
    let mut target = m.target.conn().await?;
    target
        .query_drop(
            "CREATE OR REPLACE DATABASE dump; CREATE TABLE dump.t SELECT * FROM shop.t; \
             CREATE TABLE dump.lane SELECT * FROM dm_meta.shop_lane; \
             CREATE TABLE dump.checkpoint SELECT * FROM dm_meta.shop_checkpoint",
        )
        .await?;
    for id in first_id..first_id + lost {
        m.source.run(&[&format!("INSERT INTO shop.t VALUES ({id}, 0)")]).await?;
        m.target.wait_for_row(&format!("SELECT 1 FROM shop.t WHERE id = {id}")).await?;
    }

    // The longer loss includes a checkpoint. The restore leaves its row for DM alone, which must not pass for progress.
    if lost > 1 {
        let end: String = m.source.value("SELECT @@GLOBAL.gtid_executed").await?;
        m.target
            .wait_for_row(&format!(
                "SELECT 1 FROM dm_meta.shop_syncer_checkpoint WHERE binlog_gtid = '{end}'"
            ))
            .await?;
    }

    let restore = |table: &str, copy: &str| {
        format!("DELETE FROM {table}; INSERT INTO {table} SELECT * FROM dump.{copy}")
    };
    let tables = [("dm_meta.shop_lane", "lane"), ("dm_meta.shop_checkpoint", "checkpoint"), ("shop.t", "t")];
    target
        .query_drop(format!("BEGIN; {}; COMMIT", tables.map(|(table, copy)| restore(table, copy)).join("; ")))
        .await?;

    let next = first_id + lost;
    m.source.run(&[&format!("INSERT INTO shop.t VALUES ({next}, 0)")]).await?;
    m.target.wait_for_row(&format!("SELECT 1 FROM shop.t WHERE id = {next}")).await?;
    m.wait_replicated().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_is_restored_under_the_task_gets_its_lost_commits_again() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            start_verified(m).await?;
            for (lost, first_id) in [(1, 100), (5, 200)] {
                restore_target_under_task(m, lost, first_id).await?;
                m.assert_same_data().await?;
                wait_for_tables(m, "outdated", 1).await?;
                super::verify(m).await?;
            }
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_task_notices_that_the_target_was_restored_from_a_dump() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            start_verified(m).await?;
            let dump = tokio::process::Command::new("mariadb-dump")
                .args(["--no-defaults", "--host=127.0.0.1", "--user=root", "--single-transaction"])
                .arg(format!("--port={}", m.target.port()))
                .args(["--databases", "dm_meta", "shop"])
                .env("MYSQL_PWD", m.target.password())
                .kill_on_drop(true)
                .output()
                .await?;
            ensure!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 2").await?;
            m.wait_replicated().await?;

            // The worker keeps its connections, but does not see the half-restored target.
            m.cluster.freeze("w1")?;
            run_in_client(&m.target, &[], &dump.stdout).await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
            m.cluster.thaw("w1")?;

            m.wait_same_data().await?;
            wait_for_text(m, "the target has gone back in time").await.map(drop)
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_check_of_the_other_lanes_a_restore_loses_a_row() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 1);
    options.cluster.env.push(("RAFT_DM_BROKEN".to_owned(), "no_other_lanes".to_owned()));
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            // A lane notices its own lost commit, and a checkpoint that falls into the lost time is noticed too.
            for round in 1..=20 {
                restore_target_under_task(m, 1, 100 * round).await?;
                if m.assert_same_data().await.is_err() {
                    return Ok(());
                }
            }
            anyhow::bail!("no restore has lost a row")
        })
        .await
}

async fn assert_stops_at_a_local_write(pair: Pair) -> Result<()> {
    let mut options = FixtureOptions::between(pair, 1);
    options.source.1.extra.push("log-slave-updates=1".to_owned());
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            m.source.run(&["CREATE DATABASE unrelated"]).await?;
            let replica = m.source.start_replica().await?;
            m.start_task().await?;

            // A domain of its own keeps MariaDB's GTID of the local write apart from the primary's.
            let domain = if pair == pairs::MARIADB_TO_MARIADB { "SET gtid_domain_id = 7" } else { "DO 0" };
            let local_writes = [domain, "CREATE TABLE unrelated.t (id INT)", "UPDATE shop.t SET v = -1"];
            replica.run(&local_writes).await?;
            m.source.run(&["UPDATE shop.t SET v = 2"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE v = 2").await?;
            m.source.fail_over_to(&replica).await?;

            let file = m.cluster.write("replica.yaml", &SourceFile::new(SOURCE, &replica).yaml())?;
            m.command(&["pause-task", TASK]).await?;
            m.command(&["operate-source", "update", &file.display().to_string()]).await?;
            m.cluster.dmctl(&["resume-task", TASK]).await?;
            let status = wait_for_text(m, "51149").await?;
            ensure!(status["stage"] == "Paused", "{status}");
            assert_eq!(m.target.rows("SELECT v FROM shop.t").await?, ["'2'"]);

            m.command(&["binlog", "skip", TASK]).await?;
            replica.run(&["INSERT INTO shop.t VALUES (3, 3)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 3").await?;
            assert_eq!(m.target.rows("SELECT v FROM shop.t").await?, ["'2'", "'3'"]);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_local_write_of_a_promoted_mysql_replica_stops_the_task() -> Result<()> {
    assert_stops_at_a_local_write(pairs::MYSQL_80_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_local_write_of_a_promoted_mariadb_replica_stops_the_task() -> Result<()> {
    assert_stops_at_a_local_write(pairs::MARIADB_TO_MARIADB).await
}
