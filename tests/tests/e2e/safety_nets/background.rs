//! The background verification across failovers, switches and real time.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Progress, pairs, poll, wait_until};

use super::{TASK, TIMEOUT, prepare, wait_for_status, wait_for_tables, wait_for_text, with_rest};

const FINDING: &str = "the background verification found differences";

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

            // The first cursor may precede the first chunk.
            let query = "SELECT REGEXP_SUBSTR(record, 'cursor\":\"[0-9a-f]+') FROM dm_meta.shop_verification \
                         WHERE record LIKE '%cursor\":\"%'";
            let mut cursors = BTreeSet::new();
            poll(TIMEOUT, "a cursor that has advanced", async || {
                cursors.extend(m.target.rows(query).await.unwrap_or_default());
                Ok(if cursors.len() > 2 { Progress::Done(()) } else { Progress::Pending })
            })
            .await?;
            m.target.run(&["DELETE FROM shop.t WHERE id IN (1, 100000)"]).await?;
            m.kill_worker().await?;

            // The pass does not read the first row again, so only the next one misses it.
            wait_until(TIMEOUT, "the end of the pass", async || Ok(m.cluster.background_log()?.passes > 0))
                .await?;
            wait_for_text(m, "(1 missing").await?;
            wait_for_text(m, "(2 missing").await.map(drop)
        })
        .await
}
