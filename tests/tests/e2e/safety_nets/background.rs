//! The background verification across failovers, switches and real time.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{BACKGROUND_REST, FixtureOptions, Migration, Progress, SOURCE_USER, pairs, poll, wait_until};
use mysql_async::prelude::Queryable as _;

use super::{TASK, TIMEOUT, prepare, wait_for_status, wait_for_tables, wait_for_text, with_rest};
use crate::migrate::user::User;

const FINDING: &str = "the background verification found differences";

/// Waits until a pass has stored further progress within its table.
async fn wait_for_advance(migration: &Migration) -> Result<()> {
    let query = "SELECT REGEXP_SUBSTR(record, 'cursor\":\"[0-9a-f]+') FROM dm_meta.shop_verification \
                 WHERE record LIKE '%cursor\":\"%'";
    let mut cursors = BTreeSet::new();
    poll(TIMEOUT, "a cursor that has advanced", async || {
        // The table is created with the first record, and the first cursor may precede the first chunk.
        cursors.extend(migration.target.rows(query).await.unwrap_or_default());
        Ok(if cursors.len() > 2 { Progress::Done(()) } else { Progress::Pending })
    })
    .await
}

/// Waits until `count` passes have ended. With a share of 2%, a pass takes 50 times as long as its queries, which is
/// more than two minutes on a busy machine.
async fn wait_for_slow_passes(migration: &Migration, count: usize) -> Result<()> {
    let have_ended = async || Ok(migration.cluster.background_log()?.passes >= count);
    wait_until(2 * TIMEOUT, "the end of a pass", have_ended).await
}

/// Kills the task's idle connections to the source until the verification has logged `count` interruptions.
async fn interrupt_until(migration: &Migration, count: usize) -> Result<()> {
    let idle = format!(
        "SELECT id FROM information_schema.processlist WHERE user = '{SOURCE_USER}' AND command = 'Sleep'"
    );
    wait_until(TIMEOUT, "an interruption", async || {
        let log = migration.cluster.member("w1")?.log_text()?;
        if log.matches("the background verification was interrupted").count() >= count {
            return Ok(true);
        }
        let mut admin = migration.source.conn().await?;
        for id in admin.query::<u64, _>(&idle).await? {
            admin.query_drop(format!("KILL {id}")).await?;
        }
        Ok(false)
    })
    .await
}

/// Writes to a table that the task does not migrate, so that the source sends no heartbeats. Returns only an error.
async fn keep_source_busy(migration: &Migration) -> Result<()> {
    let mut conn = migration.source.conn().await?;
    conn.query_drop("CREATE DATABASE busy").await?;
    conn.query_drop("CREATE TABLE busy.ticks (n INT)").await?;

    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    loop {
        ticks.tick().await;
        conn.query_drop("INSERT INTO busy.ticks VALUES (1)").await?;
    }
}

/// Neither the task file nor a test switch changes a setting or a time.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_pass_of_a_new_task_reports_a_lost_row() -> Result<()> {
    let migration = prepare(with_rest(FixtureOptions::between(pairs::MYSQL_80_TO_84, 1), "")).await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            m.target.run(&["DELETE FROM shop.t"]).await?;

            wait_for_text(m, FINDING).await?;
            wait_for_status(m, |status| status["verification"]["background"]["state"] == "resting").await?;
            assert_eq!(m.cluster.background_log()?.passes, 1);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_only_it_has_found_blocks_a_switch_unless_allowed() -> Result<()> {
    let migration = prepare(with_rest(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), "100")).await?;
    migration
        .run(async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            wait_for_tables(m, "verified", 1).await?;
            let dry_run = ["cutover", TASK, "--dry-run", "--stop-writes", "manual"];
            let checklist = m.cluster.dmctl(&dry_run).await?;
            ensure!(checklist.code == 0 && checklist.stdout.contains("last seen equal"), "{checklist:?}");

            m.target.run(&["UPDATE shop.t SET v = 2"]).await?;
            wait_for_text(m, FINDING).await?;
            let checklist = m.cluster.dmctl(&dry_run).await?;
            ensure!(
                checklist.code != 0 && checklist.stdout.contains("--allow background-diff"),
                "{checklist:?}"
            );

            m.command(&["cutover", TASK, "--stop-writes", "manual", "--allow", "background-diff", "--yes"])
                .await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn its_progress_within_a_table_survives_a_failover() -> Result<()> {
    let migration = prepare(with_rest(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 2), "100")).await?;
    migration
        .run(async |m| {
            m.source.run(&["INSERT INTO shop.t SELECT seq, seq FROM shop.seq_2_to_100000"]).await?;
            m.task.extra.push("diff: {background: 2%}".to_owned());
            m.start_task().await?;

            wait_for_advance(m).await?;
            m.target.run(&["DELETE FROM shop.t WHERE id IN (1, 100000)"]).await?;
            m.kill_worker().await?;

            // The pass does not read the first row again, so only the next one misses it.
            wait_for_slow_passes(m, 1).await?;
            wait_for_text(m, "(1 missing").await?;
            wait_for_slow_passes(m, 2).await?;
            wait_for_text(m, "(2 missing").await.map(drop)
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_failures_without_progress_raise_a_finding() -> Result<()> {
    const KEEPS_FAILING: &str = "the background verification keeps failing";
    let migration = prepare(with_rest(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), "500")).await?;
    migration
        .run(async |m| {
            m.source.run(&["INSERT INTO shop.t SELECT seq, seq FROM shop.seq_2_to_300000"]).await?;
            m.task.extra.push("diff: {background: 1%}".to_owned());
            m.start_task().await?;

            for count in 1..=3 {
                wait_for_advance(m).await?;
                interrupt_until(m, count).await?;
            }
            wait_for_advance(m).await?;
            let status = wait_for_status(m, |_| true).await?;
            ensure!(!status.to_string().contains(KEEPS_FAILING), "{status}");

            // The stream of an idle source logs in again after a few heartbeats. The locked account would then fail
            // the whole subtask, possibly before the verification has failed often enough.
            let locked = async {
                m.source.run(&[&format!("ALTER USER {SOURCE_USER} ACCOUNT LOCK")]).await?;
                interrupt_until(m, 4).await?;
                wait_for_text(m, KEEPS_FAILING).await?;
                m.source.run(&[&format!("ALTER USER {SOURCE_USER} ACCOUNT UNLOCK")]).await
            };
            tokio::select! {
                result = locked => result?,
                result = keep_source_busy(m) => result?,
            }
            wait_for_status(m, |status| !status.to_string().contains(KEEPS_FAILING)).await?;
            assert_eq!(m.cluster.background_log()?.passes, 0, "the test needs one long pass");
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_off_for_an_account_without_select() -> Result<()> {
    let migration = prepare(with_rest(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), "100")).await?;
    migration
        .run(async |m| {
            let revoke = format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {SOURCE_USER}");
            let grant = format!("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {SOURCE_USER}");
            m.source.run(&[&revoke, &grant]).await?;
            m.target
                .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)"])
                .await?;
            m.task.mode = "incremental".to_owned();
            m.start_task().await?;

            let status = wait_for_text(m, "the account that reads the binlog lacks SELECT").await?;
            assert_eq!(status["verification"]["background"]["state"], "off");
            let doctor = m.cluster.dmctl(&["doctor"]).await?;
            ensure!(doctor.stdout.contains("grant SELECT on the migrated databases"), "{doctor:?}");

            m.source.run(&[&format!("GRANT SELECT ON shop.* TO {SOURCE_USER}")]).await?;
            m.command(&["pause-task", TASK]).await?;
            m.command(&["resume-task", TASK]).await?;
            wait_for_text(m, "(1 missing").await.map(drop)
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flag_of_migrate_turns_it_off_and_on() -> Result<()> {
    let user = User::new().await?;
    let fast_passes = format!("{BACKGROUND_REST}=100");
    let migrate = |share| user.migrate_with(&[&fast_passes], ["shop", ""], &["--background-diff", share]);

    let mut run = migrate("off")?;
    run.wait_for(&["ready to switch"]).await?;
    user.beside(&run, "query-status shop")?.expect(0, &["add --background-diff 5%"]).await?;
    run.interrupt(0).await?;

    let run = migrate("5%")?;
    run.wait_for(&["ready to switch"]).await?;
    user.target.run(&["DELETE FROM shop.orders WHERE id = 1"]).await?;
    run.wait_for(&["background verification"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_row_was_last_seen_equal_when_the_comparison_began() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            let mut locker = m.target.conn().await?;
            locker.query_drop("LOCK TABLES shop.t WRITE").await?;
            m.command(&["diff", TASK, "--detach"]).await?;
            m.target
                .wait_for_row(
                    "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for table%'",
                )
                .await?;
            let blocked_at_ms: u64 = m.target.value("SELECT ROUND(UNIX_TIMESTAMP(NOW(3)) * 1000)").await?;
            locker.query_drop("UNLOCK TABLES").await?;

            let status = wait_for_tables(m, "verified", 1).await?;
            let all_equal_at_ms: u64 =
                status["verification"]["allEqualAtMs"].as_str().unwrap_or_default().parse()?;
            ensure!(
                (1..=blocked_at_ms).contains(&all_equal_at_ms),
                "{all_equal_at_ms} is after {blocked_at_ms}"
            );
            let metric =
                m.cluster.member("w1")?.metric("dm_verification_all_equal_timestamp_seconds", TASK).await?;
            assert_eq!(format!("{:.0}", metric * 1000.0), all_equal_at_ms.to_string());
            Ok(())
        })
        .await
}
